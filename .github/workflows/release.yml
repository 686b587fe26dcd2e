name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default 1.100
      - run: packaging/build target/packages
      - run: sudo packaging/check target/packages/*.{deb,tar.gz}
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: target/packages

  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup default 1.100
      - run: cargo build --locked --profile dist
      - run: tests/client/smoke target/aarch64-apple-darwin/dist/orc
      - uses: actions/upload-artifact@v6
        with:
          name: macos-binary
          path: target/aarch64-apple-darwin/dist/orc

  # The script for the license notices needs GNU tools.
  macos-archive:
    needs: macos
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: macos-binary
          path: target
      - run: rustup default 1.100
      - name: Create the archive
        run: |
          name=orc_${GITHUB_REF_NAME#v}_macos_arm64
          mkdir "target/$name" target/packages
          install target/orc "target/$name"
          cp LICENSE "target/$name"
          packaging/notices aarch64-apple-darwin >"target/$name/THIRD-PARTY-NOTICES"
          tar -czf "target/packages/$name.tar.gz" -C target "$name"
          cd target/packages && sha256sum "$name.tar.gz" >"$name.sha256"
      - uses: actions/upload-artifact@v6
        with:
          name: macos
          path: target/packages

  draft:
    needs: [check, build, macos-archive]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." orc_*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
