#!/usr/bin/env bash
# The shop, limits, statistics, a paused backup and the sensor, as most real hosts run them: with cgroup v2, Docker's systemd
# driver and AppArmor. It follows `services.sh install` in the machine of vm.sh, and needs the shop's images and berth-shell:1.
set -Eeuo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
PATIENCE=${BERTH_PATIENCE:-120}
trap 'journalctl --no-pager --lines 40 --unit "berth-*" >&2; echo "cgroup_v2: line $LINENO failed: $BASH_COMMAND" >&2' ERR

say() { printf '   %s\n' "$*"; }

# `await PATTERN COMMAND...`: repeats the command until it prints the pattern.
await() {
    local end=$((SECONDS + PATIENCE)) printed
    until printed=$("${@:2}" 2>&1) && grep -qE "$1" <<<"$printed"; do
        [ $SECONDS -lt $end ] || { printf '%s\n' "$printed" "timed out: $*" >&2; return 1; }
        sleep 2
    done
}

# `start NAME SCRIPT`: runs a task with a quarter of a core and 64 MiB, and prints its ID. With two containers, it gets a slice.
start() {
    berth task-definition register --quiet --file - >/dev/null <<JSON
{"family": "$1", "cpu": "256", "memory": "64",
 "containerDefinitions": [{"name": "$1", "image": "berth-shell:1", "entryPoint": ["sh", "-c"], "command": ["$2"], "stopTimeout": 2},
                          {"name": "other", "image": "berth-app:1"}]}
JSON
    berth run "$1" --detach --output name
}

container() { docker ps --quiet --filter "label=com.amazonaws.ecs.container-name=$1"; }

limits() {
    local task pid slice
    task=$(start spin 'while :; do :; done')
    await . container spin
    pid=$(docker inspect --format '{{.State.Pid}}' "$(container spin)")
    grep -q 'docker-default (enforce)' "/proc/$pid/attr/current"
    slice=/sys/fs/cgroup$(dirname "$(cut -d : -f 3 "/proc/$pid/cgroup")")
    [ "$(cat "$slice/cpu.max") $(cat "$slice/memory.max")" = "25000 100000 $((64 << 20))" ]
    await 'nr_throttled [1-9]' cat "$slice/cpu.stat"
    for field in cpuUs memoryBytes; do await "\"$field\": *[1-9][0-9]{4}" berth task usage "$task" --output json; done
    berth task stop "$task" >/dev/null
    await inactive systemctl show --property ActiveState "${slice##*/}"
    [ -z "$(find /run/systemd -name "${slice##*/}*")" ]
    say "a task is held to its CPU, reports its usage, and leaves no slice"

    task=$(start leak "sleep 3; x=x; while :; do x=\$x\$x; done")
    await OutOfMemoryError berth task describe "$task" --output json
    task=$(berth run --image berth-app:1 --memory 32 --env MEMORY_HOG_MIB=200 --detach --output name)
    await OutOfMemoryError berth task describe "$task" --output json
    say "the limits of a task and of a container each kill a leak, and the reason says so"
}

shop() {
    local compose=(berth compose --file "$SOURCE/deploy/examples/shop/compose.yaml")
    export DB_PASSWORD=secret START_SECONDS=0
    "${compose[@]}" up --detach
    await '^\[1?\]' curl --silent --fail --request PUT http://10.0.0.1:8000/orders/1
    install -d -m 1777 /mnt/backups
    berth backup enable /mnt/backups
    berth backup run
    await '"method": *"(\w*PAUSE|pause)"' berth backup list shop_data --output json
    await '^\[2?\]' curl --silent --fail --request PUT http://10.0.0.1:8000/orders/2
    await '^\[1, 2\]' curl --silent --fail http://10.0.0.1:8000/orders
    berth backup disable
    "${compose[@]}" down
    say "the shop takes orders before and after a backup that pauses its database"
}

[[ $(docker info --format '{{.CgroupVersion}} {{.CgroupDriver}} {{.SecurityOptions}}') == '2 systemd '*apparmor* ]]
berth monitor enable
await 'sensor is running' journalctl --unit berth-agent
limits
shop
[ -z "$(berth finding list --output name)" ]
start intruder 'sleep 3; cp /bin/busybox /tmp/true; /tmp/true; sleep 3' >/dev/null
await /tmp/true berth finding list --output json
berth monitor disable
say "the sensor finds a new program, and nothing in the shop"
