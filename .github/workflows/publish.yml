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

# A job for each registry, so that one that fails can be run again alone.
jobs:
  python:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - run: gh release download "$GITHUB_REF_NAME" --pattern '*.whl'
      - run: pipx run twine upload --non-interactive --skip-existing ./*.whl
        env:
          TWINE_USERNAME: __token__
          TWINE_PASSWORD: ${{ secrets.PYPI_TOKEN }}

  typescript:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - run: gh release download "$GITHUB_REF_NAME" --pattern 'synod-client-*.tgz'
      - run: |
          registry="$(npm config get registry)"
          npm config set "${registry#https:}:_authToken" "$NPM_TOKEN"
          npm publish --access public ./synod-client-*.tgz
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}

  rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo publish --locked --package synod-proto --package synod-client
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}

  go:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - name: Tag the module
        run: gh api "repos/$GH_REPO/git/refs" --raw-field ref="refs/tags/sdk/go/$GITHUB_REF_NAME" --raw-field sha="$GITHUB_SHA"
