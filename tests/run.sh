#!/usr/bin/env bash
# Runs formatting, lints, the build and the tests, quickest first. Ends with the duration of each step, the slowest tests,
# the causes of failures, and the line `N passed, N failed, N skipped`.
#   run.sh NAME...    builds, and runs only the tests whose names contain a NAME
#   run.sh --compat   builds, and runs the tests in compat/tests.txt
set -uo pipefail
cd "$(dirname "$0")/.." || exit

STEPS=$(mktemp)
trap 'rm -f "$STEPS"' EXIT

# `step NAME COMMAND...`: stops the run if the command fails.
step() {
    local name=$1 began=$SECONDS
    shift
    printf '\n== %s\n' "$name"
    "$@" || { echo "0 passed, 1 failed, 0 skipped"; exit 1; }
    printf '%7d s  %s\n' $((SECONDS - began)) "$name" >>"$STEPS"
}

# One compilation produces lints, binaries and tests.
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/rustc.sh
if [ ! -x "$(rustc --print sysroot)/bin/clippy-driver" ]; then
    echo "clippy is not installed: run 'rustup component add clippy'" >&2
    exit 1
fi

if [ $# = 0 ]; then
    step formatting cargo fmt --all --check
    step 'licences, and Python, shell and JavaScript lints' tests/lint.sh
fi
tests/dependencies.sh restore
step 'Rust lints and build' cargo build --locked --workspace --all-targets
tests/dependencies.sh keep
printf '\n== tests\n'
python3 tests/runner.py --steps "$STEPS" "$@"
