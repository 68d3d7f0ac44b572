#!/usr/bin/env bash
# Signs a release whose CLI is a script, and checks that install.sh installs it, and nothing that was cut or changed.
set -euo pipefail
cd "$(dirname "$0")/.."
hash curl ssh-keygen || exec tests/skip.sh "release_test.sh needs curl and ssh-keygen"
DIR=$(mktemp -d)
trap 'rm -rf "$DIR"' EXIT
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
FOLDER=$DIR/publish/$VERSION
CLI=$FOLDER/berth-cli-$VERSION-linux-$(uname -m).tar.gz
unset BERTH_RELEASE_KEY BERTH_VERSION

die() { printf 'release_test: %s\n' "$*" >&2; exit 1; }

# `release TEXT KEY`: publishes a CLI that prints the text.
release() {
    printf '#!/bin/sh\necho %s\n' "$1" >"$DIR/berth"
    tar -C "$DIR" -czf "$CLI" berth
    CARGO_TARGET_DIR=$DIR BERTH_RELEASE_URL=http://127.0.0.1:1 BERTH_SIGNING_KEY=$DIR/$2 deploy/release.sh sign >/dev/null
}

install_cli() { BERTH_RELEASE_URL=file://$DIR/publish BERTH_INSTALL_DIR="$DIR/my bin" sh <"${SCRIPT:-$DIR/install.sh}" 2>&1; }
has_only() { [ "$(ls -A "$DIR/my bin") $("$DIR/my bin/berth")" = "berth $1" ] || die "the installed program is not only '$1'"; }

fails_with() {
    local error
    ! error=$(install_cli) || die "it succeeded instead of failing with '$1'"
    [[ $error == *"$1"* ]] || die "expected '$1', but got: $error"
    has_only first
}

mkdir -p "$FOLDER"
for key in ours other; do ssh-keygen -q -t ed25519 -N '' -f "$DIR/$key"; done
release first ours
grep -q '^tokio v.*: MIT$' "$FOLDER/DEPENDENCIES.txt" || die "the list of dependencies lacks tokio"
! grep ': *$' "$FOLDER/DEPENDENCIES.txt" || die "a dependency is listed without a licence"
cp "$DIR/publish/install.sh" "$DIR/"
install_cli
has_only first

release second other
fails_with 'is not valid for the key'
release 'second; exit 1' ours
fails_with 'does not run on this machine'
release second ours
head -n -1 "$DIR/install.sh" >"$DIR/cut.sh"
SCRIPT=$DIR/cut.sh fails_with 'yntax error'
# A server that offers an earlier release under a later number.
cp -r "$FOLDER" "$DIR/publish/99.0.0"
BERTH_VERSION=99.0.0 fails_with 'release 99.0.0 has no'
truncate --size=-1 "$CLI"
fails_with 'the download is incomplete'
# tar would reject a cut archive by itself, but only the checksum rejects a whole one with another program.
echo 'echo changed' >>"$DIR/berth"
tar -C "$DIR" -czf "$CLI" berth
fails_with 'does not have its signed checksum'
truncate --size=2M "$FOLDER/SHA256SUMS"
fails_with 'could not download SHA256SUMS'
release second ours
install_cli
has_only second

manual=$(sed -n '/^### Verify a download/,/^##/p' docs/start/install.md | sed -n '/^...sh$/,/^$/{/^[a-z]/p}' | grep .)
(cd "$FOLDER" && KEY=$(cat "$DIR/ours.pub") bash -euc "$manual")
