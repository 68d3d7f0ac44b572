#!/usr/bin/env bash
# Runs cargo for another system than this one, with Zig as the C compiler and linker (docs/design/installation.md):
#   cross.sh amd64|arm64|macos cargo build|check ARGUMENT...
# Programs for Linux then need only the glibc of release/glibc-version, whichever this machine has. For macOS, only `check` works.
# Another command than cargo runs unchanged, once the tools are installed. Exits with 3 if they cannot be installed.
set -euo pipefail
HERE=$(dirname "$0")

case ${1:-} in
amd64) target=x86_64-unknown-linux-gnu ;;
arm64) target=aarch64-unknown-linux-gnu ;;
macos) target=aarch64-apple-darwin ;;
*) sed -n '2,5p' "$0" >&2; exit 2 ;;
esac
shift

has_library() { compgen -G "$("${RUSTC:-rustc}" --print target-libdir --target "$target")/libstd-*.rlib" >/dev/null; }

if ! has_library; then
    if command -v rustup >/dev/null; then rustup target add "$target" >&2 || true; fi
    has_library || {
        echo "cross: Rust's standard library for $target is missing. Run \`rustup target add $target\`," \
            "or put a Rust toolchain that has it first on PATH." >&2
        exit 3
    }
fi

zig=$("$HERE/venv.sh" zig tools/release/requirements.txt) || {
    echo "cross: Zig could not be installed, which needs python3-venv" >&2
    exit 3
}
[ "$1" = cargo ] || exec "$@"
[[ $target != *-gnu ]] || target+=.$(cat "$HERE/release/glibc-version")
PATH=$zig/bin:$PATH exec cargo-zigbuild "${2/#build/zigbuild}" --target "$target" "${@:3}"
