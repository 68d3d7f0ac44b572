#!/usr/bin/env bash
# Runs the arm64 binaries under qemu-user: three controllers and simulated agents. A service is deployed and scaled,
# and a controller is killed and comes back. BERTH_CROSS_BIN_DIR names a folder of arm64 binaries to use instead of building them.
# The proxy only prints its version, because it needs TCP_INFO, of which qemu-user returns just four bytes.
set -euo pipefail
cd "$(dirname "$0")/../.."
PROGRAMS=(berth berth-controller berth-agent berth-proxy)
LIMIT_S=600
PIDS=()

die() {
    tail -n 15 "$DIR"/*.log >&2 || true
    printf 'arm64: %s\n' "$*" >&2
    exit 1
}

# Without a tool the test is skipped, except in CI.
skip() {
    echo "skipped: arm64: $*" | tee --append "${BERTH_SKIP_LIST:-/dev/null}" >&2
    [ "${CI:-}" != true ] || exit 1
    exit 0
}

# `await WHAT COMMAND...`
await() {
    local began=$SECONDS
    until "${@:2}" >"$DIR/last.log" 2>&1; do
        [ $((SECONDS - began)) -lt $LIMIT_S ] || die "timed out: $1"
        sleep 1
    done
    printf '%4d s  %s\n' $((SECONDS - began)) "$1"
}

# `serve LOG PROGRAM FLAG...`
serve() {
    "$QEMU" "$BIN/$2" "${@:3}" >>"$DIR/$1.log" 2>&1 &
    PIDS+=($!)
}

controller() {
    serve "controller-$1" berth-controller --identity "$DIR/keys/controller.json" --data-dir "$DIR/controller-$1" \
        --listen "127.0.0.1:${PORTS[$1]}" --advertise "127.0.0.1:${PORTS[$1]}" \
        --ops-listen "127.0.0.1:${PORTS[$1 + 3]}" --aws-listen "127.0.0.1:${PORTS[$1 + 6]}" \
        --election-timeout 1s "${@:2}"
}

berth() { "$QEMU" "$BIN/berth" "$@"; }
has_voters() { [ "$(berth controller list -o json | grep -c '"voter": *true')" = 3 ]; }
has_instances() { [ "$(berth instance list -o name | wc -l)" = 3 ]; }
has_tasks() {
    berth task list --service web -o json | python3 -c '
import json, sys
sys.exit(sum(task["lastStatus"] == "RUNNING" for task in json.load(sys.stdin)["tasks"]) != int(sys.argv[1]))' "$1"
}
is_ready() { curl --silent --fail --noproxy '*' "http://127.0.0.1:$1/readyz"; }

stop() {
    [ ${#PIDS[@]} = 0 ] || kill -KILL "${PIDS[@]}" 2>/dev/null || true
    wait 2>/dev/null
    rm -rf "$DIR"
}

QEMU=$(command -v qemu-aarch64-static || command -v qemu-aarch64) || skip "install qemu-user-static"
[ -e "${QEMU_LD_PREFIX:-/usr/aarch64-linux-gnu}/lib/libc.so.6" ] || skip "install libc6-arm64-cross"
BIN=${BERTH_CROSS_BIN_DIR:-${CARGO_TARGET_DIR:-target}/aarch64-unknown-linux-gnu/debug}
if [ -z "${BERTH_CROSS_BIN_DIR:-}" ]; then
    tools/cross.sh arm64 true || skip "the tools to build for arm64 are missing"
    tools/cross.sh arm64 cargo build --locked "${PROGRAMS[@]/#/--package=}"
fi

DIR=$(mktemp -d)
trap stop EXIT
unset BERTH_PROFILE BERTH_ENDPOINT
export BERTH_HOME=$DIR/home QEMU_LD_PREFIX=${QEMU_LD_PREFIX:-/usr/aarch64-linux-gnu}
mapfile -t PORTS < <(python3 -c '
import socket
for server in [socket.create_server(("127.0.0.1", 0)) for _ in range(10)]:
    print(server.getsockname()[1])')
CONTROLLERS=127.0.0.1:${PORTS[0]},127.0.0.1:${PORTS[1]},127.0.0.1:${PORTS[2]}

for program in "${PROGRAMS[@]}"; do "$QEMU" "$BIN/$program" --version || die "$program does not run"; done
berth init --dir "$DIR/keys" --endpoint "$CONTROLLERS" >"$DIR/init.log" 2>&1 || die "berth init failed"
controller 0 --bootstrap
controller 1 --join "127.0.0.1:${PORTS[0]}"
controller 2 --join "127.0.0.1:${PORTS[0]}"
await "three controllers vote" has_voters
serve agent berth-agent --identity "$DIR/keys/agent.json" --controllers "$CONTROLLERS" --runtime sim --sim-count 3 \
    --ops-listen "127.0.0.1:${PORTS[9]}"
await "three instances are registered" has_instances

berth task-definition register --file - >"$DIR/register.log" 2>&1 <<'JSON' || die "the task definition was rejected"
{"family": "web", "containerDefinitions": [{"name": "app", "image": "web:1", "memory": 32}]}
JSON
berth service create web --task-definition web --desired-count 3 >"$DIR/create.log" 2>&1 || die "the service was rejected"
await "three tasks run" has_tasks 3

kill -KILL "${PIDS[0]}"
wait "${PIDS[0]}" 2>/dev/null || true
unset 'PIDS[0]'
await "two controllers accept a change" berth service scale web 6
await "six tasks run" has_tasks 6
controller 0 --bootstrap
await "the third controller has recovered" is_ready "${PORTS[3]}"
! grep -E 'panicked|uncaught target signal' "$DIR"/*.log || die "a program crashed"
echo "arm64: passed"
