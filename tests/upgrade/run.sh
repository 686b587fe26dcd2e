#!/usr/bin/env bash
# Builds the earlier releases from the history of this repository, and upgrades from them. Needs root.
#
#     run.sh                   runs the upgrade scenarios
#     run.sh record COMMIT     lets a release write its samples, see README.md
set -euo pipefail
cd "$(dirname "$0")/../.."

mapfile -t releases <tests/upgrade/releases.txt
ORC_RELEASES=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
export ORC_RELEASES

# Runs cargo in the sources of a release. All releases share a target directory, so their files must look new each time.
cargo_of() (
    sources=$ORC_RELEASES/sources
    rm -rf "$sources"
    mkdir -p "$sources/scheduler/examples"
    git archive "$1" | tar -x --touch -C "$sources"
    cp scheduler/examples/random_logs.rs "$sources/scheduler/examples"
    cd "$sources"
    CARGO_TARGET_DIR=$ORC_RELEASES/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo "$2" --locked "${@:3}"
)

for release in "${releases[@]}"; do
    if [ ! -x "$ORC_RELEASES/$release/orc" ]; then
        cargo_of "$release" build --package orc
        install -D "$ORC_RELEASES"/target/*/debug/orc "$ORC_RELEASES/$release/orc"
    fi
done

if [ "${1:-}" = record ]; then
    release=${2:?name the commit of a release}
    samples=tests/upgrade/samples/$release
    mkdir -p "$samples"
    flags=()
    [ "$release" != 256e6b9 ] || flags=(--cfg format_1)
    cargo_of "$release" rustc --package scheduler --example random_logs -- "${flags[@]}"
    generator=("$ORC_RELEASES"/target/*/debug/examples/random_logs)
    "${generator[0]}" 60 | xz -9e >"$samples/logs.jsonl.xz"
    ORC_RECORD=$release cargo test --workspace --test e2e -- --ignored upgrade::record
else
    cargo test --workspace --test e2e -- --include-ignored upgrade:: --skip upgrade::record
fi
