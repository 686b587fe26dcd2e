# shellcheck shell=bash
# Assertions and waiting. Bash ignores `set -e` in a condition, so a function that is passed to `wait_until` or
# `holds_for` must connect its commands with `&&`.

log() { printf '[%(%T)T] %s\n' -1 "$*" >&2; }

fail() {
    log "FAILED: $*"
    exit 1
}

# assert_equal DESCRIPTION ACTUAL EXPECTED
assert_equal() { [ "$2" = "$3" ] || fail "$1: expected '$3', but got '$2'"; }

# assert_contains DESCRIPTION TEXT PART
assert_contains() { [[ $2 = *"$3"* ]] || fail "$1: expected '$3' in: $2"; }

# wait_until SECONDS COMMAND...: repeats the command until it succeeds.
wait_until() {
    local limit=$1 deadline=$((SECONDS + $1)) output
    shift
    log "waiting until: $*"
    until output=$(TIME_LIMIT=60 "$@" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || fail "still false after $limit s: $*"$'\n'"$output"
        sleep 2
    done
}

# holds_for SECONDS COMMAND...: repeats the command, which must succeed each time. Use it to show that something does
# not happen.
holds_for() {
    local deadline=$((SECONDS + $1)) output
    shift
    log "checking that this stays true: $*"
    while true; do
        output=$("$@" 2>&1) || fail "no longer true: $*"$'\n'"$output"
        [ "$SECONDS" -lt "$deadline" ] || break
        sleep 2
    done
}

# request MACHINE PORT [PATH [CURL-OPTION...]]: sends an HTTP request from outside the machines.
request() {
    curl --silent --show-error --fail --noproxy '*' --connect-timeout 5 --max-time 30 "${@:4}" \
        "http://$(address_of "$1"):$2${3:-/}"
}

# responds_with TEXT MACHINE PORT [PATH]
responds_with() {
    local response
    response=$(request "${@:2}") && echo "$response" && [[ $response = *"$1"* ]]
}
