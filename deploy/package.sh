#!/usr/bin/env bash
# Makes what people install Berth from, in target/package:
#   package.sh [all [ARCH...]]      both of these, from release builds, by default for this machine
#   package.sh deb [ARCH...]        the Debian package, and one with its debug information, by default for this machine
#   package.sh archive [ARCH...]    an archive with static programs, for every other Linux, by default for this machine
# BERTH_BIN_DIR: a folder of programs to take instead of building them. BERTH_VERSION: another version than that of Cargo.toml.
# BERTH_CROSS_BIN_DIR: the same for the other architecture.
# Debian's own DEB_BUILD_OPTIONS=nostrip and DPKG_DEB_COMPRESSOR_TYPE=none save time where size does not matter.
set -euo pipefail
cd "$(dirname "$0")/.."

PROGRAMS=(berth berth-controller berth-agent berth-proxy)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
OUTPUT=$TARGET/package
VERSION=${BERTH_VERSION:-$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)}
BERTH_COMMIT=${BERTH_COMMIT:-$(git rev-parse --short=8 HEAD 2>/dev/null || true)}
export BERTH_COMMIT
# Debian's name for each architecture, with the kernel's.
declare -A MACHINES=([amd64]=x86_64 [arm64]=aarch64)
NATIVE=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')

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

# `build ARCH [static]`: prints the folder in which the programs are. One compilation gives both kinds.
build() {
    local given=${BERTH_BIN_DIR:-} cross=() folder=$TARGET
    if [ "$1" != "$NATIVE" ]; then
        given=${BERTH_CROSS_BIN_DIR:-} cross=(deploy/cross.sh "$1") folder=$TARGET/${MACHINES[$1]}-unknown-linux-gnu
    fi
    [ -z "$given" ] || { realpath "$given"; return; }
    # Which lines are where is a sixth of the time that compiling takes, and most of a program's size: only what Debian's tools
    # put beside the programs has it.
    RUSTC_WORKSPACE_WRAPPER=$PWD/deploy/release/rustc.sh CARGO_PROFILE_RELEASE_DEBUG=line-tables-only \
        "${cross[@]}" cargo build --locked --release "${PROGRAMS[@]/#/--package=}" ||
        die "the binaries for $1 could not be built"
    echo "$folder/release/${2:-}"
}

# `assemble ARCH PROGRAMS FOLDER`: what there is to install, as it lies below /.
assemble() {
    local usr=$3/usr native=$2 name
    # Completions and manuals are the same on every architecture, so programs that run here write them.
    [ "$1" = "$NATIVE" ] || native=$(build "$NATIVE")
    rm -rf "$3"
    mkdir -p "$usr"/{bin,share/doc/berth} "$usr"/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    for name in "${PROGRAMS[@]}"; do install -m 755 "$native/$name" "$usr/bin/"; done
    "$usr/bin/berth" completion bash >"$usr/share/bash-completion/completions/berth"
    "$usr/bin/berth" completion zsh >"$usr/share/zsh/vendor-completions/_berth"
    "$usr/bin/berth" completion fish >"$usr/share/fish/vendor_completions.d/berth.fish"
    deploy/debian/manuals.sh "$usr/bin" "$usr/share/man"
    [ "$1" = "$NATIVE" ] || for name in "${PROGRAMS[@]}"; do install -m 755 "$2/$name" "$usr/bin/"; done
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
    local programs source=$OUTPUT/source cross=()
    # The check would ask for packages that only compiling needs.
    [ "$1" = "$NATIVE" ] || cross=(--host-arch "$1" --no-check-builddeps)
    programs=$(build "$1")
    assemble "$1" "$programs" "$source"
    cp -r deploy/debian "$source/"
    changelog >"$source/debian/changelog"
    for unit in deploy/systemd/*; do cp "$unit" "$source/debian/berth.${unit##*/}"; done
    (cd "$source" && dpkg-buildpackage --build=binary --no-sign "${cross[@]}") >"$OUTPUT/build.log" 2>&1 ||
        die "$(tail -n 20 "$OUTPUT/build.log")"
    rm -rf "$source"
    ls "$OUTPUT/berth_${VERSION}_$1.deb"
}

make_archive() {
    local programs folder=$OUTPUT/archive name
    programs=$(build "$1" static)
    for name in "${PROGRAMS[@]}"; do
        ! readelf --program-headers "$programs/$name" | grep -q INTERP || die "$programs/$name is not static"
    done
    assemble "$1" "$programs" "$folder"
    install -m 644 -D --target-directory "$folder/usr/lib/systemd/system" deploy/systemd/*
    name=$OUTPUT/berth-$VERSION-linux-${MACHINES[$1]}.tar.gz
    tar -C "$folder" --sort=name --owner=0 --group=0 -czf "$name" usr
    rm -rf "$folder"
    echo "$name"
}

usage() { sed -n '2,8p' "$0"; exit 2; }

kind=${1:-all}
architectures=("${@:2}")
[ ${#architectures[@]} != 0 ] || architectures=("$NATIVE")
for architecture in "${architectures[@]}"; do [ -n "${MACHINES[$architecture]:-}" ] || usage; done

mkdir -p "$OUTPUT"
for architecture in "${architectures[@]}"; do
    case $kind in
    all) make_deb "$architecture"; make_archive "$architecture" ;;
    deb) make_deb "$architecture" ;;
    archive) make_archive "$architecture" ;;
    *) usage ;;
    esac
done
