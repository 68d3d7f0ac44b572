"""All hosts of an installation behind ufw get new addresses, again and again. Each time, `berth install` heals it."""

import json
import pathlib
import time

from machines import FOLDER, berth, run, site, until
from projects import answers, deploy

HOSTS = sorted(folder.name for folder in pathlib.Path(FOLDER).glob("m[0-9]"))


def await_service(numbers):
    until(lambda: all(answers(f"10.0.0.{number}", "shop", 8100) for number in numbers))


def boot_with(numbers):
    site("off", *HOSTS)
    for host, number in zip(HOSTS, numbers, strict=True):
        site("renumber", host, str(number))
    site("on", *HOSTS)
    run("client", "rm -f .ssh/known_hosts")


def heal(name, numbers):
    began, addresses = time.monotonic(), [f"10.0.0.{number}" for number in numbers]
    berth("install " + " ".join(f"root@{address}" for address in addresses))
    await_service(numbers)
    print(f"hosts: {len(HOSTS)}, {name}: healed in {time.monotonic() - began:.0f} s", flush=True)
    until(lambda: berth("status"))
    endpoints = {f"{address}:7400" for address in (addresses if len(HOSTS) == 3 else addresses[:1])}
    assert {member["address"] for member in json.loads(berth("controller list --output json"))["controllers"]} == endpoints
    inventory = json.loads(run("client", "cat $(find . -name hosts.json)"))
    assert {entry["name"]: entry["address"] for entry in inventory["hosts"]} == dict(zip(HOSTS, addresses, strict=True))
    assert "10.0.0.11" not in berth("profile list --output json") + run(HOSTS[-1], "ufw status")


def lose_address(number):
    """The address that remains is not clearly the new one, because the default route had it before."""
    run("m1", f"ip address add 10.0.0.{number}/32 dev eth0; ip route replace default via 10.0.0.1 src 10.0.0.{number}")
    for server in ("agent", "controller"):
        until(lambda server=server: run("m1", f"grep 10.0.0.{number} /var/lib/berth-{server}/own-address.json"))
    site("renumber", "m1", str(number))


for host in HOSTS:
    run(host, "ufw allow 22/tcp; ufw allow 8100/tcp; ufw --force enable; systemctl enable ufw; sync")
berth(f"install {' '.join(HOSTS)} --zone {','.join(HOSTS)} --package /opt/berth --ssh-config ssh_config")
deploy("shop", 8100, "m1", 1)
await_service([11, 12, 13][: len(HOSTS)])

# The second time, hosts get addresses that others have had.
for name, numbers in [("new addresses", [21, 22, 23]), ("shifted addresses", [22, 23, 24])]:
    boot_with(numbers[: len(HOSTS)])
    heal(name, numbers[: len(HOSTS)])

if len(HOSTS) == 1:
    lose_address(31)
    heal("a lost address", [31])
    # This cure changes the flags of running servers, and the next address must still be followed without one.
    site("renumber", "m1", "32")
    await_service([32])
    heal("a followed address", [32])
    boot_with([33])
    await_service([33])
    until(lambda: "to 10.0.0.33" in berth("status --output wide --endpoints 10.0.0.33:7400"))
