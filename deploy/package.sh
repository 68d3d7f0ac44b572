#!/usr/bin/env bash
# Makes what people install Berth from, in target/package:
#   package.sh            both of these, from release builds
#   package.sh deb        the Debian package, and one with its debug information
#   package.sh archive    an archive with static programs, for every other Linux
# BERTH_BIN_DIR: a folder of programs to take instead of building them. BERTH_VERSION: another version than that of Cargo.toml.
# Debian's own DEB_BUILD_OPTIONS=nostrip and DPKG_DEB_COMPRESSOR_TYPE=none save time where size does not matter.
set -euo pipefail
cd "$(dirname "$0")/.."

PROGRAMS=(berth berth-controller berth-agent berth-proxy)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
OUTPUT=$TARGET/package
VERSION=${BERTH_VERSION:-$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)}

say() { printf '%s\n' "package: $*" >&2; }
die() { say "$*"; exit 1; }

# `need COMMAND PACKAGE...`
need() {
    ! command -v "$1" >/dev/null || return 0
    shift
    say "installing $*"
    local root=()
    [ "$(id -u)" = 0 ] || root=(sudo)
    { "${root[@]}" apt-get update -qq &&
        "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"; } >/dev/null ||
        die "apt could not install: $*"
}

# `build [static]`: prints the folder in which the programs are. One compilation gives both kinds.
build() {
    [ -z "${BERTH_BIN_DIR:-}" ] || { realpath "$BERTH_BIN_DIR"; return; }
    # Which lines are where is a sixth of the time that compiling takes, and most of a program's size: only what Debian's tools
    # put beside the programs has it.
    RUSTC_WORKSPACE_WRAPPER=$PWD/deploy/static.sh CARGO_PROFILE_RELEASE_DEBUG=line-tables-only \
        cargo build --quiet --locked --release "${PROGRAMS[@]/#/--package=}" || die "the binaries could not be built"
    echo "$TARGET/release/${1:-}"
}

# `assemble PROGRAMS FOLDER`: what there is to install, as it lies below /.
assemble() {
    local usr=$2/usr name
    rm -rf "$2"
    mkdir -p "$usr"/{bin,share/doc/berth} "$usr"/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    for name in "${PROGRAMS[@]}"; do install -m 755 "$1/$name" "$usr/bin/"; done
    "$usr/bin/berth" completion bash >"$usr/share/bash-completion/completions/berth"
    "$usr/bin/berth" completion zsh >"$usr/share/zsh/vendor-completions/_berth"
    "$usr/bin/berth" completion fish >"$usr/share/fish/vendor_completions.d/berth.fish"
    deploy/debian/manuals.sh "$usr/bin" "$usr/share/man"
    # Where they are in the source, so that their links lead somewhere.
    cp --recursive --parents ./*.md docs deploy/README.md deploy/demo deploy/examples deploy/prometheus proto/berth "$usr/share/doc/berth/"
}

changelog() {
    local date
    date=$(git log -1 --format=%ct 2>/dev/null) || date=$(date +%s)
    printf 'berth (%s) stable; urgency=medium\n\n  * What has changed is in /usr/share/doc/berth/CHANGELOG.md.\n\n' "$VERSION"
    printf ' -- %s  %s\n' "$(sed -n 's/^Maintainer: //p' deploy/debian/control)" "$(date --utc --rfc-email --date="@$date")"
}

make_deb() {
    need dh debhelper dpkg-dev
    local programs source=$OUTPUT/source
    programs=$(build)
    assemble "$programs" "$source"
    cp -r deploy/debian "$source/"
    changelog >"$source/debian/changelog"
    for unit in deploy/systemd/*; do cp "$unit" "$source/debian/berth.${unit##*/}"; done
    (cd "$source" && dpkg-buildpackage --build=binary --no-sign) >"$OUTPUT/build.log" 2>&1 ||
        die "$(tail -n 20 "$OUTPUT/build.log")"
    rm -rf "$source"
    ls "$OUTPUT/berth_${VERSION}"_*.deb
}

make_archive() {
    local programs folder=$OUTPUT/archive name
    programs=$(build static)
    for name in "${PROGRAMS[@]}"; do
        ! readelf --program-headers "$programs/$name" | grep -q INTERP || die "$programs/$name is not static"
    done
    assemble "$programs" "$folder"
    install -m 644 -D --target-directory "$folder/usr/lib/systemd/system" deploy/systemd/*
    name=$OUTPUT/berth-$VERSION-linux-$(uname -m).tar.gz
    tar -C "$folder" --sort=name --owner=0 --group=0 -czf "$name" usr
    rm -rf "$folder"
    echo "$name"
}

mkdir -p "$OUTPUT"
case ${1:-all} in
all) make_deb; make_archive ;;
deb) make_deb ;;
archive) make_archive ;;
*) sed -n '2,7p' "$0"; exit 2 ;;
esac
