#!/usr/bin/env bash
# Builds a program that tests need from the Go module proxy into a folder of the build, and prints that folder, which can
# stand in PATH:
#   go-program.sh session-manager-plugin | pebble | dex | h2spec | oci-conformance | runsc
# Needs Go, which nothing else here does. Quick when it is there.
set -euo pipefail
cd "$(dirname "$0")/.."

PROGRAM=${1:-}
# They run for seconds: optimising them would take longer.
QUICKLY=(-gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w')
case $PROGRAM in
session-manager-plugin)
    WANTED=tests/e2e/plugin
    PACKAGE=github.com/aws/session-manager-plugin/src/sessionmanagerplugin-main
    ;;
pebble)
    WANTED=tests/e2e/pebble
    PACKAGE=github.com/letsencrypt/pebble/v2/cmd/pebble
    ;;
dex)
    WANTED=tests/e2e/dex
    PACKAGE=github.com/dexidp/dex/cmd/dex
    export CGO_ENABLED=0
    ;;
h2spec)
    WANTED=tests/e2e/h2spec
    PACKAGE=github.com/summerwind/h2spec/cmd/h2spec
    ;;
oci-conformance)
    WANTED=tests/api/oci-conformance
    PACKAGE=github.com/opencontainers/distribution-spec/conformance
    ;;
runsc)
    WANTED=tests/e2e/runsc
    PACKAGE=gvisor.dev/gvisor/runsc
    # It knows the insides of the compiler that it was written for; with the C library its sandbox ends at its start.
    export GOTOOLCHAIN=go1.23.6 CGO_ENABLED=0
    QUICKLY=()
    ;;
*) sed -n '2,5p' "$0"; exit 2 ;;
esac
FOLDER=${BERTH_CACHE:-${CARGO_TARGET_DIR:-$PWD/target}}/$PROGRAM

mkdir -p "$(dirname "$FOLDER")"
# Several test binaries may ask at once; one builds, the others wait for it.
exec 9>"$FOLDER.lock"
flock 9
if ! cmp -s "$WANTED/go.mod" "$FOLDER/go.mod"; then
    command -v go >/dev/null || { echo "go-program.sh: go is not installed" >&2; exit 1; }
    scratch=$(mktemp -d)
    trap 'chmod -R u+w "$scratch" && rm -rf "$scratch"' EXIT
    cp "$WANTED/go.mod" "$WANTED/go.sum" "$scratch/"
    mkdir -p "$FOLDER"
    (cd "$scratch" && GOPATH=$scratch/go GOFLAGS=-mod=mod go build "${QUICKLY[@]}" -o "$FOLDER/$PROGRAM" "$PACKAGE") >&2
    # Last: what is half built is built again.
    cp "$WANTED/go.mod" "$FOLDER/go.mod"
fi
echo "$FOLDER"
