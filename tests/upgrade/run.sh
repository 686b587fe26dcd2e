#!/usr/bin/env bash
# Builds the earlier releases from the history of this repository, and upgrades from them. Needs root.
#
#     run.sh                        runs the upgrade scenarios
#     run.sh record COMMIT          lets a release write all its samples, see README.md
#     run.sh record-kills COMMIT    records only the data directories of killed engines
set -euo pipefail
cd "$(dirname "$0")/../.."

mapfile -t releases <tests/upgrade/releases.txt
ORC_RELEASES=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
export ORC_RELEASES

# Runs cargo in the sources of a release. All releases share a target directory, so their files must look new after a switch.
cargo_of() (
    sources=$ORC_RELEASES/sources
    if [ ! -e "$sources/$1" ]; then
        rm -rf "$sources"
        mkdir -p "$sources"/{scheduler,manager}/examples
        git archive "$1" | tar -x --touch -C "$sources"
        touch "$sources/$1"
    fi
    cp scheduler/examples/random_logs.rs "$sources/scheduler/examples"
    cp tests/upgrade/read_state.rs "$sources/manager/examples"
    cd "$sources"
    CARGO_TARGET_DIR=$ORC_RELEASES/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 cargo "$2" --locked "${@:3}"
)

# Selects the package `orc` as well, so that the dependencies have the same features as in the release's binary.
build_example() {
    cargo_of "$release" build --package orc --package "$1" --example "$2"
}

record_samples() {
    if [ "$release" = 256e6b9 ]; then
        cargo_of "$release" rustc --package scheduler --example random_logs -- --cfg format_1
    else
        build_example scheduler random_logs
    fi
    generator=("$ORC_RELEASES"/target/*/debug/examples/random_logs)
    "${generator[0]}" 60 | xz -9e >"$samples/logs.jsonl.xz"
    ORC_RECORD=$release cargo test --workspace --test e2e -- --ignored upgrade::record::
}

record_kills() {
    build_example manager read_state
    rm -rf "$ORC_RELEASES/$release/killed"
    ORC_RECORD=$release cargo test --workspace --test e2e -- --ignored upgrade::record_kills::
    tests/upgrade/pack.py "$ORC_RELEASES"/target/*/debug/examples/read_state "$ORC_RELEASES/$release/killed" "$samples"
}

for release in "${releases[@]}"; do
    if [ ! -x "$ORC_RELEASES/$release/orc" ]; then
        cargo_of "$release" build --package orc
        install -D "$ORC_RELEASES"/target/*/debug/orc "$ORC_RELEASES/$release/orc"
    fi
done

if [ $# = 0 ]; then
    exec cargo test --workspace --test e2e -- --include-ignored upgrade:: --skip upgrade::record
fi
release=${2:?name the commit of a release}
samples=tests/upgrade/samples/$release
mkdir -p "$samples"
case $1 in
record)
    record_samples
    [ "$release" = 256e6b9 ] || record_kills
    ;;
record-kills) record_kills ;;
*)
    echo "unknown command \`$1\`; use \`record\` or \`record-kills\`" >&2
    exit 2
    ;;
esac
