# Functions that all measurements use. The scripts source this file. It needs root. ORC=path/to/orc selects the program,
# RUNS=n the number of runs.

script=$(realpath "$0")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
orc=$(realpath "${ORC:-target/$(rustc -vV | sed -n 's/^host: //p')/release/orc}")
runs=${RUNS:-5}
work=$(mktemp -d /tmp/orc-bench.XXXXXX)
export ORC_DATA_DIR=$work/data ORC_PROGRESS=plain

# Runs the calling script again in its own network, mount and PID namespaces. This does not disturb a running engine,
# and removes everything at the end.
own_machine() {
    [ -z "${ORC_BENCH_INSIDE:-}" ] || { mount -t tmpfs none /run; ip link set lo up; return; }
    rm -rf "$work"
    ORC_BENCH_INSIDE=1 ORC=$orc exec unshare --net --mount --pid --mount-proc --fork --kill-child \
        --propagation private -- "$BASH" "$script" "$@"
}

# Does the same, loads the images of the tests, and enters the directory `work`. Its stack is removed at the end.
own_machine_with_images() {
    export LAYOUT=${LAYOUT:-$(tests/images/build "${orc%/*/*}/tmp/images")}
    own_machine "$@"
    cd "$work"
    trap '"$orc" down -v >/dev/null 2>&1; "$orc" engine stop >/dev/null 2>&1; rm -rf "$work"' EXIT
    tar -c -C "$LAYOUT" . | ms "$orc" image load >/dev/null
}

# Prints the time in microseconds.
now() { echo "${EPOCHREALTIME/./}"; }

# row NAME UNIT FIGURES... : prints median and range
row() {
    local name=$1 unit=$2
    shift 2
    printf '%s\n' "$@" | sort -n | awk -v name="$name" -v unit="$unit" '{ a[NR] = $1 } END {
        m = NR % 2 ? a[(NR + 1) / 2] : (a[NR / 2] + a[NR / 2 + 1]) / 2
        printf "%-44s %10.1f %s   range %s-%s  n=%d\n", name, m, unit, a[1], a[NR], NR }'
}

# ms COMMAND... : runs a command that must succeed, and prints its duration in milliseconds; its output goes to a log
ms() {
    local from to
    from=$(now)
    "$@" >>"$work/log" 2>&1 || { echo "failed: $*" >&2; tail -5 "$work/log" >&2; exit 1; }
    to=$(now)
    awk -v us=$((to - from)) 'BEGIN { printf "%.1f\n", us / 1000 }'
}

# Prints the processor time of a process and its exited children, in clock ticks (1/100 s).
ticks() { awk '{ print $14 + $15 + $16 + $17 }' "/proc/$1/stat"; }

# Prints the PID of the engine.
engine() { "$orc" engine status --format json | grep -oE '"Pid": *[0-9]+' | grep -oE '[0-9]+'; }

# stack FILE N [LINE...] : writes a stack of N sleeping services. Each gets the given lines, with `%d` replaced by its
# number. The variables `image` and `command` replace the defaults.
stack() {
    local file=$1 count=$2 i
    shift 2
    mkdir -p "$(dirname "$file")"
    {
        echo "services:"
        for ((i = 1; i <= count; i++)); do
            printf '  s%d:\n    image: %s\n    command: %s\n' "$i" "${image:-orc/demo}" "${command:-[demo, sleep]}"
            for line in "$@"; do
                # shellcheck disable=SC2059
                printf "    $line\n" "$i"
            done
        done
    } >"$file"
}
