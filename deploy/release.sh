#!/usr/bin/env bash
# Writes target/publish, a folder that any web server can publish:
#   release.sh [all [ARCH...]]   both steps, by default for this machine's architecture
#   release.sh build [ARCH...]   the packages, the CLI and the clients. On macOS, only the CLI, and the machine's own architecture
#   release.sh sign              install.sh, the list of dependencies, and signed checksums of all that the builds have put there
# BERTH_RELEASE_URL is where the folder will be. BERTH_SIGNING_KEY is the file of an SSH private key without a passphrase, or of a
# public key whose private key is in ssh-agent. For `build`, the public key in BERTH_RELEASE_KEY is enough.
set -euo pipefail
die() { printf 'release: %s\n' "$*" >&2; exit 1; }
SIGNING_KEY=${BERTH_SIGNING_KEY:+$(realpath "$BERTH_SIGNING_KEY")}
cd "$(dirname "$0")/.."
umask 022

TARGET=${CARGO_TARGET_DIR:-target}
VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
FOLDER=$TARGET/publish/$VERSION

# Both values go into the CLI and into install.sh, where other characters would have a meaning.
check_settings() {
    local key=${BERTH_RELEASE_KEY:-} signer
    [[ ${BERTH_RELEASE_URL:-} =~ ^https?://[][A-Za-z0-9._~:/%+-]+$ ]] ||
        die "set BERTH_RELEASE_URL to the http or https address at which you will publish the folder"
    key=$(cut -d ' ' -f 1,2 <<<"$key")
    if [ -n "$SIGNING_KEY" ]; then
        signer=$({ grep -E '^(ssh|ecdsa|sk)-' "$SIGNING_KEY" || ssh-keygen -y -f "$SIGNING_KEY"; } | cut -d ' ' -f 1,2)
        [ "${key:=$signer}" = "$signer" ] || die "BERTH_RELEASE_KEY is not the public key of BERTH_SIGNING_KEY"
    elif [ "$1" != build ] || [ -z "$key" ]; then
        die "set BERTH_SIGNING_KEY to a key file. \`ssh-keygen -t ed25519 -f FILE\` creates one"
    fi
    [[ $key =~ ^[a-z0-9@.-]+\ [A-Za-z0-9+/=]+$ ]] || die "BERTH_RELEASE_KEY is not an SSH public key"
    export BERTH_RELEASE_KEY=$key
}

# `pack_cli FOLDER PLATFORM`
pack_cli() { tar -czf "$FOLDER/berth-cli-$VERSION-$2.tar.gz" LICENSE -C "$1" berth; }

build() {
    local archive platform
    # Files of an earlier build of this version must not be signed with the new ones.
    rm -rf "$FOLDER"
    mkdir -p "$FOLDER"
    if [ "$(uname -s)" = Darwin ]; then
        cargo build --locked --release --package berth
        pack_cli "$TARGET/release" "macos-$(uname -m | sed 's/^arm64$/aarch64/')"
        return
    fi
    deploy/clients.sh "$FOLDER"
    BERTH_PGO=${BERTH_PGO:-1} BERTH_VERSION=$VERSION BERTH_PACKAGE_DIR=$FOLDER deploy/package.sh all "$@" >&2
    for archive in "$FOLDER/berth-$VERSION"-linux-*.tar.gz; do
        platform=${archive##*/berth-"$VERSION"-}
        tar -C "$FOLDER" --occurrence -xzf "$archive" usr/bin/berth
        pack_cli "$FOLDER/usr/bin" "${platform%.tar.gz}"
        rm -r "${FOLDER:?}/usr"
    done
}

# libyaml-safer names its licence only in a file.
dependencies() {
    echo "The Rust libraries in Berth $VERSION, with their licences."
    echo
    cargo tree --locked --color never --edges normal --prefix none --format '{p}: {l}' \
        --target={x86_64,aarch64}-{unknown-linux-gnu,apple-darwin} --package=berth{,-controller,-agent,-proxy} |
        sed '/^berth/d; /^$/d; s/ (\*)$//; s/ (proc-macro)//; s/^libyaml-safer .*: $/&MIT/' | LC_ALL=C sort -u
}

sign() {
    compgen -G "$FOLDER/berth*" >/dev/null || die "$FOLDER has no packages"
    dependencies >"$FOLDER/DEPENDENCIES.txt"
    sed -e "/^VERSION=/s|:-|&$VERSION|" -e "/^URL=/s|:-|&$BERTH_RELEASE_URL|" -e "/^KEY=/s|:-|&$BERTH_RELEASE_KEY|" \
        deploy/release/install.sh >"$FOLDER/install.sh"
    (cd "$FOLDER" && sha256sum berth* DEPENDENCIES.txt install.sh >SHA256SUMS)
    ssh-keygen -q -Y sign -f "$SIGNING_KEY" -n berth-release <"$FOLDER/SHA256SUMS" >"$FOLDER/SHA256SUMS.sig"
    cp "$FOLDER/install.sh" "$TARGET/publish/"
    echo "Publish $TARGET/publish at $BERTH_RELEASE_URL. The public key is $BERTH_RELEASE_KEY"
}

step=${1:-all}
case $step in all | build | sign) check_settings "$step" ;; *) sed -n '2,7p' "$0"; exit 2 ;; esac
[ "$step" = sign ] || build "${@:2}"
[ "$step" = build ] || sign
