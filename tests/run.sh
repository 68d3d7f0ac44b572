#!/usr/bin/env bash
# Runs formatting, lints, the build and the tests, quickest first. Ends with the duration of each step, the slowest tests,
# what was skipped, the causes of failures, and the line `N passed, N failed, N skipped`.
#   run.sh                         the quick tier of tiers.txt
#   run.sh --all                   every tier, continuing an unfinished run
#   run.sh --tier TIER             one tier
#   run.sh --slice NUMBER|next     one slice of the slower tiers; may follow --tier
#   run.sh --changed COMMIT        the slow jobs whose subject has changed since that commit
#   run.sh --seeds [FIRST]         the simulations and property tests, with new seeds
#   run.sh NAME...                 the tests whose names contain a NAME
#   run.sh --test BINARY NAME...   the same, but builds only the programs and that test binary, such as e2e
# Formatting and the lints of scripts are checked only with the quick tier.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

STEPS=$(mktemp)
BERTH_SKIP_LIST=$(mktemp)
export BERTH_SKIP_LIST
trap 'rm -f "$STEPS" "$BERTH_SKIP_LIST"' EXIT

# `step NAME COMMAND...`: stops the run if the command fails.
step() {
    local name=$1 began=$SECONDS
    shift
    printf '\n== %s\n' "$name"
    "$@" || { echo "0 passed, 1 failed, 0 skipped"; exit 1; }
    printf '%7d s  %s\n' $((SECONDS - began)) "$name" >>"$STEPS"
}

# `has_pinned PROGRAM`. Without rustup, Rust may have another version, with other warnings and another format.
has_pinned() {
    grep -qF "channel = \"$(rustc --version | cut -d ' ' -f 2)\"" rust-toolchain.toml && [ -x "$(rustc --print sysroot)/bin/$1" ] && return
    tests/skip.sh "$1 is not installed in the version of rust-toolchain.toml" || exit
    return 1
}

# One compilation produces lints, binaries and tests.
RUSTC_WORKSPACE_WRAPPER=$(pwd -P)/tests/rustc.sh
export RUSTC_WORKSPACE_WRAPPER
if has_pinned clippy-driver; then export BERTH_LINT=1; fi

targets=(--all-targets)
case "${1:-} ${2:-}" in
' ' | '--all '* | '--tier quick')
    if has_pinned rustfmt; then step formatting cargo fmt --all --check; fi
    step 'licences, and Python, shell and JavaScript lints' tests/lint.sh
    ;;
'--test '*) targets=(--bins --test "$2") ;;
esac
tests/dependencies.sh restore
step 'Rust lints and build' cargo build --locked --workspace "${targets[@]}"
[ "${1:-}" = --test ] || tests/dependencies.sh keep
printf '\n== tests\n'
python3 tests/runner.py --steps "$STEPS" --skips "$BERTH_SKIP_LIST" "$@"
