name: Set up toolchains
description: Installs the toolchains that the suites need, and restores the cache of pinned tools, which the action `save-tools` saves.
inputs:
  cache-name:
    description: Separates the caches of jobs that install different tools.
    required: true
runs:
  using: composite
  steps:
    - name: Free disk space for the builds and the Kubernetes nodes
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /opt/ghc
    - name: Install the Rust of rust-toolchain.toml
      shell: bash
      run: rustup toolchain install
    - uses: actions/setup-go@v7
      with:
        go-version: '1.27'
        cache: false
    - uses: actions/setup-python@v7
      with:
        python-version: '3.15'
    - uses: actions/setup-node@v7
      with:
        node-version: '26'
    - uses: actions/setup-java@v6
      with:
        distribution: temurin
        java-version: '25'
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    # Each tool's folder is named by its version, so an older cache is safe to restore.
    - id: tools
      uses: actions/cache/restore@v6
      with:
        path: ~/.cache/synod
        key: tools-${{ inputs.cache-name }}-${{ hashFiles('Makefile', 'docs/site/install', 'tests/repository/lint', 'tests/kubernetes/cluster/programs/**', 'tests/kubernetes/cluster/src/programs/**', 'sdk/**', 'tests/process/stock/**') }}
        restore-keys: tools-${{ inputs.cache-name }}-
    - name: Tell `save-tools` which key is missing
      if: steps.tools.outputs.cache-hit != 'true'
      shell: bash
      env:
        KEY: ${{ steps.tools.outputs.cache-primary-key }}
      run: echo "MISSING_TOOLS_KEY=$KEY" >> "$GITHUB_ENV"
