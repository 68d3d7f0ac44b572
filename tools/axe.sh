#!/usr/bin/env bash
# Brings axe-core, which finds what keeps people from using a page, into a folder of the build, and prints its path. Needs npm,
# which nothing else here does. Quick when it is there.
set -euo pipefail
cd "$(dirname "$0")/.."

VERSION=4.14.1
FOLDER=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$PWD/target}}/axe-core-$VERSION

if ! [ -d "$FOLDER" ]; then
    mkdir -p "$(dirname "$FOLDER")"
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    (cd "$scratch" && npm pack --silent "axe-core@$VERSION" && tar xzf axe-core-*.tgz) >&2
    mv "$scratch/package" "$FOLDER"
fi
echo "$FOLDER/axe.min.js"
