#!/usr/bin/env bash
# Measures the CPU time and the written bytes of every command, Docker API route and dashboard page, at a usual size and
# at ten times that, beside Docker. `commands/table.txt` lists the operations. Needs Python, a static busybox, git, curl,
# ssh, apt and micromamba.
#
#   benches/commands.sh [--no-docker] [PATTERN]...     RUNS=1  SCALE=1  TOOLS=directory/with/docker/and/dockerd
#
# A PATTERN is a regular expression for the first three columns of a row, such as 'volumes api .*prune'. SCALE multiplies
# all sizes.
set -euo pipefail
# shellcheck source=benches/lib.sh
. "$(dirname "$0")/lib.sh"
trap 'rm -rf "$work"' EXIT

python3 -B benches/commands/table.py
docker_tools=${TOOLS:-$(tests/docker/install target/tools-trixie trixie)}
other_tools=$(tests/e2e/support/install-conda crane restic target/bench-tools)
export SSHD_PACKAGE=$PWD/target/sshd
tests/git/ssh-server "$work"

ORC=$orc PATH=$docker_tools:$other_tools:$PATH python3 -B benches/commands/report.py "$work" "$@"
