name: Scheduled suites

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.make }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        make:
          - advisories
          - test-simulation
          - test-tools
          - test-e2e
          - test-e2e KUBERNETES=1.33
          - test-mutants
          - test-search
          - test-interop
          - test-upgrade
          - test-backup
          - test-streams
          - test-ui
          - sim FOR=1h
          - opsim FOR=1h
          - search
          - fuzz FOR=10m
          - torture FOR=30m
          - powercut volumes
          - fault-pairs
          - chaos FOR=1h
    steps:
      - uses: actions/checkout@v4
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-name: scheduled-${{ strategy.job-index }}
      - name: Run the suite
        run: sudo -E env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.make }}
      - name: Let the runner's user read what root wrote
        if: always()
        run: sudo find ~/.cache/synod . -user root -exec chown -h "$USER" {} + || true
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: reports-${{ strategy.job-index }}
          if-no-files-found: ignore
          path: |
            target/*/report.json
            target/cluster/*/log
            target/ui
            fuzz/artifacts
