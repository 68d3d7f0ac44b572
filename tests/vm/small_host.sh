#!/usr/bin/env bash
# One host with 1 GiB of memory and cgroup v2 runs the shop through ten deployments, a backup and a leak. It follows
# full_host.sh in the machine of vm.sh, and needs the shop's images.
set -Eeuo pipefail
SOURCE=$(cd "$(dirname "$0")/../.." && pwd)
trap 'journalctl --no-pager --lines 40 --unit "berth-*" >&2; echo "small_host: line $LINENO failed: $BASH_COMMAND" >&2' ERR
export DB_PASSWORD=secret START_SECONDS=0
SHOP=http://10.0.0.1:8000
CEILING=/sys/fs/cgroup/system.slice/system-berth_tasks.slice

say() { printf '   %s\n' "$*"; }
# Without KVM, frequent health checks and a waiting CLI would take all of the CPU. Five default reservations would not fit.
deploy() {
    echo 'services: {db: {healthcheck: {interval: 1m}}, queue: {healthcheck: {interval: 1m}, mem_reservation: 32m},
        web: {mem_reservation: 48m}, worker: {mem_reservation: 48m}}' |
        VERSION=$1 berth apply --quiet --output name --file "$SOURCE/deploy/examples/shop/compose.yaml" --file -
    for _ in $(seq 40); do
        sleep 15
        ! berth service wait shop-{db,queue,worker,web} --timeout 1s >waited 2>&1 || return 0
    done
    cat waited >&2
    false
}
processes() {
    systemctl show --property MainPID berth-controller berth-agent berth-proxy docker
    docker ps --quiet --filter label=berth.group | sort
}

# Commits a transaction every second, until the file `done` exists. It keeps its connection, unlike the shop, whose
# timeout for a new one is too short without KVM.
order() {
    {
        printf '%s\n' 'create table probes (at timestamptz);' '\timing'
        until [ -e 'done' ]; do
            echo 'insert into probes values (now());'
            sleep 1
        done
    } | docker exec -i "$(docker ps --quiet --filter label=com.amazonaws.ecs.container-name=db)" psql --quiet -U shop -v ON_ERROR_STOP=1
}

cd "$(mktemp -d)"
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
berth task describe "$task" | grep 'OutOfMemoryError: the host ran out of memory for tasks, and killed'
touch 'done'
wait $!
[ "$(processes)" = "$before" ]
slowest_ms=$(awk '{ print int($2) }' orders | sort -n | tail -n 1)
[ "$slowest_ms" -lt 10000 ]
curl --silent --show-error --fail --retry 5 --request PUT "$SHOP/orders/1"
berth status
say "only the leak was killed, and none of $(wc -l <orders) transactions failed; the slowest took $slowest_ms ms"
