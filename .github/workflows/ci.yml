# The checks of .ci/run, for every push and pull request. They need no settings or secrets.
name: ci

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    uses: ./.github/workflows/make.yml
    with:
      arguments: test SLICE=next
