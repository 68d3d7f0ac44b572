#!/usr/bin/env bash
# Everything that has to hold, in the order in which it fails fastest. Ends with how long each step and the slowest tests
# took, why tests failed, and one line:
#   N passed, N failed, N skipped
# `tests/run.sh NAME…` passes on to `cargo test`, to run a part.
set -uo pipefail
cd "$(dirname "$0")/.."

OUTPUT=$(mktemp)
IDLE=$(mktemp)
TIMES=$(mktemp)
AGAIN=$(mktemp)
ALONE=$(mktemp)
BERTH_SKIP_LIST=$(mktemp)
export BERTH_SKIP_LIST
trap 'rm -f "$OUTPUT" "$IDLE" "$AGAIN" "$ALONE" "$TIMES" "$BERTH_SKIP_LIST"' EXIT
status=0
failed_steps=0

# `step NAME COMMAND…`
step() {
    local name=$1 began=$SECONDS
    shift
    printf '\n== %s\n' "$name"
    local ended=0
    "$@" || { ended=1; status=1; failed_steps=$((failed_steps + 1)); }
    printf '%7d s  %s\n' $((SECONDS - began)) "$name" >>"$TIMES"
    return $ended
}

# One compilation gives lints, programs and tests.
WORKSPACE=(--locked --workspace)
export RUSTC_WORKSPACE_WRAPPER=$PWD/tests/rustc.sh
if [ ! -x "$(rustc --print sysroot)/bin/clippy-driver" ]; then
    echo "There is no clippy: rustup component add clippy" >&2
    exit 1
fi

# Each program of tests says how long its tests took.
host=$(rustc -vV | sed -n 's/^host: //p' | tr 'a-z-' 'A-Z_')
export "CARGO_TARGET_${host}_RUNNER=$PWD/tests/timed.sh"

# `lane NAME ARGUMENT…`: the programs of tests that timed.sh has in this lane.
lane() {
    # A machine that nobody looks at gives up on what hangs; at a terminal, ^C has to reach the tests.
    local deadline=()
    [ -z "${CI:-}" ] || deadline=(timeout --kill-after=30 3600)
    BERTH_LANE=$1 "${deadline[@]}" cargo test "${WORKSPACE[@]}" --tests --no-fail-fast "${@:2}" 2>&1 </dev/null
}

# Told in one piece when it is through, without what cargo says in both lanes.
idle_lane() {
    lane idle "$@" | sed -E '/^ +(Blocking|Finished|Running) /d; /has been running for/d' >"$IDLE"
    local ended=$?
    cat "$IDLE"
    return $ended
}

tests() {
    # A pipeline, since ^C does not reach what runs in the background.
    { idle_lane "$@" >&3 | lane main "$@" | tee "$OUTPUT"; } 3>&1
    local ended=("${PIPESTATUS[@]}")
    # How long those took says only how busy the others were.
    sed -E 's/ <[0-9.]+s>$//' "$IDLE" >>"$OUTPUT"
    [ "${ended[0]}" = 0 ] || return 1
    return "${ended[1]}"
}

# Retries the failed tests once, one at a time, if all of them are in retries.txt and every test binary ran to its end.
again() {
    local failed=() name passed
    [ "$(grep -cE '^ +Running .*\)$' "$OUTPUT")" = "$(grep -c '^test result:' "$OUTPUT")" ] || return 1
    mapfile -t failed < <(sed -nE 's/^test (.*) \.\.\. FAILED.*/\1/p' "$OUTPUT")
    [ ${#failed[@]} -gt 0 ] || return 1
    for name in "${failed[@]}"; do grep -q "^$name " tests/retries.txt || return 1; done
    RUST_TEST_THREADS=1 cargo test "${WORKSPACE[@]}" --test api --test e2e --test docker --no-fail-fast -- --exact "${failed[@]}" 2>&1 | tee "$AGAIN"
    [ "${PIPESTATUS[0]}" = 0 ] || return 1
    passed=$(grep -cE '^test .* \.\.\. ok' "$AGAIN")
    [ "$passed" = ${#failed[@]} ] || return 1
    for name in "${failed[@]}"; do sed -n "s/^$name  */FLAKY (passed only on retry): $name: /p" tests/retries.txt; done >>"$ALONE"
}

tests_or_again() {
    tests "$@"
    case $? in
    0) ;;
    # Tests failed, and nothing else did.
    101) again ;;
    *) return 1 ;;
    esac
}

# Adds up one column of cargo's "test result: ok. 3 passed; 0 failed; 1 ignored; …" lines.
sum() { awk -v word="$1" '/^test result:/ { for (i = 2; i <= NF; i++) if ($i ~ "^" word) n += $(i - 1) } END { print n + 0 }' "$OUTPUT"; }

slowest() { sed -nE 's/^test (.*) \.\.\. .*<([0-9.]+)s>$/\2 \1/p' "$OUTPUT" | sort -rn | head -n 20 | awk '{ printf "%7.1f s  %s\n", $1, $2 }'; }

[ $# != 0 ] || step formatting cargo fmt --all --check
[ $# != 0 ] || step 'Python, shell and JavaScript lints' tests/lint.sh
tests/dependencies.sh restore
if step 'lints and building' cargo build "${WORKSPACE[@]}" --all-targets; then
    tests/dependencies.sh keep
    step tests tests_or_again "$@"
fi

skipped=$(($(wc -l <"$BERTH_SKIP_LIST") + $(sum ignored)))
# A test that skips itself ends well, so cargo counts it as passed.
passed=$(($(sum passed) - $(wc -l <"$BERTH_SKIP_LIST")))
alone=$(wc -l <"$ALONE")
passed=$((passed + alone))
failed=$(($(sum failed) - alone))
# What did not compile did not run.
[ "$failed" -gt 0 ] || failed=$failed_steps

printf '\n== the slowest tests\n'
slowest
printf '\n== steps\n'
cat "$TIMES"
echo
cat "$ALONE"
sort -u "$BERTH_SKIP_LIST"
[ "$status" = 0 ] || awk -f tests/failures.awk "$OUTPUT"
echo "$passed passed, $failed failed, $skipped skipped"
exit "$status"
