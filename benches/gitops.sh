#!/usr/bin/env bash
# Measures GitOps against real git servers on loopback. Needs `git`, `curl`, `openssl`, `python3`, and apt for sshd.
# All parts together take about ten minutes.
#
#   benches/gitops.sh [push] [previews] [stacks] [first] [repositories]        ORC=target/.../release/orc  RUNS=20
#
# STACKS=200, COMMITS=1000 and IDLE=60 (seconds) set the sizes.
set -euo pipefail
RUNS=${RUNS:-20}
source "$(dirname "$0")/lib.sh"
export SSHD_PACKAGE=${orc%/*/*}/tmp/sshd
tests/git/ssh-server "$work"
own_machine "$@"
servers=$PWD/tests/git count=${STACKS:-200} commits=${COMMITS:-1000} idle=${IDLE:-60} http=http://127.0.0.1:3000
unset http_proxy HTTP_PROXY
export GIT_CONFIG_GLOBAL=$work/gitconfig
git config --global user.name dev
git config --global user.email dev@example.org
git config --global gc.auto 0
mkdir "$work/served"
read -r < <(sleep infinity | "$servers/http-server" "$work/served" 127.0.0.1:3000)

quiet() { ms "$@" >/dev/null; }
result() { printf '%-58s %s\n' "$@"; }
calc() { awk "BEGIN { printf \"%.${2:-1}f\", $1 }"; }
# percentile PERCENT FIGURES...
percentile() { printf '%s\n' "${@:2}" | sort -n | sed -n "$((($1 * ($# - 1) + 99) / 100))p"; }
memory() { awk -v key="$1:" '$1 == key { print $2 }' "/proc/$pid/status"; }
written() { awk '$1 == "write_bytes:" { print $2 }' "/proc/$pid/io"; }

# Removes all stacks and the engine's data.
reset() {
    for source in $("$orc" git ls --format '{{.Source}}'); do quiet "$orc" git rm --down "$source"; done
    # Previews are removed in the background.
    while [ -n "$("$orc" ls -aq)" ]; do sleep 0.1; done
    quiet "$orc" engine stop
    rm -rf "$ORC_DATA_DIR"
}
trap 'reset; rm -rf "$work"' EXIT

# repository NAME : creates a repository, and enters its working copy
repository() {
    git init -q --bare -b main "$work/served/$1.git"
    git init -q -b main "$work/$1"
    cd "$work/$1"
    git remote add origin "$http/$1.git"
}
commit() { git add -A && git commit -q -m "$1" && git push -q origin main; }

# Prints the percentage of a core that the engine, its children and its ssh connections use while nothing changes.
idle_load() {
    local processes before
    processes="$pid $(pgrep -f '^ssh: .*\[mux\]' || true)"
    total() { for process in $processes; do ticks "$process"; done | awk '{ sum += $1 } END { print sum }'; }
    before=$(total)
    sleep "$idle"
    calc "($(total) - $before) / $idle" 2
}

# The service answers with its host name.
web() { stack compose.yaml 1 "hostname: $1" 'ports: ["18080:80"]' && sed -i 's/sleep/serve, "80"/' compose.yaml && commit "$1"; }
answers() {
    local deadline=$((SECONDS + 30))
    until [[ $(curl -s -m 0.2 "${2:-http://127.0.0.1:18080/}") == *"$1"* ]]; do
        ((SECONDS < deadline)) || return 1
        sleep 0.01
    done
}

# pushes NAME
pushes() {
    local took=() r
    for ((r = 1; r <= runs; r++)); do
        # Pushes come at any moment of the interval, and not faster than one per second.
        sleep "1.$((RANDOM % 10))"
        web "${1%% *}-$r"
        took+=("$(ms answers "${1%% *}-$r")")
    done
    result "push until the new answer, $1, p95" "$(percentile 95 "${took[@]}") ms"
}

measure_push() {
    repository web
    web first
    quiet "$orc" git add "$http/web.git" --interval 2s
    pushes "interval 2s"
    use_webhook web
    pushes webhook
}

# use_webhook NAME : ends the polling of a source, and makes its repository announce each push
use_webhook() {
    quiet "$orc" git set "$1" --interval 1h
    local secret hook=$work/served/$1.git/hooks/post-receive
    secret=$("$orc" git webhook "$1" --listen 127.0.0.1:4791 | awk '$1 == "secret" { print $2 }')
    cat >"$hook" <<HOOK
#!/bin/sh
body=\$(cat)
signature=\$(printf %s "\$body" | openssl dgst -sha256 -hmac $secret -r | cut -d ' ' -f 1)
curl -fsS -o /dev/null -H "X-Hub-Signature-256: sha256=\$signature" -d "\$body" http://127.0.0.1:4791/git/$1
HOOK
    chmod +x "$hook"
}

# preview BRANCH WORD : pushes a commit, and waits until the preview of the branch answers with the word
preview() {
    git push -q origin "HEAD:refs/heads/$1"
    answers "$2" "http://${1/\//-}-$(printf %s "$1" | sha256sum | cut -c -12).localhost/"
}
routed() {
    stack compose.yaml 1 "hostname: $1" 'x-routes: ["${DOMAIN:-shop.localhost}"]' && sed -i 's/sleep/serve, "80"/' compose.yaml
    git add -A && git commit -q -m "$1"
}
fetches() { grep -c ^POST "$work/served/requests"; }

measure_previews() {
    local new=() changed=() r before
    repository shop
    echo 'stacks: {shop: {path: ., previews: {branches: "preview/*", max: 100, env: {DOMAIN: "${ORC_PREVIEW}.localhost"}}}}' >orc.yaml
    routed production
    git push -q origin main
    quiet "$orc" git add "$http/shop.git"
    use_webhook shop
    before=$(fetches)
    routed unmatched
    git push -q "$work/served/shop.git" $(seq -f 'HEAD:refs/heads/topic/%g' 1000)
    quiet "$orc" git sync
    result "fetches for 1,000 branches that do not match" $(($(fetches) - before))
    for ((r = 1; r <= runs; r++)); do
        sleep "1.$((RANDOM % 10))"
        routed "new-$r"
        new+=("$(ms preview "preview/$r" "new-$r")")
        sleep "1.$((RANDOM % 10))"
        routed "changed-$r"
        changed+=("$(ms preview "preview/$r" "changed-$r")")
    done
    result "push of a new branch until its preview answers, p95" "$(percentile 95 "${new[@]}") ms"
    result "push to that branch until the new answer, p95" "$(percentile 95 "${changed[@]}") ms"
}

# The stacks have no replicas, so the figures show the cost of following them and not that of their containers.
app() { stack "apps/s$1/compose.yaml" 1 'scale: 0' 'network_mode: none' 'volumes: ["./conf:/conf:ro"]' && echo "$1 $2" >"apps/s$1/conf"; }

measure_stacks() {
    local i took=() rest bytes disk
    repository many
    echo 'discover: apps/*' >orc.yaml
    for ((i = 0; i < count; i++)); do app "$i" 0; done
    commit first
    quiet "$orc" git ls
    pid=$(engine)
    rest=$(memory VmRSS) disk=$(du -sk "$ORC_DATA_DIR" | cut -f 1)
    result "first sync of $count stacks" "$(ms "$orc" git add -d "$http/many.git") ms"
    quiet "$orc" git sync
    sleep 2
    bytes=$(written)
    result "$count stacks, no changes" "$(idle_load) %, $(($(written) - bytes)) bytes"
    result "more memory at rest" "$(calc "($(memory VmRSS) - $rest) / 1024") MiB"
    result "more memory at the peak" "$(calc "($(memory VmHWM) - $rest) / 1024") MiB"
    git remote set-url origin "$work/served/many.git"
    for ((i = 1; i <= commits; i++)); do
        app $((i % count)) "$i"
        commit "change $i"
        took+=("$(ms "$orc" git sync -d)")
    done
    result "a commit to 1 of $count stacks, 95th percentile" \
        "$(percentile 95 "${took[@]}") ms, $(grep -o 'loaded [1-9][0-9]*' "$ORC_DATA_DIR/engine.log" | tail -1)"
    result "more disk space after $commits commits" "$(calc "($(du -sk "$ORC_DATA_DIR" | cut -f 1) - $disk) / 1024") MiB"
}

# Measures the first sync of a tenth of the stacks and of all.
measure_first() {
    local size i before bytes took
    sent() { awk '$1 == "wchar:" { print $2 }' "/proc/$pid/io"; }
    for size in $((count / 10)) "$count"; do
        repository "first$size"
        echo 'discover: apps/*' >orc.yaml
        for ((i = 0; i < size; i++)); do app "$i" 0; done
        commit first
        reset
        quiet "$orc" git ls
        pid=$(engine)
        before=$(ticks "$pid") bytes=$(sent)
        took=$(ms "$orc" git add "$http/first$size.git")
        result "first sync of $size stacks" \
            "$took ms, $((($(ticks "$pid") - before) * 10)) ms of CPU, $((($(sent) - bytes) / 1024)) KiB written"
    done
}

# follow_all PROTOCOL BASE_URL [FLAG...]
follow_all() {
    for ((i = 0; i < count; i++)); do
        ln -sfn one.git "$work/served/r$i.git"
        quiet "$orc" git add -d "$2r$i.git" "${@:3}"
    done
    pid=$(engine)
    result "$count repositories over $1, no changes" "$(idle_load) %"
    if "$orc" git ls | grep failing; then exit 1; fi
}

measure_repositories() {
    local host_key
    repository one
    stack compose.yaml 1 'scale: 0' 'network_mode: none'
    commit first
    follow_all http "$http/"
    reset
    read -r host_key < <(sleep infinity | "$servers/ssh-server" "$work/served" 127.0.0.1:22)
    ssh-keygen -q -t ed25519 -N '' -f "$work/key"
    cp "$work/key.pub" "$work/served/authorized_keys"
    follow_all ssh git@127.0.0.1: --key "$work/key" --host-key "$host_key"
}

[ $# != 0 ] || set -- push previews stacks first repositories
result MEASURED VALUE
for part; do
    "measure_$part"
    reset
done
