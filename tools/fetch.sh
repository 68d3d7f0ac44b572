#!/usr/bin/env bash
# Fetches a program of the distribution into a folder of the build and prints its path:
#   fetch.sh PACKAGE PROGRAM
# The package is not installed: installed, docker-registry would be a service that starts with the machine, and
# busybox-static would replace the machine's own busybox. Quick when it is there.
set -euo pipefail
cd "$(dirname "$0")/.."

PACKAGE=$1
PROGRAM=$2
FOLDER=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$PWD/target}}/fetched/$PACKAGE

# Leaves the package in the current folder.
download() { apt-get download -qq "$@" "$PACKAGE" >&2; }

# The machine's package lists may be absent or outdated, and only root can update them.
download_with_own_lists() {
    local options=(-o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD/lists")
    mkdir -p lists/partial
    apt-get update -qq "${options[@]}" >&2 || true
    download "${options[@]}"
}

mkdir -p "$(dirname "$FOLDER")"
# Several test binaries may ask at once; one fetches, the others wait for it.
exec 9>"$FOLDER.lock"
flock 9
if ! [ -d "$FOLDER" ]; then
    scratch=$(mktemp -d)
    trap 'rm -rf "$scratch"' EXIT
    (cd "$scratch" && { download 2>/dev/null || download_with_own_lists; })
    dpkg --extract "$scratch/$PACKAGE"_*.deb "$scratch/extracted"
    mv "$scratch/extracted" "$FOLDER"
fi
# Where it is in the package differs between distributions.
find "$FOLDER" -type f -name "$PROGRAM" -path '*bin/*' | grep .
