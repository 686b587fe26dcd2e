# shellcheck shell=bash
# shellcheck disable=SC2034 # The other files use these variables.
# The directories that all scripts of the suite share.

SUITE=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
REPOSITORY=$(realpath "$SUITE/../..")
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-$REPOSITORY/target}")
# Images, binaries and packages, which later runs reuse.
CACHE=$TARGET/vm
# The disks and the state of the running machines, which are deleted at the end.
STATE=$CACHE/state
LOGS=$CACHE/logs
SSH_KEY=$CACHE/ssh-key
# Where each machine mounts the read-only disk with the packages, container images and stacks.
PAYLOAD=/mnt/payload

# is_cached DIRECTORY KEY: whether the directory was completed from the inputs that the key describes.
is_cached() { [ -e "$1/cache-key" ] && [ "$(cat "$1/cache-key")" = "$2" ]; }
mark_cached() { echo "$2" >"$1/cache-key"; }
