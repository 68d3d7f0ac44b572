#!/usr/bin/env bash
# `pgo.sh ARCH PROGRAMS`: replaces berth-proxy in the folder PROGRAMS with a build that has profile-guided optimisation (docs/design/build-and-tests.md).
# ARCH must be this machine's, because the programs are run. Needs h2load and openssl.
set -euo pipefail
ARCH=$1 PROGRAMS=$(realpath "$2")
cd "$(dirname "$0")/../.."
WORK=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")
BUILT=$WORK/$(rustc --print host-tuple)/release

# The tool must belong to the compiler's version of LLVM.
merge=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$merge" ] || rustup component add llvm-tools
python=$(tools/aws-clients.sh)/bin/python

# `build RUSTC_FLAG...`. Any other difference between the two builds would rename the functions.
build() {
    local IFS=$'\x1f'
    CARGO_ENCODED_RUSTFLAGS="$*" tools/cross.sh "$ARCH" cargo build --locked --release --package berth-proxy --target-dir "$WORK"
}

# Zig cannot link the profiler's runtime.
build -Cprofile-generate -Clinker=cc
counts=$(mktemp -d "$WORK/counts.XXXXXX")
LLVM_PROFILE_FILE=$counts/raw "$python" tools/release/train.py "$PROGRAMS" "$BUILT/berth-proxy"
"$merge" merge --output "$counts/merged" "$counts/raw"
build "-Cprofile-use=$counts/merged"

# The compiler silently ignores a profile whose names do not match. The name of a codegen unit includes a hash of all dependencies.
unit=$(ar t "$BUILT/libberth_proxy.rlib" | grep -o 'berth_proxy\.[0-9a-f]*-cgu')
grep -qF "$unit" "$counts/merged" || { echo "pgo: the profile does not match the optimised build" >&2; exit 1; }
mv "$BUILT/berth-proxy" "$PROGRAMS/"
rm -rf "$WORK"
