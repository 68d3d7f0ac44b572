#!/usr/bin/env bash
# Fails if `make test` would compile a crate of `make demo` again, with other features or another profile (docs/design/build-and-tests.md).
set -euo pipefail
cd "$(dirname "$0")/.."

crates() { cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed 's/ (\*)$//' | sort -u; }

of_demo=$(crates --edges normal,build --package berth --package berth-controller --package berth-agent --package berth-proxy)
of_tests=$(crates --edges normal,build,dev --workspace)
if grep -vxFf <(echo "$of_tests") <<<"$of_demo"; then
    echo "the tests add features to these crates: enable them for the programs too" >&2
    exit 1
fi
if grep '^\[profile\.test' Cargo.toml; then
    echo "the tests have settings of their own: move them to profile.dev" >&2
    exit 1
fi
