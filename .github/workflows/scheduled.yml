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
          - try test
          - suite NAME=simulation
          - suite NAME=tools
          - suite NAME=demo
          - suite NAME=e2e
          - suite NAME=e2e KUBERNETES=1.33
          - suite NAME=mutants
          - suite NAME=search
          - suite NAME=spec
          - suite NAME=conformance
          - suite NAME=interop
          - suite NAME=install
          - suite NAME=upgrade
          - suite NAME=migration
          - suite NAME=backup
          - suite NAME=archive
          - suite NAME=streams
          - suite NAME=network
          - suite NAME=judges
          - suite NAME=ui
          - sim FOR=1h
          - opsim FOR=1h
          - suite NAME=archive-sim
          - search
          - fuzz FOR=10m
          - torture FOR=30m
          - suite NAME=powercut
          - suite NAME=volumes
          - suite NAME=fault-pairs
          - suite NAME=chaos FOR=1h
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the suites upgrade, migration and e2e build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-name: scheduled-${{ strategy.job-index }}
      - name: Run the suite
        run: sudo -E env "PATH=$PATH" "HOME=$HOME" make ${{ matrix.make }}
      - name: Let the runner's user read what root wrote
        if: always()
        run: sudo find ~/.cache/synod . -user root -exec chown -h "$USER" {} + || true
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: reports-${{ strategy.job-index }}
          if-no-files-found: ignore
          path: |
            target/*/report.json
            target/cluster/*/log
            target/demo/failure.log
            target/network/*/*.log
            target/network/*/history.jsonl
            target/ui
            tests/fuzz/artifacts
      - uses: ./.github/actions/save-tools
        if: always()
        with:
          job-status: ${{ job.status }}

  # NEVER RUN: this job and the next were written without access to Docker or to GitHub's runners.
  kind-install:
    name: make install on kind (never run)
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-name: kind-install
      - name: Start kind, with Kubernetes 1.34
        run: |
          sudo sysctl fs.inotify.max_user_instances=1024
          go install sigs.k8s.io/kind@v0.30.0
          kind create cluster --config tests/kubernetes/e2e/kind.yaml --wait 5m
      - run: make install
      - name: Follow the README, with the public image
        run: |
          block() { awk -v fence="\`\`\`$1" '/^```/ { inside = ($0 == fence); next } inside' README.md; }
          block 'yaml hello.yaml' > hello.yaml
          bash -euxo pipefail -c "$(block 'sh cluster')" | tee output
          grep '"text":"hello"' output
      - if: failure()
        run: kubectl describe paxos,pods --all-namespaces
      - uses: ./.github/actions/save-tools
        if: always()
        with:
          job-status: ${{ job.status }}

  kind:
    name: make suite NAME=external on kind (never run)
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache-name: kind
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - name: Start kind, with Kubernetes 1.34
        run: |
          sudo sysctl fs.inotify.max_user_instances=1024
          go install sigs.k8s.io/kind@v0.30.0
          kind create cluster --config tests/kubernetes/e2e/kind.yaml --wait 5m
      - name: Start a registry, which the nodes reach under the same name as the runner
        run: |
          docker run --detach --name registry --network kind --publish 127.0.0.1:5000:5000 registry:2
          for node in $(kind get nodes); do
            docker exec "$node" mkdir -p /etc/containerd/certs.d/localhost:5000
            docker exec --interactive "$node" tee /etc/containerd/certs.d/localhost:5000/hosts.toml \
              <<< 'server = "http://registry:5000"'
          done
      - run: make suite NAME=external CONTEXT=kind-kind REGISTRY=localhost:5000/synod
      - if: failure()
        run: kind export logs target/kind
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: kind-logs
          path: target/kind
      - uses: ./.github/actions/save-tools
        if: always()
        with:
          job-status: ${{ job.status }}

  arm64:
    name: make suite NAME=arm64
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install && rustup target add aarch64-unknown-linux-gnu
      - run: sudo apt-get update && sudo apt-get install --yes gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user-binfmt
      - run: make suite NAME=arm64
