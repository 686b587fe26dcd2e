#!/usr/bin/env bash
# Runs a command in a copy of the workspace that also has the command line of each release since 0.2, as the crates
# `released-cli-COMMIT`. They compile only if today's libraries keep their promise.
#
#     with-released-cli.sh cargo check --package 'released-cli-*'
set -euo pipefail
: "${1:?usage: with-released-cli.sh COMMAND...}"
cd "$(dirname "$0")/../.."

# The first two lines are versions of 0.1.
mapfile -t releases < <(tail -n +3 tests/upgrade/releases.txt)
if ! git cat-file -e "${releases[0]}" 2>/dev/null && [ "$(git rev-parse --is-shallow-repository)" = true ]; then
    echo "skipped the released command lines: this clone lacks ${releases[0]}; run \`git fetch --unshallow\`"
    exec "$@"
fi
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT

# The crates `engine` and `runtime` are not part of the promise. This gives a release the items that have left them.
follow_internal_moves() {
    sed -i 's/^\[dependencies\]/&\ndocker-api.workspace = true\nimages.workspace = true/' "$1/Cargo.toml"
    find "$1" -name '*.rs' -exec sed -i -E '
        s/(::)?engine::logins::find/crate::registry::find_logins/
        s/engine::logins::/crate::registry::/
        s/engine::published::(pull|push)/crate::registry::\1_project/
        s/engine::published::/images::/
        s/runtime::copy::/images::copy::/
        s/use runtime::LogSearch/use host_ops::line_pattern::LinePattern as LogSearch/
        s/engine::describe_containers/docker_api::describe_containers/
        s/use engine::doctor::\{self,/use crate::host_check as doctor; use client::host_check::{/' {} +
    cp orc/src/{registry,host_check}.rs "$1/src"
    sed -i 's/crate::local::/engine::doctor::/' "$1/src/host_check.rs"
    echo 'mod host_check; mod registry;' >>"$1/src/main.rs"
}

# The files keep their times, so that Cargo reuses what it has compiled.
git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -cT - | tar -xC "$copy"
for release in "${releases[@]}"; do
    name=released-cli-$release
    crate=$copy/$name
    mkdir "$crate"
    git archive "$release:orc" | tar -xC "$crate"
    sed -i "s/^members = \[/&\"$name\",/" "$copy/Cargo.toml"
    sed -i "s/^name = \"orc\"/name = \"$name\"/; /^\[dev-dependencies\]/,\$d" "$crate/Cargo.toml"
    # It gets today's jiff, which has renamed this method. That library is not part of the promise.
    find "$crate" -name '*.rs' -exec sed -i 's/\.to_zoned(/.to_zoned_datetime(/' {} +
    follow_internal_moves "$crate"
    # A deprecation is not a break, and the tests of a release are not its promise.
    sed -i '1i #![cfg(not(test))]\n#![allow(warnings)]' "$crate/src/main.rs"
done
cd "$copy"
"$@"
