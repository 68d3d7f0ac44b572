#!/bin/sh
# Installs or updates Berth's command line, on Linux or macOS. It needs curl, and OpenSSH 8.1 or later to check the signature.
#   install.sh                     installs `berth` into BERTH_INSTALL_DIR: /usr/local/bin if that is writable, or else ~/.local/bin
#   install.sh fetch FILE FOLDER   only downloads and verifies one file of the release, as `berth install` does
# BERTH_VERSION chooses another version, BERTH_RELEASE_URL a mirror, and BERTH_RELEASE_KEY another public key.
# The files are in BERTH_RELEASE_URL/VERSION, unless that address has {version} in it, as one of GitHub Releases does.
set -eu

# `make release` fills in these defaults.
VERSION=${BERTH_VERSION:-}
URL=${BERTH_RELEASE_URL:-}
KEY=${BERTH_RELEASE_KEY:-}

die() { printf '%s\n' "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
sha256() { if has sha256sum; then sha256sum; else shasum -a 256; fi | cut -c -64; }

version_url() {
    case $URL in
    *'{version}'*) printf '%s\n' "${URL%/}" | sed "s/{version}/$VERSION/g" ;;
    *) printf '%s\n' "${URL%/}/$VERSION" ;;
    esac
}

# download FILE BYTES: the limits keep a bad server from filling the disk, and from holding the connection for ever.
download() {
    (
        ulimit -f $(($2 / 512)) 2>/dev/null || true
        curl --fail --silent --show-error --location --retry 3 --connect-timeout 30 --speed-time 60 --speed-limit 1000 \
            --max-filesize "$2" --output "$work/$1" --url "$(version_url)/$1"
    ) || die "could not download $1 of release $VERSION"
}

# fetch FILE: the names of the files have the version, so a server cannot pass off another signed release as this one.
fetch() {
    for program in curl ssh-keygen; do has $program || die "$program is not installed"; done
    download SHA256SUMS 1048576
    download SHA256SUMS.sig 1048576
    printf 'berth %s\n' "$KEY" >"$work/signers"
    ssh-keygen -Y verify -f "$work/signers" -I berth -n berth-release -s "$work/SHA256SUMS.sig" <"$work/SHA256SUMS" >/dev/null ||
        die "the signature of release $VERSION is not valid for the key $KEY"
    expected=$(awk -v file="$1" '$2 == file { print $1 }' "$work/SHA256SUMS")
    [ -n "$expected" ] || die "release $VERSION has no $1"
    download "$1" 1073741824
    [ "$(sha256 <"$work/$1")" = "$expected" ] || die "$1 does not have its signed checksum: the download is incomplete or was changed"
}

install_cli() {
    case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=macos ;;
    *) die "berth runs on Linux and macOS, not on $(uname -s). On Windows, use WSL" ;;
    esac
    folder=${BERTH_INSTALL_DIR:-$(if [ -w /usr/local/bin ]; then echo /usr/local/bin; else echo "$HOME/.local/bin"; fi)}
    file=berth-cli-$VERSION-$system-$(uname -m | sed 's/^arm64$/aarch64/').tar.gz
    fetch "$file"
    # The new program is tried beside its place, because /tmp may forbid running it, and then replaces the old one in one step.
    mkdir -p "$folder"
    draft=$(mktemp "$folder/.berth.XXXXXX")
    tar -xzOf "$work/$file" berth >"$draft"
    chmod 755 "$draft"
    installed=$("$draft" --version) || die "berth $VERSION does not run on this machine"
    mv -f "$draft" "$folder/berth"
    echo "Installed $installed as $folder/berth."
    [ "$(command -v berth)" = "$folder/berth" ] || echo "To use it, run: export PATH=\"$folder:\$PATH\""
}

# The shell runs this group only after reading its end, so a script whose download was cut does nothing.
{
    if [ -z "$VERSION" ] || [ -z "$URL" ] || [ -z "$KEY" ]; then die "set BERTH_VERSION, BERTH_RELEASE_URL and BERTH_RELEASE_KEY"; fi
    work=$(mktemp -d) draft=
    trap 'rm -rf "$work" ${draft:+"$draft"}' EXIT
    trap 'exit 130' HUP INT TERM
    case $#:${1:-} in
    0:) install_cli ;;
    3:fetch)
        fetch "$2"
        mv "$work/$2" "$3/"
        ;;
    *) die "usage: install.sh [fetch FILE FOLDER]" ;;
    esac
}
