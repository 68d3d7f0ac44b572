# Builds, tests and signs a release. CONTRIBUTING.md, "Cutting a release", names the settings that it needs.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  BERTH_RELEASE_URL: ${{ vars.BERTH_RELEASE_URL }}
  BERTH_RELEASE_KEY: ${{ vars.BERTH_RELEASE_KEY }}

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install
      - run: make release STEP=build
      - uses: actions/upload-artifact@v4
        with:
          name: build-${{ matrix.runner }}
          path: target/publish
          if-no-files-found: error

  test:
    strategy:
      fail-fast: false
      matrix:
        arguments: [test, test-tier TIER=slow, test-tier TIER=compat, upgrade, test-tier TIER=release, test-seeds, advisories]
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}

  sign:
    needs: [build, test]
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - uses: actions/download-artifact@v5
        with:
          pattern: build-*
          merge-multiple: true
          path: target/publish
      - name: Sign
        env:
          PRIVATE_KEY: ${{ secrets.BERTH_SIGNING_KEY }}
          BERTH_SIGNING_KEY: ${{ runner.temp }}/key
        run: |
          (umask 077 && printenv PRIVATE_KEY >"$BERTH_SIGNING_KEY")
          make release STEP=sign
      - uses: actions/upload-artifact@v4
        with:
          name: publish
          path: target/publish
