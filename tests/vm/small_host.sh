#!/usr/bin/env bash
# One host with 1 GiB of memory and cgroup v2 runs the shop through ten deployments, a backup and a leak. It follows
# `services.sh first_host` in the machine of vm.sh, and needs the shop's images.
set -Eeuo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
trap 'journalctl --no-pager --lines 40 --unit "berth-*" >&2; echo "small_host: line $LINENO failed: $BASH_COMMAND" >&2' ERR
export DB_PASSWORD=secret START_SECONDS=0
SHOP=http://10.0.0.1:8000
CEILING=/sys/fs/cgroup/system.slice/system-berth_tasks.slice

say() { printf '   %s\n' "$*"; }
deploy() { VERSION=$1 berth compose --file "$SOURCE/deploy/examples/shop/compose.yaml" up --wait --wait-timeout 1200; }
processes() {
    systemctl show --property MainPID berth-controller berth-agent berth-proxy docker
    docker ps --quiet --filter label=berth.group | sort
}

# Places orders, each a transaction of the database, until the file `done` exists.
order() {
    local number=0
    until [ -e 'done' ]; do
        curl --silent --output /dev/null --max-time 60 --write-out '%{http_code} %{time_total}\n' --request PUT "$SHOP/orders/$((++number))" || true
        sleep 1
    done
}

cd "$(mktemp -d)"
[ "$(free --mebi | awk '/^Mem/ { print $2 }')" -le 1024 ]
for version in $(seq 0 10); do deploy "$version"; done
say "the shop was deployed ten times, with $(($(cat $CEILING/memory.max) >> 20)) MiB for all tasks"

before=$(processes)
order >orders &
install -d -m 1777 /mnt/backups
berth backup enable /mnt/backups
berth backup run
[ "$(grep -w oom_kill $CEILING/memory.events)" = 'oom_kill 0' ]

leak='import time; held = [(b"x" * 2**22, time.sleep(0.1)) for _ in range(1000)]'
task=$(berth run --image berth-shop:1 --detach --output name -- python3 -c "$leak")
berth task wait "$task" --for stopped --timeout 10m || true
berth task describe "$task" | grep 'OutOfMemoryError: the host ran out of memory for tasks'
touch 'done'
wait
[ "$(processes)" = "$before" ]
[ "$(cut -d ' ' -f 1 orders | sort -u)" = 200 ]
berth status
say "only the leak was killed, and none of $(wc -l <orders) orders failed; the slowest took $(sort -nk 2 orders | tail -n 1 | cut -d ' ' -f 2) s"
