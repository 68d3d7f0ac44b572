# Runs `make` for the other workflows.
name: make

on:
  workflow_call:
    inputs:
      arguments:
        type: string
        required: true
      built:
        description: Test the programs that release.yml has built, instead of unoptimised ones
        type: boolean
        default: false

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      # GitHub promises only 14 GB, which the build and the test machines exceed.
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache/CodeQL
      - run: rustup toolchain install
      - if: inputs.built
        uses: actions/download-artifact@v5
        with:
          pattern: programs-*
          merge-multiple: true
          path: target/built
      # The tests need Debian's packages, root, cgroups and their own container engine.
      - name: make ${{ inputs.arguments }}
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: >-
          docker run --rm --init --privileged --env ARGUMENTS --workdir /source --volume "$PWD:/source"
          --volume /var/lib/docker --volume /tmp --volume /lib/modules:/lib/modules:ro
          --volume "$HOME/.cargo:/opt/cargo" --volume "$HOME/.rustup:/opt/rustup" --volume "$CONDA:$CONDA" --env CONDA
          --volume "$(go env GOROOT):/usr/local/go:ro" node:26-bookworm .github/workflows/make.sh
