#!/usr/bin/env bash
# Writes target/publish, a folder that any web server can publish:
#   release.sh [all [ARCH...]]   both steps, by default for this machine's architecture
#   release.sh build [ARCH...]   the packages, the CLI and the clients. On macOS, only the CLI, and the machine's own architecture
#   release.sh sign              install.sh, the list of dependencies, and signed checksums of all that the builds have put there
#   release.sh key               only checks the settings, and prints the public key
#   release.sh publish           uploads the signed files to GitHub Releases with `gh`, for the tag vVERSION of GITHUB_REPOSITORY
# BERTH_RELEASE_URL is where the folder will be or, with {version} in it, where the files of a version will be. Its default is the
# releases of GITHUB_REPOSITORY. BERTH_SIGNING_KEY is the file of an SSH private key without a passphrase, or of a
# public key whose private key is in ssh-agent. For `build`, the public key in BERTH_RELEASE_KEY is enough.
# If the files of several builds are merged, give all but one BERTH_RELEASE_CLIENTS=0: the clients have the same names in each.
set -euo pipefail
die() { printf 'release: %s\n' "$*" >&2; exit 1; }
SIGNING_KEY=${BERTH_SIGNING_KEY:+$(realpath "$BERTH_SIGNING_KEY")}
cd "$(dirname "$0")/.."
umask 022

TARGET=${CARGO_TARGET_DIR:-target}
VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
FOLDER=$TARGET/publish/$VERSION
GITHUB_RELEASES=${GITHUB_REPOSITORY:+${GITHUB_SERVER_URL:-https://github.com}/$GITHUB_REPOSITORY/releases}
GITHUB_URL=${GITHUB_RELEASES:+$GITHUB_RELEASES/download/v'{version}'}
export BERTH_RELEASE_URL=${BERTH_RELEASE_URL:-$GITHUB_URL}

# Both values go into the CLI and into install.sh, where other characters would have a meaning.
check_settings() {
    local key=${BERTH_RELEASE_KEY:-} signer placeholder='{version}'
    [[ ${BERTH_RELEASE_URL//"$placeholder"/$VERSION} =~ ^https?://[][A-Za-z0-9._~:/%+-]+$ ]] ||
        die "set BERTH_RELEASE_URL to the http or https address at which you will publish the folder"
    [[ $BERTH_RELEASE_URL != https://github.com/* || $BERTH_RELEASE_URL == *"$placeholder"* ]] ||
        die "on GitHub, BERTH_RELEASE_URL is https://github.com/OWNER/NAME/releases/download/v$placeholder"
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
    [ "${BERTH_RELEASE_CLIENTS:-1}" = 0 ] || tools/clients.sh "$FOLDER"
    BERTH_PGO=${BERTH_PGO:-1} BERTH_VERSION=$VERSION BERTH_PACKAGE_DIR=$FOLDER tools/package.sh all "$@" >&2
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
    sed -e "/^VERSION=/s|:-|&$VERSION|" -e "/^URL=/s|:-|&'$BERTH_RELEASE_URL'|" -e "/^KEY=/s|:-|&$BERTH_RELEASE_KEY|" \
        deploy/install.sh >"$FOLDER/install.sh"
    (cd "$FOLDER" && sha256sum berth* DEPENDENCIES.txt install.sh >SHA256SUMS)
    ssh-keygen -q -Y sign -f "$SIGNING_KEY" -n berth-release <"$FOLDER/SHA256SUMS" >"$FOLDER/SHA256SUMS.sig"
    cp "$FOLDER/install.sh" "$TARGET/publish/"
    case $BERTH_RELEASE_URL in
    *'{version}'*) echo "Publish the files of $FOLDER at $BERTH_RELEASE_URL. The public key is $BERTH_RELEASE_KEY" ;;
    *) echo "Publish $TARGET/publish at $BERTH_RELEASE_URL. The public key is $BERTH_RELEASE_KEY" ;;
    esac
}

# GitHub does not resolve relative links in the notes of a release.
release_notes() {
    printf '~~~sh\ncurl -fsSL %s/install.sh | sh\n~~~\n' "$GITHUB_RELEASES/download/v$VERSION"
    awk -v version="$VERSION" '/^## / { is_inside = $2 == version; next } is_inside' CHANGELOG.md |
        sed -E "s|\]\(([^):]+)\)|](${GITHUB_RELEASES%/releases}/blob/v$VERSION/\1)|g"
}

# `gh` keeps the release a draft until every file has arrived, and fails if the version is published already.
publish() (
    [ -n "$GITHUB_RELEASES" ] || die "set GITHUB_REPOSITORY to OWNER/NAME"
    [ -f "$FOLDER/SHA256SUMS.sig" ] || die "$FOLDER is not signed"
    notes=$(release_notes)
    cd "$FOLDER"
    sha256sum --check --quiet SHA256SUMS || die "a file has changed since it was signed"
    mapfile -t files < <(cut -c 67- SHA256SUMS)
    for file in "${files[@]}"; do [[ $file =~ ^[A-Za-z0-9._+-]+$ ]] || die "GitHub would rename $file"; done
    # A fix for an earlier series must not become what latest/download serves.
    latest=$(gh release list --repo "$GITHUB_REPOSITORY" --json tagName,isLatest --jq '.[] | select(.isLatest) | .tagName')
    if printf '%s\n' "$latest" "v$VERSION" | sort --version-sort --check=quiet; then is_latest=true; else is_latest=false; fi
    gh release create "v$VERSION" --repo "$GITHUB_REPOSITORY" --verify-tag --latest=$is_latest --title "Berth $VERSION" --notes "$notes" \
        SHA256SUMS SHA256SUMS.sig "${files[@]}"
    [ "$BERTH_RELEASE_URL" = "$GITHUB_URL" ] || return 0
    downloads=$(mktemp -d)
    trap 'rm -rf "$downloads"' EXIT
    for file in "${files[@]}"; do
        env -u BERTH_RELEASE_URL -u BERTH_VERSION sh install.sh fetch "$file" "$downloads" ||
            die "the release is published, but users cannot download it. The repository must be public"
    done
)

step=${1:-all}
case $step in
all | build | sign)
    check_settings "$step"
    [ "$step" = sign ] || build "${@:2}"
    [ "$step" = build ] || sign
    ;;
key)
    check_settings key
    echo "$BERTH_RELEASE_KEY"
    ;;
publish) publish ;;
*) sed -n '2,11p' "$0"; exit 2 ;;
esac
