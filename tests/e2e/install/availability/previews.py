"""Cuts the power of production's host, while previews fill the other two."""

import json
import time

from full_fleet import HOSTS, document, memory_mib, tasks
from machines import apply, berth, request, site, until

PRODUCTION = "production-web"
PREVIEWS = [f"preview-{number}" for number in range(5)]


def fill():
    """Each host has room for two of the six tasks."""
    size_mib = min(memory_mib(host)[1] for host in HOSTS) // 2
    port = {"target": 8000, "published": "8000", "app_protocol": "http"}
    web = {"image": "berth-shop:1", "environment": {"START_SECONDS": "0"}, "mem_reservation": f"{size_mib}m", "ports": [port]}
    apply("production", services={"web": web})
    for name in PREVIEWS:
        berth(f"up {name} --image berth-shop:1 --port 8000 --set START_SECONDS=0 --memory {size_mib} --max 1 --expires 1d")
    assert all(memory_mib(host)[1] < size_mib for host in HOSTS)


def running(hosts):
    """Returns the task of each service that runs on these hosts."""
    found = [task for host in hosts for task in tasks(f"--instance {host}") if task["lastStatus"] == "RUNNING"]
    return {task["group"].removeprefix("service:"): task["taskArn"] for task in found}


def serves(hosts):
    return all(request(HOSTS[host], timeout=1)[0] == 200 for host in hosts)


def predict(host):
    """Returns the services that would stay down without the host."""
    print(berth(f"what-if {host}", status=None))
    forecast = json.loads(berth(f"what-if {host} --output json || true"))
    (stop,) = (step for step in forecast["steps"] if step["action"].endswith("STOP"))
    assert stop["neededBy"] == PRODUCTION, stop
    down = {shortfall["service"] for shortfall in forecast["shortfalls"]}
    assert len(down) == 2 and down < set(PREVIEWS), forecast
    return down


def power_cut():
    (lost,) = (host for host in HOSTS if PRODUCTION in running([host]))
    others = [host for host in HOSTS if host != lost]
    down, before = predict(lost), running(others)
    began = time.monotonic()
    site("off", lost)
    until(lambda: serves(others))
    print(f"production serves {time.monotonic() - began:.0f} s after the power cut")
    after = running(others)
    assert set(PREVIEWS) - set(after) == down, (after, down)
    (stopped,) = set(before.values()) - set(after.values())
    reason = document(f"task describe {stopped}")["tasks"][0]["stoppedReason"]
    assert PRODUCTION in reason, reason

    began = time.monotonic()
    site("on", lost)
    until(lambda: set(running(HOSTS)) == {PRODUCTION, *PREVIEWS})
    berth(f"service wait {' '.join(PREVIEWS)} --timeout 5m")
    print(f"all previews are back {time.monotonic() - began:.0f} s after the power returned")
    assert running(others) == after, "the host's return replaced tasks on the others"
    until(lambda: serves(HOSTS))


if __name__ == "__main__":
    fill()
    until(lambda: serves(HOSTS))
    power_cut()
