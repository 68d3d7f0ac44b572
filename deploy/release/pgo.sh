#!/usr/bin/env bash
# `pgo.sh ARCH PROGRAMS`: replaces berth-proxy in the folder PROGRAMS with a build that has profile-guided optimisation (ADR 24).
# ARCH must be this machine's, because the programs are run. Needs h2load and openssl.
set -euo pipefail
ARCH=$1 PROGRAMS=$(realpath "$2")
cd "$(dirname "$0")/../.."
WORK=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")

# The tool must belong to the compiler's version of LLVM.
merge=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$merge" ] || rustup component add llvm-tools
python=$(deploy/aws-clients.sh)/bin/python

# Both builds need equal packages, target and wrapper. Otherwise functions get other names, and the profile does not apply.
export RUSTC_WORKSPACE_WRAPPER=$PWD/deploy/release/rustc.sh
build=(cargo build --locked --release --package berth-proxy --target-dir "$WORK")
triple=$(rustc --print host-tuple)
proxy=$WORK/$triple/release/berth-proxy

# Zig cannot link the profiler's runtime.
CARGO_ENCODED_RUSTFLAGS=-Cprofile-generate "${build[@]}" --target "$triple"
counts=$(mktemp -d "$WORK/counts.XXXXXX")
LLVM_PROFILE_FILE=$counts/raw "$python" deploy/release/train.py "$PROGRAMS" "$proxy"
"$merge" merge --output "$counts/merged" "$counts/raw"
CARGO_ENCODED_RUSTFLAGS=-Cprofile-use=$counts/merged deploy/cross.sh "$ARCH" "${build[@]}"
mv "$proxy" "$PROGRAMS/"
rm -rf "$WORK"
