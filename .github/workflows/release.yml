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
        tier: [quick, slow, compat, upgrade, release]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier commits.
          fetch-depth: 0
      - run: rustup toolchain install
      # The tests are written for Debian 12, and need root, cgroups and their own container engine.
      - name: Run the tier
        env:
          TIER: ${{ matrix.tier }}
        run: >-
          docker run --rm --init --privileged --env TIER --workdir /source --volume "$PWD:/source"
          --volume /var/lib/docker --volume /tmp --volume /lib/modules:/lib/modules:ro
          --volume "$HOME/.cargo:/opt/cargo" --volume "$HOME/.rustup:/opt/rustup" --volume "$CONDA:$CONDA" --env CONDA
          --volume "$(go env GOROOT):/usr/local/go:ro" node:20-bookworm .github/workflows/test-tier.sh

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
