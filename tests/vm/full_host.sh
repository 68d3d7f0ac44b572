#!/usr/bin/env bash
# On a host with 1 GiB of memory and cgroup v2, tasks reserve all that it offers, and use it. They must keep answering, and
# outweigh a busy system service. It follows `services.sh first_host` in the machine of vm.sh.
set -Eeuo pipefail
trap 'journalctl --no-pager --lines 40 --unit "berth-*" >&2; echo "full_host: line $LINENO failed: $BASH_COMMAND" >&2' ERR
CEILING=/sys/fs/cgroup/system.slice/system-berth_tasks.slice
URL=http://127.0.0.1:8100/
# Without KVM, Docker would time out on more starts at once.
TASKS=2
# The test application needs this much beside what it is told to fill.
OWN_MIB=2

say() { printf '   %s\n' "$*"; }
available_mib() { awk '/^MemAvailable/ { print int($2 / 1024) }' /proc/meminfo; }
stalled_ms() { echo $(($(sed -n 's/^full.*total=//p' /proc/pressure/memory) / 1000)); }
cpu_us() { sed -n 's/^usage_usec //p' "$1/cpu.stat"; }
containers() { docker ps --quiet --filter label=berth.task | sort; }
offered_mib() {
    berth instance list --output json | python3 -c 'import json, sys
instance = json.load(sys.stdin)["containerInstances"][0]
print(*(it["integerValue"] for it in instance["registeredResources"] if it["name"] == "MEMORY"))'
}
# Without KVM, a waiting CLI would take all of the CPU.
await() {
    for _ in $(seq 120); do
        ! "$@" >waited 2>&1 || return 0
        sleep 5
    done
    cat waited >&2
    false
}
is_filled() { [ "$(sed -n 's/^anon //p' $CEILING/memory.stat)" -ge $(((each_mib - OWN_MIB) * TASKS << 20)) ]; }
has_no_tasks() { [ -z "$(containers)" ]; }

cd "$(mktemp -d)"
[ "$(free --mebi | awk '/^Mem/ { print $2 }')" -le 1024 ]
# No DNS server answers here, so each pull would wait for one.
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
# The agent would ask the stopped firewalld every 30 seconds.
chmod -x /usr/bin/firewall-cmd

offered=$(offered_mib)
each_mib=$((offered / TASKS))
say "the host offers $offered MiB, and has $(available_mib) available"
cat >compose.yaml <<EOF
name: full
services:
  app:
    image: berth-app:1
    environment: {MEMORY_HOG_MIB: $((each_mib - OWN_MIB))}
    mem_reservation: ${each_mib}m
    ports: ["8100:8080"]
    deploy: {replicas: $TASKS}
EOF
stalled_before=$(stalled_ms)
berth apply --quiet --output name --file compose.yaml
await is_filled
await berth service wait full-app --timeout 1s
await curl --silent --fail $URL
before=$(containers)
for _ in $(seq 60); do
    curl --silent --show-error --fail --max-time 30 --output /dev/null --write-out '%{time_total}\n' $URL
    sleep 1
done >seconds
berth status
slowest_ms=$(awk '{ print int($1 * 1000) }' seconds | sort -n | tail -n 1)
stalled=$(($(stalled_ms) - stalled_before))
say "$TASKS tasks use their $each_mib MiB, and $(available_mib) are left"
say "the slowest of 60 requests took $slowest_ms ms, and the host stalled on memory for $stalled ms"
[ "$slowest_ms" -lt 2000 ]
[ "$stalled" -lt 3000 ]

systemctl restart berth-agent
await curl --silent --fail http://127.0.0.1:7411/readyz
await berth status
[ "$(offered_mib)" = "$offered" ]
[ "$(containers)" = "$before" ]
say "a restart of the agent changed neither the offer nor the tasks"
berth compose --file compose.yaml down
await has_no_tasks

spin="for _ in $(seq --separator ' ' "$(nproc)"); do while :; do :; done & done; wait"
task=$(berth run --image berth-shell:1 --memory 32 --detach --output name -- sh -c "$spin")
await berth task wait "$task" --for running --timeout 1s
systemd-run --quiet --unit busy sh -c "$spin"
tasks_before=$(cpu_us $CEILING)
service_before=$(cpu_us /sys/fs/cgroup/system.slice/busy.service)
sleep 20
tasks_us=$(($(cpu_us $CEILING) - tasks_before))
service_us=$(($(cpu_us /sys/fs/cgroup/system.slice/busy.service) - service_before))
systemctl stop busy
berth task stop "$task"
await has_no_tasks
percent=$((100 * tasks_us / (tasks_us + service_us)))
say "beside a busy service, a task got $percent % of the CPU time"
[ "$percent" -ge 70 ]
