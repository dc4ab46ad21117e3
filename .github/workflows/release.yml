name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  programs:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: release/programs
      - run: release/test-programs target/programs/*
      - uses: actions/upload-artifact@v7
        with:
          name: programs-${{ matrix.runner }}
          path: target/programs

  publish:
    needs: programs
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    env:
      # HOST/PATH, a variable of the repository.
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag is the version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/setup
        with:
          cache-name: release
      - uses: actions/download-artifact@v8
        with:
          path: target/programs
          merge-multiple: true
      - name: Log in to the registry
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          "$(release/crane)" auth login "${REGISTRY%%/*}" --username "$USERNAME" --password-stdin <<< "$PASSWORD"
      - run: make release PROGRAMS=target/programs REGISTRY="$REGISTRY"
        env:
          REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
      - run: release/test-sdks target/dist
      - run: release/test-install target/dist ^release-
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: find target/dist -maxdepth 1 -type f -exec gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md {} +
