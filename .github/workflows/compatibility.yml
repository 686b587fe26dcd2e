name: Earlier releases

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  libraries:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: rustup default stable && cargo install --locked cargo-semver-checks
      # Cargo's rules would allow a break from 0.2 to 0.3. Ours do not.
      - run: >-
          cargo semver-checks --baseline-rev "$(tail -n 1 tests/upgrade/releases.txt)" --release-type minor --default-features
          --package compose-spec --package dockerfile --package client
