#!/usr/bin/env bash
# `timed.sh PROGRAM ARGUMENT…`: runs a program of tests so that it says how long each test took. The stable test framework
# can do that, and wants to be told that it may.
set -euo pipefail

# Tests with processes and containers of their own wait much of the time: more of them run side by side than there are cores.
case ${1##*/} in
# As many as the harness has places.
api-* | docker-* | e2e-*) export RUST_TEST_THREADS=${RUST_TEST_THREADS:-5} ;;
esac
# How this was compiled is not how tests compile what they need.
unset RUSTC_WORKSPACE_WRAPPER
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time
