#!/usr/bin/env bash
# Runs a command so that cargo builds for another architecture, and installs the tools that are missing:
#   cross.sh amd64|arm64 COMMAND...
# Rust's standard library comes from `rustup target add`, unless the sysroot of rustc (or $RUSTC) has it already.
# Exits with 3 if that library cannot be had.
set -euo pipefail

case ${1:-} in
amd64) machine=x86_64 ;;
arm64) machine=aarch64 ;;
*) sed -n '2,5p' "$0" >&2; exit 2 ;;
esac
architecture=$1
shift
target=$machine-unknown-linux-gnu
compiler=$machine-linux-gnu-gcc

has_library() { compgen -G "$("${RUSTC:-rustc}" --print target-libdir --target "$target")/libstd-*.rlib" >/dev/null; }

if ! has_library; then
    if command -v rustup >/dev/null; then rustup target add "$target" >&2 || true; fi
    has_library || {
        echo "cross: Rust's standard library for $target is missing. Run \`rustup target add $target\`," \
            "or put a Rust toolchain that has it first on PATH." >&2
        exit 3
    }
fi

if ! command -v "$compiler" >/dev/null || [ ! -f "$("$compiler" -print-file-name=libc.a)" ]; then
    packages=("gcc-${machine/_/-}-linux-gnu" "libc6-dev-$architecture-cross")
    echo "cross: installing ${packages[*]}" >&2
    root=()
    [ "$(id -u)" = 0 ] || root=(sudo)
    "${root[@]}" apt-get update -qq >&2
    "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
fi

name=${target//-/_}
exec env CARGO_BUILD_TARGET="$target" "CARGO_TARGET_${name^^}_LINKER=$compiler" "CC_$name=$compiler" "$@"
