# Starts orc and a Docker daemon on a machine of their own, each with the image `busybox`. Scripts source this file after
# `lib.sh`. `on orc ARGUMENT...` and `on docker ARGUMENT...` then run the same `docker` program.
# shellcheck shell=bash disable=SC2154

export TOOLS=${TOOLS:-$(tests/docker/install target/tools)}
own_machine "$@"
PATH=$TOOLS:$PATH
runs=${RUNS:-21}

declare -A hosts=([docker]=unix:///run/docker.sock [orc]=$(eval "$("$orc" docker env)" && echo "$DOCKER_HOST"))
on() { docker --host "${hosts[$1]}" "${@:2}"; }

clean_up() {
    for name in orc docker; do on "$name" ps -aq | xargs -r docker --host "${hosts[$name]}" rm -f >/dev/null; done
    "$orc" engine stop >/dev/null 2>&1
    kill "$daemon" && wait "$daemon"
    # The daemon leaves its directory mounted on itself.
    umount "$work/docker/data" 2>/dev/null || true
    # Docker's builder leaves a cgroup of its own inside.
    find /sys/fs/cgroup/{,*/}orc-bench-docker -depth -type d -delete 2>/dev/null || true
    rm -rf "$work"
}

tests/docker/dockerd "$work/docker" --cgroup-parent /orc-bench-docker 2>"$work/dockerd.log" &
daemon=$!
trap clean_up EXIT
until on docker version >/dev/null 2>&1; do kill -0 "$daemon" && sleep 0.1; done
on docker version --format 'client {{.Client.Version}}, daemon {{.Server.Version}}'

mkdir -p "$work/root/bin"
cp "${BUSYBOX:-$(command -v busybox)}" "$work/root/bin/busybox"
ln -s busybox "$work/root/bin/true"
ln -s busybox "$work/root/bin/sleep"
for name in orc docker; do tar -C "$work/root" -c . | on "$name" import - busybox >/dev/null; done
