"""Stored escape sequences and line breaks stay text in the CLI's output, and keep their values for scripts."""

import json
import os
import pty
import subprocess

from berth import client, definition, until
from stack import create, ecs, group, ssm, template

TEXT = "done\x1b[2J\x1b[8m\x9b2J\x07\u202e\r\nFORGED"


def berth(*arguments: str) -> str:
    return subprocess.run([os.environ["BERTH"], *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout.decode()


ecs.register_task_definition(**definition("job", container={"command": [TEXT], "environment": [{"name": "A", "value": TEXT}]}))
ecs.create_service(serviceName="web", taskDefinition="job", desiredCount=0)
task = ecs.run_task(taskDefinition="job")["tasks"][0]["taskArn"]
ecs.stop_task(task=task, reason=TEXT)
until("the task stops", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "STOPPED")
client("secretsmanager").create_secret(Name="s", SecretString=TEXT, Description=TEXT)
ssm.put_parameter(Name="p", Type="String", Value=TEXT, Description=TEXT)
create("shop", template({"Logs": group()}, Description=TEXT, Outputs={"Text": {"Value": TEXT}}))

commands = ["events", f"task describe {task}", "secret list", "parameter list", "stack describe shop", "config show web"]
for command in [*(it.split() for it in commands), ["stack", "describe", TEXT]]:
    for flags in ("-o wide", "-o wide --color always", "-o json", "-o yaml", "-o name"):
        printed = berth(*command, *flags.split())
        assert "FORGED" in printed or flags == "-o name", (command, flags, printed)
        assert not any(it in printed for it in ("\x1b[2J", "\x1b[8m", "\x9b", "\x07", "\r", "\nFORGED")), (command, flags, printed)
        assert "\u202e" not in printed or flags == "-o yaml", (command, flags, printed)

assert "\x1b[1m" in berth("events", "--color", "always") and "\x1b[" in berth("service", "list", "--color", "always")
assert json.loads(berth("secret", "list", "-o", "json"))["SecretList"][0]["Description"] == TEXT
assert berth("secret", "get", "s") == berth("parameter", "get", "p", "-o", "name") == TEXT + "\n"

screen, terminal = pty.openpty()
subprocess.run([os.environ["BERTH"], "secret", "get", "s"], stdout=terminal, check=True)
assert os.read(screen, 4096).decode().startswith("done\ufffd[2J")
