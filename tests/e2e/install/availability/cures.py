"""Provokes conditions on three hosts, and runs the commands that `berth status` prints on the machines that it names."""

import re

from machines import apply, berth, boot_id, run, site, until


def find(kind):
    status = berth("status --output wide", status=None)
    assert "controllers" in status and "hosts" in status, status
    return re.search(rf"^.*\({kind}[:,].*", status, re.M)


def commands(kind):
    """Waits for a condition, and returns the commands of its cure, each after its machine."""
    line = until(lambda: "Cure:" in (found := find(kind) or [""])[0] and found[0])
    print(line.strip(), flush=True)
    return [(machine or "client", command) for command, machine in re.findall(r"`([^`]*)`(?: on (\w+))?", line)]


def cure(kind, machine, command):
    run(machine, command)
    until(lambda: not find(kind))


def stopped_servers():
    run("m2", "systemctl stop berth-controller")
    [restart] = commands("controller-down")
    cure("controller-down", *restart)

    run("m2", "systemctl stop berth-agent")
    restart, _ = commands("host-lost")
    cure("host-lost", *restart)


def crowded_host():
    berth("instance drain m2 m3 --cluster default --wait")
    berth("instance activate m2 --cluster default")
    [rebalance] = commands("replicas-share-host")
    cure("replicas-share-host", *rebalance)
    [activate] = commands("host-draining")
    cure("host-draining", *activate)


def required_reboot():
    before = boot_id("m3")
    run("m3", "touch /run/reboot-required")
    [reboot] = commands("reboot")
    cure("reboot", *reboot)
    assert boot_id("m3") != before


assert "m2" in run("m2", "berth doctor --output wide")
apply("shop", services={"web": {"image": "berth-shell:1", "command": ["sleep", "9999"], "init": True, "deploy": {"replicas": 2}}})
# From here on, a command without --cluster would go astray.
berth("cluster create other && berth profile set default --default-cluster other")
# A cure must not turn off what noticed the fault.
for _ in range(2):
    stopped_servers()
    crowded_host()
    required_reboot()

site("off", "m3")
_, (machine, remove) = commands("host-lost")
until(lambda: cure("host-lost", machine, f"{remove} --yes"))
until(lambda: berth("status"))
