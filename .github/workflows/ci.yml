name: CI

on: [push, pull_request]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build an earlier release from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/starling
            ~/.cargo/bin/cargo-deny
            ~/.cargo/bin/cargo-nextest
            ~/.cargo/registry
          key: ci-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
          restore-keys: ci-
      # The tests of full disks and read-only mounts need user namespaces, which Ubuntu restricts.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: docker pull debian:bookworm-slim
      - run: .ci/run
