"""One machine builds, stores and runs everything on a disk of 4 GiB that is half full: 200 builds of 8 MiB, beside an endless log."""

import json
import time

from machines import berth, run, until

SMALL_DISK = """
set -e; systemctl stop docker docker.socket
mkdir /small; mount -t tmpfs -o size=4G small /small; cp -a /var/lib/docker /small
for dir in docker private berth-agent; do install -d -m 700 /small/$dir /var/lib/$dir; mount --bind /small/$dir /var/lib/$dir; done
fallocate -l 2G /small/system
systemctl start docker
"""
# The first build fails as Docker's does when the agent deletes an image at the wrong moment.
DISTURBED_DOCKER = """#!/bin/sh
[ "$1" = build ] && mkdir /opt/disturbed || exec /usr/bin/docker "$@"
docker image rm "$(tar -c Dockerfile | docker import -)"; exit 1
"""
COMMON = {"init": True, "restart": "always"}
PROJECT = {
    "name": "site",
    "services": {
        "web": {**COMMON, "build": ".", "command": "sleep 100000"},
        "noisy": {**COMMON, "image": "berth-shell:1", "volumes": ["data:/data"], "command": "sh -c 'while :; do seq 10000; sleep 1; done'"},
    },
    "volumes": {"data": {}},
}


def on_host(line, **more):
    return run("m1", f"mkdir -p /opt/site && cd /opt/site && export BERTH_HOME=/var/admin/.config/berth && {line}", **more)


def items():
    return {item["name"]: item for report in json.loads(berth("disk -o json"))["reports"] for item in report["items"]}


def mib(name, field="bytes"):
    return int(items()[name].get(field, 0)) >> 20


def used():
    return int(run("m1", "df --output=pcent /small | tail -n 1").strip("% "))


def deploy(number):
    on_host("head -c 8M /dev/urandom >content && berth apply -f compose.yaml" + ("" if number % 20 else " --wait"))


run("m1", SMALL_DISK)
said = berth("install m1 --package /opt/berth --ssh-config ~/ssh_config")
assert all(text in said.split("Not set up yet:")[1] for text in ("backup enable", "notify add", "notify heartbeat")), said
run("client", "tar -c ~/.config/berth | ssh -F ~/ssh_config m1 sudo tar -C / -x --no-same-owner")
on_host("cat >compose.yaml", text=json.dumps(PROJECT))
on_host("cat >Dockerfile", text="FROM berth-shell:1\nCOPY content /\n")

on_host("mkdir /opt/bin && cat >/opt/bin/docker && chmod +x /opt/bin/docker", text=DISTURBED_DOCKER)
assert "Building again" in on_host("touch content && PATH=/opt/bin:$PATH berth apply -f compose.yaml 2>&1")

fullest, slowest = 0, 0.0
for number in range(201):
    began = time.monotonic()
    deploy(number)
    fullest, slowest = max(fullest, used()), max(slowest, time.monotonic() - began)
print(f"200 builds: the disk was at most {fullest} % full, and the slowest deployment took {slowest:.0f} s")
assert 15 < mib("container logs") < 40, items()
on_host("berth service rollback site-web --wait")

# A kept copy is listed, and outlives a prune.
run("m1", "seq 100000 >/var/lib/docker/volumes/site_data/_data/rows")
on_host("install -d -m 1777 /mnt/store && berth volume backup site_data /mnt/store/data && berth volume restore site_data /mnt/store/data")
print(berth("disk"))
berth("disk prune")
until(lambda: mib("images and objects") < 8 * 8 and mib("images and container files") < 4 * 8)
[kept] = [item for item in items().values() if item["removal"]]
assert kept["name"].startswith("volume default/replaced-") and "keptSince" in kept, kept
run("client", kept["removal"])

# A warning comes before pushes fail.
run("m1", f"fallocate -l {(76 - used()) * 41}M /small/filler")
until(lambda: "host-disk:m1/" in berth("status"))
deploy(0)
run("m1", "fallocate -l 500M /small/more")
until(lambda: "so pushes fail" in berth("status", status=1))
run("m1", "rm /small/filler /small/more")
until(lambda: "-disk:" not in berth("status"))
