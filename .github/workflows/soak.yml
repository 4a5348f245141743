name: Soak

on:
  schedule:
    - cron: "17 2 * * 3,6"
  workflow_dispatch:
    inputs:
      first:
        description: The first seed, to repeat an earlier run

permissions:
  contents: read

jobs:
  # The parts of `make soak` run side by side, because a job may last only six hours.
  soak:
    strategy:
      fail-fast: false
      matrix:
        part: [soak-simulation, soak-processes, old-upgrades, baseline]
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build earlier releases from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      # The tests of full disks and read-only mounts need user namespaces, which Ubuntu restricts.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - name: Run the long tests on seeds that no earlier run has used
        env:
          FIRST: ${{ inputs.first }}
        run: |
          first=${FIRST:-$((1000000 + GITHUB_RUN_NUMBER * 1000))}
          echo "To repeat this run: \`make ${{ matrix.part }} FIRST=$first\`" | tee -a "$GITHUB_STEP_SUMMARY"
          make ${{ matrix.part }} FIRST="$first"
