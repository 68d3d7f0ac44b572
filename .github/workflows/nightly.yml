# The checks that are too slow for every change, or can fail without a change.
name: nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      slices: ${{ steps.list.outputs.slices }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: |
          slices=$(make slices)
          echo "slices=$slices" >>"$GITHUB_OUTPUT"

  slice:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        slice: ${{ fromJSON(needs.list.outputs.slices) }}
    uses: ./.github/workflows/make.yml
    with:
      arguments: test-slice SLICE=${{ matrix.slice }}

  seeds:
    uses: ./.github/workflows/make.yml
    with:
      arguments: test-seeds

  advisories:
    uses: ./.github/workflows/make.yml
    with:
      arguments: advisories
