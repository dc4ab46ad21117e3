name: Publish the SDKs

# A registry never takes a version back, so this waits until a maintainer publishes the draft that release.yml has made.
on:
  release:
    types: [published]

permissions:
  contents: read

env:
  GH_REPO: ${{ github.repository }}
  GH_TOKEN: ${{ github.token }}

# A job for each registry, so that one that fails can be run again alone. The registries use trusted publishing: each accepts the
# OIDC token of this file in the environment `publish`, so neither name may change (docs: reference/releasing.md, "Set up publishing").
jobs:
  python:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: publish
    permissions:
      contents: read
      id-token: write
    steps:
      - run: gh release download "$GITHUB_REF_NAME" --pattern '*.whl' --dir dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  typescript:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: publish
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/setup-node@v7
        with:
          node-version: '26' # trusted publishing needs npm 11.5.1 or later
      - run: gh release download "$GITHUB_REF_NAME" --pattern 'synod-client-*.tgz'
      - run: npm publish --access public ./synod-client-*.tgz

  rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: publish
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - id: auth
        uses: rust-lang/crates-io-auth-action@v1
      - run: cargo publish --locked --package synod-proto --package synod-client
        env:
          CARGO_REGISTRY_TOKEN: ${{ steps.auth.outputs.token }}

  go:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - name: Tag the module
        run: gh api "repos/$GH_REPO/git/refs" --raw-field ref="refs/tags/sdk/go/$GITHUB_REF_NAME" --raw-field sha="$GITHUB_SHA"
