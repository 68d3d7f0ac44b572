"""The example exec driver, with a log of its calls and faults that tests control: test_driver.py DIRECTORY VERB.

In DIRECTORY, `fault-VERB` names the verb's fault and `quota` limits the machines. See machines.rs.
"""

import json
import os
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3] / "deploy/examples/driver"))
import simulated  # noqa: E402

directory, verb = Path(sys.argv[1]), sys.argv[2]
request = json.load(sys.stdin)
token = request.get("token") or request.get("id") or ""


def append(name, line):
    # One write, so that lines of concurrent calls do not mix.
    with open(directory / name, "ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


def read(name):
    try:
        return (directory / name).read_text()
    except FileNotFoundError:
        return ""


class Cloud(simulated.Cloud):
    def add(self, name, tags):
        if verb == "create" and read("quota") and len(self.names()) >= int(read("quota")):
            raise simulated.Failure("quota", f"the quota is {read('quota')} machines")
        super().add(name, tags)
        append("created", name)

    def find(self, name):
        machine, deadline = super().find(name), read(f"notice-{name}")
        return machine | {"notice": {"kind": "interruption", "deadline": int(deadline)}} if machine and deadline else machine


def pause(at):
    if fault == at:
        (directory / f"paused-{verb}-{os.getpid()}").write_text(token + "\n")
        while read(f"fault-{verb}") == at:
            time.sleep(0.02)
        (directory / f"paused-{verb}-{os.getpid()}").unlink()


def fail(at):
    if fault.startswith(at + " "):
        raise simulated.Failure(fault.split()[1], f"the test wants the error {fault.split()[1]}")


def call():
    pause("pause-before")
    fail("error")
    if fault == "never-join":
        request["join"]["controllers"] = []
    with cloud.locked():
        reply = {"machines": []} if fault == "empty" else simulated.VERBS[verb](cloud, request)
    if verb == "describe":
        reply["features"].append("notices")
    pause("pause-after")
    fail("error-after")
    return reply


cloud, fault = Cloud(directory / "machines"), read(f"fault-{verb}")
if verb == "power-off":
    # Until it has booted, the next `create` would start it again.
    while cloud.is_on(token) and not read(f"machines/{token}/pid"):
        time.sleep(0.01)
actions = {
    "power-off": lambda: cloud.power_off(token),
    "vanish": lambda: cloud.remove(token),
    "add-orphan": lambda: (cloud.add(token, request["tags"]), cloud.power_on(token, [], "")),
}
if verb in actions:
    with cloud.locked():
        actions[verb]()
    sys.exit()

append("calls", json.dumps({"verb": verb, "token": token, "request": request, "unixMs": time.time_ns() // 1_000_000}))
if fault in ("noise", "garbage"):
    sys.stdout.buffer.write(b"Connecting...\n\xff\x1b[2J\n" + b'{"progress": 1}\n' * (fault == "noise") + b"." * 100_000 + b"\n")
    print("a warning", file=sys.stderr)
if fault != "garbage":
    try:
        print(json.dumps(call()), "Done." * (fault == "noise"), sep="\n")
    except simulated.Failure as failure:
        print(json.dumps(failure.reply))
        sys.exit(1)
