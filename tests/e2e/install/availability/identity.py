"""The database's host loses power, gets new addresses, is copied and is rolled back, while a client orders."""

import json
import re
import time

from drills import HOSTS, acknowledged, assert_no_false_calm, await_service, chat, commands, failures, heard, published, settle, shop
from machines import SHARED, berth, run, shut_down, site, until

PSQL = "exec --force shop-db -- psql --username shop --tuples-only --command"


def stored():
    return set(map(int, until(lambda: berth(f"{PSQL} 'SELECT id FROM orders'")).split()))


def containers(host):
    return set(run(host, "docker ps --quiet").split())


def has_condition(kind):
    return f"({kind}:" in berth("status --output wide", status=None)


def await_controllers(first):
    def addresses():
        members = json.loads(berth("controller list --output json"))["controllers"]
        assert all(it.get("voter") and it.get("reachable") for it in members), members
        return sorted(it["address"] for it in members)

    until(lambda: addresses() == sorted(f"10.0.0.{number}:7400" for number in (first, 12, 13)))


def report(name, began, pattern=None):
    """Returns the line of the chat that matches the pattern."""
    delay, line = heard(pattern, began) if pattern else (0, "")
    await_service()
    failed = failures(began)
    told = f"; the chat heard after {delay:.0f} s: {line}" if line else ""
    print(f"{name}: {len(failed)} orders failed, the last after {max(failed, default=0):.0f} s{told}", flush=True)
    if pattern:
        assert_no_false_calm(began)
    return line


def power_cuts():
    for hosts in (["m1"], HOSTS):
        began = time.monotonic()
        for _ in range(2):
            site("off", *hosts)
            site("on", *hosts)
        settle()
        report(f"two power cuts of {' '.join(hosts)}", began)


def new_addresses():
    began, before = time.monotonic(), containers("m1")
    site("renumber", "m1", "21")
    until(lambda: published.get("m1") == "10.0.0.21")
    report("new address while running", began, "from 10.0.0.11 to 10.0.0.21")
    await_controllers(21)
    assert before == containers("m1")

    began = time.monotonic()
    site("off", "m1")
    site("renumber", "m1", "22")
    site("on", "m1")
    until(lambda: published.get("m1") == "10.0.0.22")
    line = report("new address after a reboot", began, "from 10.0.0.21 to 10.0.0.22")
    run(*commands(line)[0])
    await_controllers(22)
    inventory = json.loads(run("client", "cat $(find . -name hosts.json)"))
    assert [it["address"] for it in inventory["hosts"]] == ["10.0.0.22", "10.0.0.12", "10.0.0.13"]


def unclear_address():
    """The address that remains is not new: the default route had it before."""
    run("m1", "ip address add 10.0.0.23/32 dev eth0; ip route replace default via 10.0.0.1 src 10.0.0.23")
    for server in ("agent", "controller"):
        until(lambda server=server: run("m1", f"grep 10.0.0.23 /var/lib/berth-{server}/own-address.json"))
    began = time.monotonic()
    site("renumber", "m1", "23")
    _, line = heard("lost its address 10.0.0.22.*10.0.0.23", began)
    run(*next(it for it in commands(line) if "set-address" in it[1]))
    until(lambda: published.get("m1") == "10.0.0.23")
    report("unclear address and its cure", began, "lost its address")
    await_controllers(23)


def copy():
    site("copy", "m1", "m4")
    settle()
    began, before = time.monotonic(), containers("m1")
    site("on", "m4")
    line = report("copy", began, "10.0.0.14 is a copy of host m1")
    until(lambda: run("m4", "curl --silent 127.0.0.1:8000", status=7))
    await_controllers(11)
    assert (containers("m1"), containers("m4")) == (before, set())
    assert "is a copy" in berth("uninstall --yes m4", status=None)

    site("off", "m1")
    run("m4", "systemctl restart berth-agent berth-controller")
    until(lambda: "berth host take-over" in berth("status --output wide", status=None))
    site("on", "m1")
    settle()
    assert not containers("m4")

    # The cure names root, who may not log in on many rented machines.
    run("m4", "rm ~root/.ssh/authorized_keys")
    for _ in range(2):
        run(*commands(line)[0])
    assert "4 of 4 connected" in until(lambda: berth("status")) and not has_condition("host-copied")
    assert [it["hostName"] for it in json.loads(berth("volume list --output json"))["volumes"]] == ["m1"]
    run("m4", "docker volume inspect shop_data")
    await_controllers(11)


def await_rollback(name, began, number):
    """Returns the commands of the cure."""
    line = report(name, began, "Failed: .*shop_data was rolled back.*older than its backup")
    assert "paused" in berth("backup run shop_data", status=None)
    await_controllers(number)
    return commands(line)


def rollback():
    site("copy", "m1", "m5")
    await_service()
    saved = stored()
    berth("backup run")
    await_service()
    site("off", "m1")
    site("copy", "m5", "m1")
    began = time.monotonic()
    site("on", "m1")
    restore, _ = await_rollback("rollback", began, 11)
    assert not saved <= stored()
    run(*restore)
    assert saved <= stored() and not has_condition("volume-rolled-back")
    berth("volume list --output name | grep -vx shop_data | xargs berth volume delete")
    heard("Resolved.*volume-rolled-back", began)


def take_over():
    site("copy", "m1", "m5")
    berth("backup run")
    began = time.monotonic()
    site("on", "m5")
    run("m5", "hostname m1")
    heard("10.0.0.15 is a copy", began)
    await_controllers(11)
    site("off", "m1")
    began = time.monotonic()
    run("m5", "berth host take-over")
    _, accept = await_rollback("take-over by a snapshot", began, 15)
    run(*accept)
    berth("backup run shop_data")
    assert not has_condition("volume-rolled-back")


def resize():
    """Follows "Resize or move a machine", and then starts the original by mistake."""
    began = time.monotonic()
    shut_down("m1")
    site("copy", "m1", "m4")
    site("on", "m4")
    run("m4", "hostname m1")
    line = report("resize", began, "from 10.0.0.11 to 10.0.0.14")
    run(*commands(line)[0])
    await_controllers(14)
    assert set(acknowledged) <= stored() and not has_condition("volume-rolled-back")

    began = time.monotonic()
    site("on", "m1")
    heard("10.0.0.11 is a copy", began)
    until(lambda: run("m1", "test -e /var/lib/berth-controller/copy"))
    site("off", "m1")
    await_controllers(14)
    assert set(acknowledged) <= stored()
    assert not any(loss["forecast"].get("losesQuorum") for loss in json.loads(berth("what-if --output json"))["losses"])


def same_machine():
    power_cuts()
    new_addresses()
    unclear_address()
    assert not [line for _, line in chat if re.search("host-copied|rolled-back", line)]
    assert set(acknowledged) <= stored()


def snapshots():
    run("client", (SHARED / "store.sh").read_text())
    until(lambda: run("client", "curl -sSf -T /bin/sh http://10.0.0.100:8888/buckets/backups/ready"))
    until(lambda: berth("backup enable http://10.0.0.100:8333/backups/berth --store-credentials key.json"))
    berth("backup run")
    copy()
    assert set(acknowledged) <= stored() and not has_condition("volume-rolled-back")
    rollback()
    take_over()


if __name__ == "__main__":
    with shop():
        globals()[(SHARED / "steps").read_text()]()
