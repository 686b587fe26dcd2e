#!/usr/bin/env bash
# Runs a command in a copy of the workspace that has one more crate: the command line of the last release. It compiles
# only if today's libraries keep their promise.
#
#     with-released-cli.sh cargo check --package released-cli
set -euo pipefail
: "${1:?usage: with-released-cli.sh COMMAND...}"
cd "$(dirname "$0")/../.."

release=$(tail -n 1 tests/upgrade/releases.txt)
if ! git cat-file -e "$release" 2>/dev/null && [ "$(git rev-parse --is-shallow-repository)" = true ]; then
    echo "skipped the released command line: this clone lacks $release; run \`git fetch --unshallow\`"
    exec "$@"
fi
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT

# The files keep their times, so that Cargo reuses what it has compiled.
git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC "$copy"
mkdir "$copy/released-cli"
git archive "$release:orc" | tar -xC "$copy/released-cli"
cd "$copy"
sed -i 's/^members = \[/&"released-cli",/' Cargo.toml
sed -i 's/^name = "orc"/name = "released-cli"/; /^\[dev-dependencies\]/,$d' released-cli/Cargo.toml
# It gets today's jiff, which has renamed this method. That library is not part of the promise.
find released-cli -name '*.rs' -exec sed -i 's/\.to_zoned(/.to_zoned_datetime(/' {} +
# A deprecation is not a break, and the tests of a release are not its promise.
sed -i '1i #![cfg(not(test))]\n#![allow(warnings)]' released-cli/src/main.rs
"$@"
