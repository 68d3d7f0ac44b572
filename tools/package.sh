#!/usr/bin/env bash
# Builds the programs, and packs them in target/package. Every package of an architecture has the same programs.
#   package.sh [KIND [ARCH...]]     KIND is deb, rpm, archive or all, the default. ARCH is amd64 or arm64, by default this machine's
# BERTH_BIN_DIR: a folder of programs to take instead of building them. BERTH_CROSS_BIN_DIR: the same for the other architecture.
# BERTH_VERSION: another version than that of Cargo.toml. BERTH_PACKAGE_DIR: another folder for the packages.
# BERTH_PGO=1: profile-guided optimisation of the proxy, for this machine's architecture.
# DPKG_DEB_COMPRESSOR_TYPE=none saves time for every kind, where size does not matter.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."
umask 022

PROGRAMS=(berth berth-controller berth-agent berth-proxy)
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
OUTPUT=$(realpath -m "${BERTH_PACKAGE_DIR:-$TARGET/package}")
WORK=$TARGET/package/source
VERSION=${BERTH_VERSION:-$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)}
BERTH_COMMIT=${BERTH_COMMIT:-$(git rev-parse --short=8 HEAD 2>/dev/null || true)}
export BERTH_COMMIT
# Debian's name for each architecture, with the kernel's.
declare -A MACHINES=([amd64]=x86_64 [arm64]=aarch64)
NATIVE=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
# Ubuntu's default, zstd, needs a newer dpkg than some hosts have.
export DPKG_DEB_COMPRESSOR_TYPE=${DPKG_DEB_COMPRESSOR_TYPE:-xz}
if [ "$DPKG_DEB_COMPRESSOR_TYPE" = none ]; then GZIP_LEVEL=1 RPM_PAYLOAD=w1.zstdio; else GZIP_LEVEL=6 RPM_PAYLOAD=w12.zstdio; fi

say() { printf '%s\n' "package: $*" >&2; }
die() { say "$*"; exit 1; }

# `need COMMAND PACKAGE...`: installs the packages if the command fails.
need() {
    ! sh -c "$1" >/dev/null 2>&1 || return 0
    shift
    say "installing $*"
    tools/root.sh true || die "installing needs root, or sudo at a terminal"
    tools/root.sh apt-get update -qq >&2 || say "apt-get update failed; using the existing package lists"
    tools/root.sh env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq -o DPkg::Lock::Timeout=300 --no-remove --no-install-recommends "$@" >/dev/null ||
        die "apt could not install: $*"
}

# `build ARCH`: prints the folder in which the programs are.
build() {
    local given=${BERTH_BIN_DIR:-} folder=$TARGET/${MACHINES[$1]}-unknown-linux-gnu/release
    [ "$1" = "$NATIVE" ] || given=${BERTH_CROSS_BIN_DIR:-}
    [ -z "$given" ] || { realpath "$given"; return; }
    need 'python3 -c "import ensurepip"' python3-venv
    tools/cross.sh "$1" cargo build --locked --release "${PROGRAMS[@]/#/--package=}" ||
        die "the binaries for $1 could not be built"
    if [ "${BERTH_PGO:-0}" = 1 ] && [ "$1" = "$NATIVE" ]; then
        need 'command -v h2load && command -v openssl' nghttp2-client openssl
        tools/release/pgo.sh "$1" "$folder" >&2 || die "profile-guided optimisation of the proxy failed; BERTH_PGO=0 builds without it"
    fi
    [ "$1" != "$NATIVE" ] || ln --force "${PROGRAMS[@]/#/$folder/}" "$TARGET/release/"
    echo "$folder"
}

# `assemble ARCH`: fills $WORK/usr with what there is to install, as it lies below /.
assemble() {
    local usr=$WORK/usr programs
    # Completions and manuals are the same on every architecture, so programs that run here write them.
    programs=$([ "$1" = "$NATIVE" ] || BERTH_PGO=0; build "$NATIVE")
    rm -rf "$WORK"
    mkdir -p "$usr"/{bin,share/doc/berth} "$usr"/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    install -m 755 "${PROGRAMS[@]/#/$programs/}" "$usr/bin/"
    "$usr/bin/berth" completion bash >"$usr/share/bash-completion/completions/berth"
    "$usr/bin/berth" completion zsh >"$usr/share/zsh/vendor-completions/_berth"
    "$usr/bin/berth" completion fish >"$usr/share/fish/vendor_completions.d/berth.fish"
    tools/debian/manuals.sh "$usr/bin" "$usr/share/man"
    if [ "$1" != "$NATIVE" ]; then
        programs=$(build "$1")
        install -m 755 "${PROGRAMS[@]/#/$programs/}" "$usr/bin/"
    fi
    install -m 644 -D --target-directory "$usr/lib/systemd/system" deploy/systemd/*
    # Where they are in the source, so that their links lead somewhere.
    cp --recursive --parents ./*.md LICENSE docs deploy/README.md deploy/demo deploy/examples deploy/prometheus proto/berth "$usr/share/doc/berth/"
}

needed_glibc() { readelf --version-info "$WORK"/usr/bin/* | sed -n 's/.*Name: GLIBC_\([0-9.]\+\) .*/\1/p' | sort -V | tail -n 1; }

changelog() {
    local date
    date=$(git log -1 --format=%ct 2>/dev/null) || date=$(date +%s)
    printf 'berth (%s) stable; urgency=medium\n\n  * What has changed is in /usr/share/doc/berth/CHANGELOG.md.\n\n' "$VERSION"
    printf ' -- %s  %s\n' "$(sed -n 's/^Maintainer: //p' tools/debian/control)" "$(date --utc --rfc-email --date="@$date")"
}

quietly() { (cd "$WORK" && "$@") >"$WORK/log" 2>&1 || die "$(tail -n 20 "$WORK/log")"; }

make_deb() {
    need 'command -v dh' debhelper dpkg-dev
    cp -r tools/debian "$WORK/"
    changelog >"$WORK/debian/changelog"
    for unit in deploy/systemd/*; do cp "$unit" "$WORK/debian/berth.${unit##*/}"; done
    GLIBC=$(needed_glibc) DESTINATION=$OUTPUT DEB_RULES_REQUIRES_ROOT=no quietly dpkg-architecture --host-arch "$1" --command debian/rules binary
    ls "$OUTPUT/berth_${VERSION}_$1.deb"
}

make_rpm() {
    need 'command -v rpmbuild' rpm
    quietly rpmbuild -bb --target "${MACHINES[$1]}-linux" --define "_topdir $WORK/rpm" --define "_rpmdir $OUTPUT" --define "_sourcedir $WORK" \
        --define "_binary_payload $RPM_PAYLOAD" --define "berth_version $VERSION" --define "glibc $(needed_glibc)" "$PWD/tools/release/berth.spec"
    ls "$OUTPUT/berth-$VERSION-1.${MACHINES[$1]}.rpm"
}

make_archive() {
    local name=$OUTPUT/berth-$VERSION-linux-${MACHINES[$1]}.tar.gz
    tar -C "$WORK" --sort=name --owner=0 --group=0 -cf - usr | gzip -$GZIP_LEVEL >"$name"
    echo "$name"
}

usage() { sed -n '2,7p' "$0"; exit 2; }

case ${1:-all} in
all) kinds=(deb rpm archive) ;;
deb | rpm | archive) kinds=("$1") ;;
*) usage ;;
esac
architectures=("${@:2}")
[ ${#architectures[@]} != 0 ] || architectures=("$NATIVE")
for architecture in "${architectures[@]}"; do [ -n "${MACHINES[$architecture]:-}" ] || usage; done

mkdir -p "$OUTPUT"
for architecture in "${architectures[@]}"; do
    assemble "$architecture"
    for kind in "${kinds[@]}"; do "make_$kind" "$architecture"; done
    rm -rf "$WORK"
done
