#!/usr/bin/env bash
# Runs scenarios on a follower of three managers. Needs root.
#
#     on-follower.sh [FILTER]...     # without a filter, it runs all
#
# The output ends with the number of scenarios that do not apply there. `only-single.txt` has their reasons.
set -euo pipefail
cd "$(dirname "$0")/../.."
ORC_TESTS_ON_FOLLOWER=1 exec cargo test --workspace --test e2e -- --include-ignored --skip upgrade:: "$@"
