# Functions for measurements that run the same work on a cluster of orc and on Docker Swarm. The scripts source this file.
#
# PEER names the script that creates the swarm. Without it, only orc is
# measured. Processor times are those of the whole machine, so nothing else should run.

source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
nodes=$PWD/examples/cluster/nodes.sh
peer=${PEER:+$(realpath "$PEER")}
export ORC=$orc ORC_NODES=$work/nodes
trap '"$nodes" down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT

# on NODE COMMAND... : runs a command on a node of orc
on() { "$nodes" in "$@"; }

# quiet COMMAND... : runs a command that must succeed
quiet() { ms "$@" >/dev/null; }

# await COMMAND... : repeats a command until it succeeds, for at most three minutes
await() {
    local end=$((SECONDS + 180))
    until "$@"; do ((SECONDS < end)) || return 1; sleep 0.05; done
}

# Prints the milliseconds that all processors have worked.
busy() { awk '/^cpu / { print ($2 + $3 + $4 + $7 + $8) * 10 }' /proc/stat; }

# sample SERIES COMMAND... : adds the duration of a command to a series, and its processor time to SERIES.cpu
sample() {
    local before
    before=$(busy)
    ms "${@:2}" >>"$work/$1"
    echo $(($(busy) - before)) >>"$work/$1.cpu"
}

# middle SERIES : prints the median, or `-` without samples
middle() {
    touch "$work/$1"
    sort -n "$work/$1" | awk '{ a[NR] = $1 } END { print NR ? (a[int((NR + 1) / 2)] + a[int(NR / 2) + 1]) / 2 : "-" }'
}

columns() { printf '%-50s %9s %9s %10s\n' "$@"; }
heading() { columns "median of $runs runs" orc Swarm orc/Swarm; }

# compare TITLE NAME : prints the row of the series orc.NAME and swarm.NAME
compare() {
    local ours theirs
    ours=$(middle "orc.$2") theirs=$(middle "swarm.$2")
    columns "$1" "$ours" "$theirs" "$(awk -v a="$ours" -v b="$theirs" 'BEGIN { if (b + 0) printf "%.2f", a / b }')"
}

# with_swarm MANAGERS WORKERS FUNCTION : runs a function while a swarm exists. `d N ARGS...` is docker on node N.
with_swarm() {
    [ -f "$peer" ] || { echo "Swarm is not measured: PEER does not name a script" >&2; return; }
    (
        set +e
        MANAGERS=$1 WORKERS=$2 MULTI_LIB=1
        source "$peer"
        trap down EXIT
        quiet up
        "$3"
    ) || echo "the measurement of Swarm failed" >&2
}
