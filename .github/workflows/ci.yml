name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, package, test]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          # `lint` compiles the command lines of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      # A fixed version, because each release of Rust formats differently.
      - run: rustup toolchain install 1.95 --component rustfmt && rustup default 1.95
      - run: sudo env "PATH=$PATH" "RUSTUP_HOME=$(rustup show home)" .ci/run ${{ matrix.stage }}
