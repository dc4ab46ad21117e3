name: Gate

on:
  push:
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.ref != 'refs/heads/main' }}

jobs:
  gate:
    # A branch of this repository is already tested by its push.
    if: github.event_name == 'push' || github.event.pull_request.head.repo.fork
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the linters of `make verify` need their baseline commit
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-name: gate
      - name: Run the gate
        run: sudo -E env "PATH=$PATH" "HOME=$HOME" .ci/run
      - name: Let the runner's user read what root wrote
        if: always()
        run: sudo chown -R "$USER" ~/.cache/synod target
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs
          path: target/cluster/*/log
      - uses: ./.github/actions/save-tools
        if: always()
        with:
          job-status: ${{ job.status }}
