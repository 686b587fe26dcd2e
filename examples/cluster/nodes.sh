#!/usr/bin/env bash
# Runs a cluster on this machine. Each node is a set of namespaces with its own host name, address and data directory.
#
#   nodes.sh up 3                  create n1, n2 and n3, at 10.0.0.11, 10.0.0.12 and 10.0.0.13
#   nodes.sh in n1 orc ps          run a command on n1, in the current directory
#   nodes.sh cut n2                take the link of n2 down
#   nodes.sh heal [n2]             take the link of n2, or all links, up again
#   nodes.sh down                  remove everything
#
# $ORC is the program to run; by default the one in `target`, or else the one in $PATH. It needs root, iproute2 and
# util-linux. Files are in $ORC_NODES, by default /tmp/orc-nodes.
set -euo pipefail

dir=${ORC_NODES:-/tmp/orc-nodes}
here=$(cd "$(dirname "$0")" && pwd)

fail() { echo "error: $1" >&2; exit 1; }

# Prints the path of the program.
program() {
  local path
  for path in "${ORC:-}" "$here"/../../target/{*/release,release,*/debug,debug}/orc "$(command -v orc)"; do
    if [ -x "$path" ]; then echo "$path"; return; fi
  done
  fail 'cannot find the program `orc`: build it, or set ORC'
}

# Starts the init process of a node. Killing it removes all other processes, the mounts and the interfaces. The shell
# reaps orphans. Its parent `unshare` keeps file 9 locked until all are gone.
hold() {
  mkdir -p "$dir/$1/data"
  read -r pid < <(setsid unshare --net --uts --mount --pid --fork --propagation private sh -c '
    exec 9>&-
    read -r pid rest </proc/self/stat          # still the /proc of the host, so this is the PID there
    hostname "$1" && mount -t proc proc /proc && mount -t tmpfs tmpfs /run && ip link set lo up && echo "$pid"
    sleep infinity; exit 0' "$dir/$1" "$1" </dev/null 2>"$dir/$1/error") || fail "cannot create $1: $(cat "$dir/$1/error")"
  echo "$pid" >"$dir/$1/pid"
}

# Prints the PID of the init process of a node.
pid_of() {
  local pid
  pid=$(cat "$dir/$1/pid" 2>/dev/null) || fail "there is no node $1: run \`$0 up 3\`"
  # After a restart of this machine, the PID may belong to another process.
  grep -qzxF "$dir/$1" "/proc/$pid/cmdline" 2>/dev/null || fail "$1 does not run: run \`$0 down\`, then \`$0 up 3\`"
  echo "$pid"
}

# Runs a command in the network of a node.
net() { local pid; pid=$(pid_of "$1"); nsenter --target "$pid" --net -- "${@:2}"; }

up() {
  [[ ${1:-} =~ ^[1-9][0-9]?$ ]] || fail "expected a number of nodes from 1 to 99, like \`$0 up 3\`"
  [ "$(id -u)" = 0 ] || fail 'nodes need root'
  local program i
  program=$(program)
  umask 077                                    # engines keep their data private
  mkdir "$dir" 2>/dev/null || fail "nodes exist already in $dir: run \`$0 down\` first"
  trap 'down >/dev/null' EXIT                  # unless all nodes start
  exec 9>"$dir/lock"
  flock 9
  mkdir "$dir/bin"
  install "$program" "$dir/bin/orc"            # so that building again does not change it
  hold switch
  net switch ip link add br0 type bridge
  net switch ip link set br0 up
  for ((i = 1; i <= $1; i++)); do
    hold "n$i"
    net switch ip link add "n$i" type veth peer name eth0 netns "$pid"
    net switch ip link set "n$i" master br0 up
    net "n$i" ip address add "10.0.0.1$i/24" dev eth0
    net "n$i" ip link set eth0 up
    echo "n$i  10.0.0.1$i  created"
  done
  trap - EXIT
  echo "Run a command on a node: $0 in n1 orc cluster init"
}

run() {
  local pid node=${1:-}
  pid=$(pid_of "$node")
  [ $# -gt 1 ] || set -- "$node" "${SHELL:-sh}"
  # `nsenter` starts in the root directory of the node.
  PATH=$dir/bin:$PATH ORC_DATA_DIR=$dir/$node/data exec nsenter --target "$pid" --net --uts --mount --pid -- \
    sh -c 'cd "$0" && exec "$@"' "$PWD" "${@:2}"
}

down() {
  [ -d "$dir" ] || { echo 'no nodes exist'; return; }
  local node pid id
  exec 9>&-
  for node in "$dir"/*/pid; do
    node=$(basename "$(dirname "$node")")
    pid=$(pid_of "$node" 2>/dev/null) && kill -KILL "$pid" || true
  done
  flock "$dir/lock" true                       # waits until all processes are gone
  for id in "$dir"/*/data/engine.id; do
    [ ! -s "$id" ] || find /sys/fs/cgroup -depth -type d -path "*/orc/$(<"$id")*" -exec rmdir {} +
  done
  # Other engines may use the parent.
  rmdir /sys/fs/cgroup/{,*/}orc 2>/dev/null || true
  rm -rf "$dir"
  echo 'all nodes removed'
}

case ${1:-} in
  up) up "${@:2}" ;;
  in) run "${@:2}" ;;
  cut) net switch ip link set "${2:?which node?}" down; echo "$2 is cut off" ;;
  heal)
    [ $# -gt 1 ] || set -- heal "$dir"/n*
    for node in "${@:2}"; do net switch ip link set "${node##*/}" up; echo "${node##*/} is connected"; done ;;
  down) down ;;
  *) sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//p}' "$0"; exit 2 ;;
esac
