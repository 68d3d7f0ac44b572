#!/usr/bin/env python3
"""An exec driver for Berth: simulated.py VERB < request.json > reply.json. See docs/operate/capacity.md.

Each machine is a process on this computer that joins the cluster and simulates containers. It needs `berth` and
`berth-agent` in PATH, and a directory in $MACHINES. To write a driver for a cloud, replace the class Cloud.
"""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

SHAPES: list[Json] = [
    {"name": "small", "cpu": 1, "memMiB": 1024, "price": 1},
    {"name": "medium", "cpu": 2, "memMiB": 4096, "price": 3},
    {"name": "large", "cpu": 4, "memMiB": 16384, "price": 8},
]
PAGE_SIZE = 50

# A real machine runs the request's userData or joinScript instead.
BOOT = """
echo $$ >pid
echo "booting $0"
[ $# != 0 ] || exec tail -f "$PWD/pid"
until berth join --no-proxy --start none --config-dir "$PWD" "$@"; do sleep 1; done
exec berth-agent --runtime sim --identity "$PWD/agent.json" --data-dir "$PWD/data" --ops-listen 127.0.0.1:0 \
    $(sed -n 's/^BERTH_FLAGS=//p' agent.env)
"""


class Failure(Exception):
    """An error with one of the contract's codes."""

    def __init__(self, code: str, message: str) -> None:
        self.reply = {"error": {"code": code, "message": message}}


class Cloud:
    """What a provider's API does. A machine's id is its token, so the unique name makes `create` idempotent."""

    def __init__(self, root: Path) -> None:
        self.root = root
        root.mkdir(mode=0o700, parents=True, exist_ok=True)

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Calls can overlap, also with the same token."""
        with open(self.root / ".lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def names(self) -> list[str]:
        return sorted(file.parent.name for file in self.root.glob("*/machine.json"))

    def find(self, name: str) -> Json | None:
        if name not in self.names():
            return None
        directory = self.root / name
        has_booted = (directory / "pid").exists()
        state = "starting" if not has_booted else "running" if self.is_on(name) else "stopped"
        return json.loads((directory / "machine.json").read_text()) | {"state": state}

    def add(self, name: str, tags: Json) -> None:
        directory = self.root / name
        directory.mkdir(exist_ok=True)
        (directory / "new.json").write_text(json.dumps({"id": name, "token": name, "tags": tags}))
        (directory / "new.json").rename(directory / "machine.json")

    def is_on(self, name: str) -> bool:
        """A machine's processes hold a lock on its file `power`."""
        with open(self.root / name / "power", "w") as power:
            try:
                fcntl.flock(power, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
            return False

    def power_on(self, name: str, join_arguments: list[str], join_token: str) -> None:
        directory = self.root / name
        with open(directory / "power", "w") as power, open(directory / "log", "a") as log:
            fcntl.flock(power, fcntl.LOCK_EX)
            # Berth kills the driver's process group on a timeout, so the machine needs a session of its own.
            subprocess.Popen(
                ["sh", "-c", BOOT, str(directory), *join_arguments],
                cwd=directory,
                env=os.environ | {"BERTH_JOIN_TOKEN": join_token, "BERTH_HOME": str(directory)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[power.fileno()],
                start_new_session=True,
            )

    def power_off(self, name: str) -> None:
        while self.is_on(name):
            # A machine that has just started has not written its id yet.
            with contextlib.suppress(FileNotFoundError, ValueError, ProcessLookupError):
                os.killpg(int((self.root / name / "pid").read_text()), signal.SIGKILL)
            time.sleep(0.01)

    def remove(self, name: str) -> None:
        if (self.root / name).is_dir():
            self.power_off(name)
            shutil.rmtree(self.root / name)

    def log(self, name: str) -> str:
        file = self.root / name / "log"
        return file.read_text(errors="replace")[-65536:] if file.exists() else ""


def describe(cloud: Cloud, request: Json) -> Json:
    shapes = [shape | {"arch": os.uname().machine.replace("aarch64", "arm64")} for shape in SHAPES]
    return {"name": "simulated", "version": "1", "shapes": shapes, "images": ["one", "two"], "features": ["console"]}


def create(cloud: Cloud, request: Json) -> Json:
    token, join = request["token"], request["join"]
    shape = next((shape for shape in SHAPES if shape["name"] == request["shape"]), None)
    if shape is None:
        raise Failure("invalid", f"there is no shape {request['shape']}")
    if cloud.find(token) is None:
        cloud.add(token, request["tags"])
    # This also completes a machine whose first `create` was interrupted.
    if get(cloud, {"id": token})["state"] == "starting" and not cloud.is_on(token):
        size = ["--", f"--cpu-units={shape['cpu'] * 1024}", f"--memory-mib={shape['memMiB']}"]
        cloud.power_on(token, request["joinArguments"] + size if join["controllers"] else [], join["token"])
    return get(cloud, {"id": token})


def list_machines(cloud: Cloud, request: Json) -> Json:
    names = [name for name in cloud.names() if name > request.get("nextToken", "")]
    page = [get(cloud, {"id": name}) for name in names[:PAGE_SIZE]]
    machines = [machine for machine in page if machine["tags"].get("berth:cluster") == request["cluster"]]
    return {"machines": machines, "nextToken": page[-1]["id"] if len(names) > PAGE_SIZE else None}


def get(cloud: Cloud, request: Json) -> Json:
    return cloud.find(request["id"]) or {"id": request["id"], "state": "gone"}


def delete(cloud: Cloud, request: Json) -> Json:
    cloud.remove(request["token"])
    return {"state": "gone"}


def console(cloud: Cloud, request: Json) -> Json:
    return {"text": cloud.log(request["token"])}


VERBS = {"describe": describe, "create": create, "list": list_machines, "get": get, "delete": delete, "console": console}


def main() -> None:
    try:
        if len(sys.argv) != 2 or sys.argv[1] not in VERBS:
            raise Failure("invalid", f"usage: simulated.py {'|'.join(VERBS)} < request.json")
        if "MACHINES" not in os.environ:
            raise Failure("invalid", "set MACHINES to a directory for the machines")
        cloud, request = Cloud(Path(os.environ["MACHINES"]).resolve()), json.load(sys.stdin)
        with cloud.locked():
            print(json.dumps(VERBS[sys.argv[1]](cloud, request)))
    except Failure as failure:
        print(json.dumps(failure.reply))
        sys.exit(1)


if __name__ == "__main__":
    main()
