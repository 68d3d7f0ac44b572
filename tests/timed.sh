#!/usr/bin/env bash
# `timed.sh PROGRAM ARGUMENT…`: runs a program of tests so that it says how long each test took. The stable test framework
# can do that, and wants to be told that it may. With BERTH_LANE, a program of the other lane is left out.
set -euo pipefail

lane=main
case ${1##*/} in
# Tests with processes and containers of their own wait much of the time: as many run side by side as the harness has places.
api-* | docker-* | e2e-*) export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4} ;;
# Those of consensus wait for timeouts.
berth_controller-*) export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 2))} ;;
# The model and the simulation use no real time. Their tests run beside all others, whenever those leave a core idle.
berth_model-* | footprint-* | sim-* | simulation-*) lane=idle; set -- chrt --idle 0 "$@" ;;
esac
[ "${BERTH_LANE:-$lane}" = $lane ] || exit 0
# How this was compiled is not how tests compile what they need.
unset RUSTC_WORKSPACE_WRAPPER
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time
