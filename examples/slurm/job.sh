#!/usr/bin/env bash
# Runs a bundled stack inside a job of Slurm, as an ordinary user. The job ends with the service SERVICE, and has its exit code.
#
#     sbatch job.sh BUNDLE SERVICE [DIRECTORY]
#
# DIRECTORY receives the project's files, and keeps what the stack writes to its relative mounts. Put `.env` and secrets there.
# COMPOSE_PROFILES enables profiles.
# Images, containers and volumes are on the node's own disk, and go with the job.
#SBATCH --job-name=orc
#SBATCH --nodes=1
#SBATCH --signal=B:TERM@60
set -euo pipefail
bundle=$1 service=$2

# Not on a shared file system, which cannot hold containers.
work=$(mktemp -d "${SLURM_TMPDIR:-${TMPDIR:-/tmp}}/orc.XXXXXX")
project=${3:-$work/project}
# Without the user's systemd, containers stay in the job's cgroup, and so within its limits.
export ORC_DATA_DIR=$work/data XDG_RUNTIME_DIR=$work
unset DBUS_SESSION_BUS_ADDRESS

clean_up() {
    # Slurm waits 30 seconds by default before it kills everything.
    trap '' TERM
    orc down --timeout 10 || true
    orc engine shutdown || true
    # Some files belong to the other ids of containers.
    cd / && orc unshare rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 143' TERM

orc bundle extract "$bundle" "$project"
cd "$(find "$project" -name compose.bundle.yaml -printf %h -quit)"
# bash only handles signals between commands, and in `wait`.
orc up --exit-code-from "$service" &
wait $!
