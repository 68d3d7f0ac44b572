"""Breaks one part of a host at a time, under a client. `steps` names the functions to run."""

import json
import pathlib
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

from drills import HOSTS, acknowledged, assert_no_false_calm, await_service, chat, commands, failures, heard, orders, published, settle, shop
from full_fleet import document
from machines import FOLDER, SHARED, berth, request, run, site, until


def shell(line):
    """Runs a line as the provider: outside the machines."""
    return subprocess.run(["nsenter", "--net=/proc/1/ns/net", "bash", "-ec", line], stdout=subprocess.PIPE, text=True, check=True).stdout


def report(line):
    print(line)
    with (SHARED / "progress").open("a") as progress:
        print(line, file=progress)


@contextmanager
def dropping(*matches):
    rules = "".join(f"{match} drop; " for match in matches)
    shell(f"nft 'table bridge fault {{ chain cut {{ type filter hook forward priority 0; {rules}}}; }}'")
    yield
    shell("nft delete table bridge fault")


@contextmanager
def hung_disk(host):
    shell(f"fsfreeze --freeze {FOLDER}/{host}/disk")
    try:
        yield
    finally:
        shell(f"fsfreeze --unfreeze {FOLDER}/{host}/disk")


@contextmanager
def read_only_disk(host):
    """The kernel finds an error in the file system. The repair is the one that Berth advises."""
    device = pathlib.Path(shell(f"findmnt --noheadings --output source {FOLDER}/{host}/disk").strip()).name
    shell(f"mount -o remount,errors=remount-ro {FOLDER}/{host}/disk; echo drill >/sys/fs/ext4/{device}/trigger_fs_error")
    yield
    site("off", host)
    shell(f"e2fsck -fy {FOLDER}/{host}/disk.ext4 2>&1 || [ $? = 1 ]")
    site("on", host)


def readiness(host):
    return request(f"10.0.0.1{host[1:]}:8000", "/.well-known/berth/ready")[0]


def tasks():
    return set(berth("task list --output name").split())


def drill(name, fault, host, cause, can_serve=True):
    """`host` must be given up, and the chat must name it with `cause`."""
    with fault:
        began = time.monotonic()
        until(lambda: set(published) == set(HOSTS) - {host})
        withdrawn = time.monotonic() - began
        until(lambda: all(readiness(other) == (503 if other == host else 200) for other in HOSTS))
        seconds, line = heard(f"Failed: host {host} .*{cause}", began)
        assert "FAILED" in berth("status", status=1).upper()
        if can_serve:
            await_service()
        else:
            assert "shop-db" in line and failures(time.monotonic() - 15), line
        if "disk" not in name:
            ((machine, command),) = commands(line)
            assert cause.split(".*")[-1] in run(machine, command, status=None)
        assert set(published) == set(HOSTS) - {host}
        clients = f"{len(failures(began))} orders failed, the last after {max(failures(began), default=0):.0f} s" if can_serve else "orders fail"
        report(f"{name}: withdrawn after {withdrawn:.0f} s, {clients}, in the chat after {seconds:.0f} s\n  {line}")
    settle()
    heard(f"Resolved.*host-impaired:{host}", began)
    assert_no_false_calm(began)


def network():
    overlay = "udp dport 4789"
    drill("broken path", dropping(f"iifname to-m1 oifname to-m2 {overlay}", f"iifname to-m2 oifname to-m1 {overlay}"), "m2", "m2 and m1.*4789")
    drill("lost task network", dropping(f"oifname to-m3 {overlay}"), "m3", "m3 and m1, m2.*4789")
    drill("MTU black hole", dropping(f"oifname to-m2 {overlay} ip length > 1300"), "m2", "--network-mtu")
    drill("cut public port", dropping("oifname public-m1 tcp dport 8000"), "m1", "public port 203.0.113.11:8000")


def disks():
    drill("hung disk of the database", hung_disk("m1"), "m1", "disk of .* hangs", can_serve=False)
    drill("read-only disk of the database", read_only_disk("m1"), "m1", "disk of .* is read-only", can_serve=False)
    expected = set(acknowledged)
    stored = berth("exec --force shop-db -- psql --username shop --tuples-only --command 'SELECT id FROM orders'")
    assert expected <= set(map(int, stored.split()))


def leader_without_database():
    (address,) = [it["address"] for it in document("controller list")["controllers"] if it.get("leader")] or [""]
    if address.startswith("10.0.0.11:"):
        run("m1", "systemctl restart berth-controller")
    return {"10.0.0.12:7400": "m2", "10.0.0.13:7400": "m3"}.get(address, False)


def hosts_of(service):
    return [host for host in HOSTS if run(host, f"docker ps --quiet --filter name={service}")]


def other_disks():
    leader = until(leader_without_database)
    drill("hung disk of the leader", hung_disk(leader), leader, "disk of .* hangs")
    container = {"name": "single", "image": "berth-shop:1", "command": ["sleep", "infinity"], "memory": 32, "stopTimeout": 2}
    berth("task-definition register -f -", text=json.dumps({"family": "single", "containerDefinitions": [container]}))
    berth("service create single -t single --at-most-one --placement-constraint 'memberOf=attribute:ecs.availability-zone != m1' --wait")
    (host,) = hosts_of("single")
    with read_only_disk(host):
        began = time.monotonic()
        until(lambda: set(hosts_of("single")) - {host} != set())
        assert not run(host, "pgrep --exact --full 'sleep infinity'", status=None), "it runs twice"
        report(f"an atMostOne task has left a read-only disk after {time.monotonic() - began:.0f} s")
        heard(f"host {host} .*read-only", began)
    settle()


def no_false_alarm():
    began, before, ordered = time.monotonic(), tasks(), len(orders)
    with dropping("meta protocol ip numgen random mod 100 < 2"), ExitStack() as load:
        for _ in range(int(shell("nproc")) * 2):
            load.callback(subprocess.Popen([sys.executable, "-c", "while True: pass"], start_new_session=True).kill)
        while time.monotonic() < began + 20 * 60:
            assert set(published) == set(HOSTS)
            time.sleep(0.1)
    assert tasks() == before
    assert not [line for at, line in chat if at > began and "Failed" in line]
    report(f"saturated cores and 2 % loss: no host withdrawn, no task moved, {len(failures(began))} of {len(orders) - ordered} orders failed")


if __name__ == "__main__":
    steps = (SHARED / "steps").read_text().split()
    site("public", "client", *HOSTS)
    berth("install m1 m2 m3 --zone m1,m2,m3 --private-network 10.0.0.0/24 --package /opt/berth --ssh-config ssh_config")
    with shop():
        for step in steps:
            globals()[step]()
