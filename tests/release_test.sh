#!/usr/bin/env bash
# Signs a release whose CLI is a script, and checks that install.sh installs it, and nothing that was cut or changed.
# Then publishes it with a stand-in for `gh`, and installs it from a server with the paths and redirects of GitHub Releases.
set -euo pipefail
cd "$(dirname "$0")/.."
hash curl ssh-keygen || exec tests/skip.sh "release_test.sh needs curl and ssh-keygen"
DIR=$(mktemp -d)
trap 'rm -rf "$DIR"; [ -z "${SERVER_PID:-}" ] || kill "$SERVER_PID"' EXIT
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
FOLDER=$DIR/publish/$VERSION
CLI=$FOLDER/berth-cli-$VERSION-linux-$(uname -m).tar.gz
unset BERTH_RELEASE_KEY BERTH_RELEASE_URL BERTH_VERSION GITHUB_REPOSITORY
export no_proxy=127.0.0.1,127.0.0.2
PUBLISHED_AT=http://127.0.0.1:1 MIRROR=file://$DIR/publish

die() { printf 'release_test: %s\n' "$*" >&2; exit 1; }

# `release TEXT KEY`: publishes a CLI that prints the text.
release() {
    printf '#!/bin/sh\necho %s\n' "$1" >"$DIR/berth"
    tar -C "$DIR" -czf "$CLI" berth
    CARGO_TARGET_DIR=$DIR BERTH_RELEASE_URL=$PUBLISHED_AT BERTH_SIGNING_KEY=$DIR/$2 tools/release.sh sign >/dev/null
}

install_cli() { BERTH_RELEASE_URL=$MIRROR BERTH_INSTALL_DIR="$DIR/my bin" sh <"${SCRIPT:-$DIR/install.sh}" 2>&1; }
has_only() { [ "$(ls -A "$DIR/my bin") $("$DIR/my bin/berth")" = "berth $1" ] || die "the installed program is not only '$1'"; }

# `rejects TEXT COMMAND...`
rejects() {
    local error
    ! error=$("${@:2}" 2>&1) || die "$2 succeeded instead of failing with '$1'"
    [[ $error == *"$1"* ]] || die "expected '$1', but got: $error"
}

fails_with() {
    rejects "$1" install_cli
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

mkdir "$DIR/github" "$DIR/tools"
coproc SERVER { exec python3 tests/src/harness/release_server.py "$DIR/github" 127.0.0.1 0 127.0.0.2 2>/dev/null; }
read -r port <&"${SERVER[0]}"
export GITHUB_SERVER_URL=http://127.0.0.1:$port GITHUB_REPOSITORY=example/berth
RELEASES=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases
cat >"$DIR/tools/gh" <<'END'
#!/bin/sh -e
[ "$2" != list ] || exec echo "$LATEST"
printf '%s\n' "$@" >"$ASSETS/../arguments"
folder=$ASSETS/${3#v}
mkdir "$folder"
for word; do [ ! -f "$word" ] || cp "$word" "$folder"; done
END
chmod +x "$DIR/tools/gh"

publish() { PATH=$DIR/tools:$PATH ASSETS=${ASSETS:-$DIR/github} LATEST=${LATEST:-} CARGO_TARGET_DIR=$DIR tools/release.sh publish; }
gh_got() { grep -qF -- "$1" "$DIR/arguments" || die "gh was not given '$1'"; }

[ "$(BERTH_SIGNING_KEY=$DIR/ours tools/release.sh key)" = "$(cut -d ' ' -f 1,2 "$DIR/ours.pub")" ] || die "the public key is wrong"
PUBLISHED_AT=https://github.com/example/berth/releases rejects 'download/v{version}' release first ours
# As in the workflow, the address follows from the repository.
PUBLISHED_AT='' MIRROR=''
touch "$FOLDER/berth~1"
release first ours
rejects 'GitHub would rename berth~1' publish
rm "$FOLDER/berth~1"
release first ours
echo >>"$CLI"
rejects 'has changed since it was signed' publish
release first ours
mkdir "$DIR/private"
ASSETS=$DIR/private LATEST=v99.0.0 rejects 'users cannot download it' publish
gh_got --latest=false
LATEST=v0.5.0 publish
gh_got --latest=true
gh_got "$RELEASES/download/v$VERSION/install.sh"
! grep -F '](docs/' "$DIR/arguments" || die "the notes have a relative link"
curl -fsSL --output "$DIR/install.sh" "$RELEASES/latest/download/install.sh"
install_cli
has_only first
BERTH_VERSION=99.0.0 fails_with 'could not download SHA256SUMS of release 99.0.0'
cp -r "$DIR/github/$VERSION" "$DIR/github/99.0.0"
BERTH_VERSION=99.0.0 fails_with 'release 99.0.0 has no'
echo >>"$DIR/github/$VERSION/${CLI##*/}"
fails_with 'does not have its signed checksum'
# A mirror of either layout replaces a built-in address that has the placeholder.
release second ours
for MIRROR in "file://$DIR/publish" "file://$DIR/publish/{version}/"; do
    rm "$DIR/my bin/berth"
    install_cli
    has_only second
done

manual=$(sed -n '/^### Verify a download/,/^##/p' docs/reference/installation.md | sed -n '/^...sh$/,/^$/{/^[a-z]/p}' | grep .)
(cd "$FOLDER" && KEY=$(cat "$DIR/ours.pub") bash -euc "$manual")
