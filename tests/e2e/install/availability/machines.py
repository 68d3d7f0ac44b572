"""Operates the machines of a site from the client's network."""

import http.client
import json
import os
import pathlib
import subprocess
import time
from contextlib import closing

SCRIPT, FOLDER, _ = os.environ["SITE_RUN"].split()
SHARED = pathlib.Path(FOLDER, "shared")


def site(verb, *arguments, text="", status=0):
    """`status` is the expected exit status, or None for any."""
    line = ["nsenter", "--net=/proc/1/ns/net", SCRIPT, FOLDER, f"inside-{verb}", *arguments]
    done = subprocess.run(line, input=text, capture_output=True, text=True, check=False)
    assert status in (None, done.returncode), f"{arguments}: {done.returncode} {done.stdout}{done.stderr}"
    return (done.stdout + (done.stderr if done.returncode else "")).strip()


def run(machine, line, **more):
    return site("run", machine, line, **more)


def berth(line, **more):
    return run("client", f"berth {line}", **more)


def apply(name, **project):
    run("client", f"cat >{name}.json", text=json.dumps({"name": name, **project}).replace("$", "$$"))
    berth(f"apply --wait -f {name}.json")


def until(check):
    """Calls `check` until it raises nothing, and returns anything but False."""
    deadline = time.monotonic() + 300
    while True:
        try:
            result = check()
            assert result is not False
            return result
        except (AssertionError, OSError, http.client.HTTPException):
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


def request(address, path="/", method="GET", headers=None, timeout=10):
    """Sends one request on a new connection, and returns the status and the body."""
    with closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def boot_id(host):
    return run(host, "cat /proc/sys/kernel/random/boot_id")


def shut_down(host):
    """Returns the seconds that `poweroff` takes."""
    began = time.monotonic()
    run(host, "poweroff", status=None)
    until(lambda: not pathlib.Path(FOLDER, host, "pid").exists())
    return time.monotonic() - began
