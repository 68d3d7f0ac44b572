#!/usr/bin/env bash
# `rustc.sh RUSTC ARGUMENT…`: compiles a crate of ours, for cargo. With BERTH_LINT=1, warnings are errors.
# Clippy's driver is the compiler with more to say, so one compilation gives lints and tests. What is compiled for tests and
# for programs is linted once, with the tests: clippy leaves out what makes programs smaller and quicker.
set -euo pipefail
[ -n "${BERTH_LINT:-}" ] || exec "$@"
rustc=$1
shift

case " $* " in
# Build scripts and benches are compiled once.
*' --test '* | *' --cfg test '* | *' build_script_build '*)
    # Not by CLIPPY_ARGS: cargo, which does not have it, would compile everything again.
    exec "$("$rustc" --print sysroot)/bin/clippy-driver" "$rustc" "$@" -Dwarnings
    ;;
*) exec "$rustc" "$@" -Dwarnings ;;
esac
