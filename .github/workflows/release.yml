# Builds, tests, signs and publishes a release. It needs only the secret BERTH_SIGNING_KEY in the environment `release`: see
# tools/README.md, "Cutting a release". Started by hand on a branch, it does everything except publish.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  # Without this variable, tools/release.sh takes the address of this repository's releases.
  BERTH_RELEASE_URL: ${{ vars.BERTH_RELEASE_URL }}

jobs:
  # Finds a wrong setting before hours of builds, which then get only the public key.
  settings:
    runs-on: ubuntu-24.04
    environment: release
    outputs:
      key: ${{ steps.key.outputs.key }}
      slices: ${{ steps.slices.outputs.slices }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag names this version, and that the changelog has it
        if: github.ref_type == 'tag'
        run: |
          grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -xF "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - id: key
        name: Derive the public key
        env:
          PRIVATE_KEY: ${{ secrets.BERTH_SIGNING_KEY }}
          BERTH_SIGNING_KEY: ${{ runner.temp }}/key
          # If this variable is set, a secret with another key is rejected.
          BERTH_RELEASE_KEY: ${{ vars.BERTH_RELEASE_KEY }}
        run: |
          : "${PRIVATE_KEY:?set the secret BERTH_SIGNING_KEY in the environment named release}"
          (umask 077 && printenv PRIVATE_KEY >"$BERTH_SIGNING_KEY")
          key=$(tools/release.sh key)
          echo "key=$key" >>"$GITHUB_OUTPUT"
      - id: slices
        run: |
          slices=$(make slices)
          echo "slices=$slices" >>"$GITHUB_OUTPUT"

  build:
    needs: settings
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: make release STEP=build
        env:
          # Files of one name from two artifacts can be corrupted when they are merged.
          BERTH_RELEASE_CLIENTS: ${{ matrix.runner == 'ubuntu-24.04' && '1' || '0' }}
          BERTH_RELEASE_KEY: ${{ needs.settings.outputs.key }}
      - uses: actions/upload-artifact@v4
        with:
          name: build-${{ matrix.runner }}
          path: target/publish
          if-no-files-found: error
      # The tests get the servers that will be published. Their CLI lacks the address, or it would download its packages.
      - name: Pack the programs for the tests
        if: runner.os == 'Linux'
        run: |
          mkdir -p target/built
          tar -C target/built --strip-components=2 -xzf target/publish/*/berth-[0-9]*-linux-*.tar.gz usr/bin
          env -u BERTH_RELEASE_URL tools/package.sh archive
          cp target/release/berth target/built/
          tar -C target/built -czf "target/$(uname -m).tar.gz" .
      - if: runner.os == 'Linux'
        uses: actions/upload-artifact@v4
        with:
          name: programs-${{ matrix.runner }}
          path: target/*.tar.gz
          if-no-files-found: error

  # The budgets of the quick tier are those of unoptimised programs.
  test:
    needs: settings
    strategy:
      fail-fast: false
      matrix:
        arguments: [test, test-seeds, advisories]
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}

  slice:
    needs: [settings, build]
    strategy:
      fail-fast: false
      matrix:
        slice: ${{ fromJSON(needs.settings.outputs.slices) }}
    uses: ./.github/workflows/make.yml
    with:
      arguments: test-slice SLICE=${{ matrix.slice }}
      built: true

  release-tier:
    needs: build
    uses: ./.github/workflows/make.yml
    with:
      arguments: test-tier TIER=release
      built: true

  sign:
    needs: [settings, build, test, slice, release-tier]
    runs-on: ubuntu-24.04
    environment: release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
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
          BERTH_RELEASE_KEY: ${{ needs.settings.outputs.key }}
        run: |
          (umask 077 && printenv PRIVATE_KEY >"$BERTH_SIGNING_KEY")
          make release STEP=sign
      - uses: actions/upload-artifact@v4
        with:
          name: publish
          path: target/publish

  # The only job that may write to the repository. It does not get the key.
  publish:
    needs: sign
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: publish
          path: target/publish
      - run: make release STEP=publish
        env:
          GH_TOKEN: ${{ github.token }}
