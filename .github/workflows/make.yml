# Runs `make` for the other workflows.
name: make

on:
  workflow_call:
    inputs:
      arguments:
        type: string
        required: true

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
      - run: rustup toolchain install
      # The tests need Debian's packages, root, cgroups and their own container engine.
      - name: make ${{ inputs.arguments }}
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: >-
          docker run --rm --init --privileged --env ARGUMENTS --workdir /source --volume "$PWD:/source"
          --volume /var/lib/docker --volume /tmp --volume /lib/modules:/lib/modules:ro
          --volume "$HOME/.cargo:/opt/cargo" --volume "$HOME/.rustup:/opt/rustup" --volume "$CONDA:$CONDA" --env CONDA
          --volume "$(go env GOROOT):/usr/local/go:ro" node:20-bookworm .github/workflows/make.sh
