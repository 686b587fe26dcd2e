# shellcheck shell=bash
# Builds the binaries, packages and container images, and puts them into the directory that becomes the payload disk.

prepare_binary() {
    [ -n "${ORC_VM_BINARY:-}" ] || (cd "$REPOSITORY" && CARGO_TARGET_DIR=$TARGET cargo build --release --locked)
    install "${ORC_VM_BINARY:-$TARGET/x86_64-unknown-linux-gnu/release/orc}" "$STATE/orc"
}

prepare_package() {
    prepare_binary
    create_package current "$REPOSITORY" "$STATE/orc"
}

prepare_previous_package() {
    local commit directory binary
    commit=$(tail -n 1 "$REPOSITORY/tests/upgrade/releases.txt")
    directory=$CACHE/release-$commit
    if ! is_cached "$directory" "$commit"; then
        mkdir -p "$directory/sources"
        git -C "$REPOSITORY" archive "$commit" | tar -x -C "$directory/sources"
        mark_cached "$directory" "$commit"
    fi
    binary=${ORC_VM_PREVIOUS_BINARY:-$directory/orc}
    if [ -z "${ORC_VM_PREVIOUS_BINARY:-}" ] && [ ! -e "$binary" ]; then
        (cd "$directory/sources" && CARGO_TARGET_DIR=$directory/target cargo build --release --locked)
        mv "$directory/target/x86_64-unknown-linux-gnu/release/orc" "$binary"
        rm -rf "$directory/target"
    fi
    create_package previous "$directory/sources" "$binary"
}

# create_package NAME SOURCES BINARY: creates NAME.deb with the packaging script of these sources.
create_package() {
    local name=$1 sources=$2 binary=$3 directory=$CACHE/packages/$1 key
    key=$(cat "$binary" "$sources"/packaging/* | sha256sum)
    if ! is_cached "$directory" "$key"; then
        echo "creating the $name package"
        rm -rf "$directory"
        # The script reads the licenses of the dependencies from their sources.
        (cd "$sources" && cargo fetch --quiet --locked --target x86_64-unknown-linux-gnu)
        SOURCE_DATE_EPOCH=$(date +%s) "$sources/packaging/build" "$directory" "$binary"
        mark_cached "$directory" "$key"
    fi
    cp "$directory"/*.deb "$STATE/payload/$name.deb"
}

# The arm64 checks do little work, so a release build would take more time than it saves.
prepare_arm64_binary() {
    local triple=aarch64-unknown-linux-gnu
    [ -n "${ORC_VM_ARM64_BINARY:-}" ] || (
        cd "$REPOSITORY" || exit
        rustup target add $triple
        CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc CARGO_TARGET_DIR=$CACHE/arm64 \
            cargo build --locked --target $triple
    )
    install "${ORC_VM_ARM64_BINARY:-$CACHE/arm64/$triple/debug/orc}" "$STATE/payload/orc-arm64"
}

# Creates an OCI layout with the images of the voting example.
prepare_voting_images() {
    local all_images layout=$STATE/payload/images manifest blob
    # The end-to-end scenarios keep their images in the same directory.
    all_images=$("$REPOSITORY/tests/images/build" "$TARGET/x86_64-unknown-linux-gnu/tmp/images")
    mkdir -p "$layout/blobs/sha256"
    cp "$all_images/oci-layout" "$layout"
    jq '.manifests |= map(select(any(.annotations[]; test("^(postgres|python|redis):"))))' \
        "$all_images/index.json" >"$layout/index.json"
    for manifest in $(jq -r '.manifests[].digest | sub(":"; "/")' "$layout/index.json"); do
        cp "$all_images/blobs/$manifest" "$layout/blobs/$manifest"
        for blob in $(jq -r '(.config, .layers[]).digest | sub(":"; "/")' "$layout/blobs/$manifest"); do
            cp "$all_images/blobs/$blob" "$layout/blobs/$blob"
        done
    done
}

# The machines cannot download the packages that the Dockerfile of the example `postgres-ha` installs.
prepare_patroni_image() {
    local layout
    layout=$("$REPOSITORY/tests/images/build" "$TARGET/x86_64-unknown-linux-gnu/tmp/patroni-image" patroni)
    cp -r "$layout" "$STATE/payload/patroni"
}
