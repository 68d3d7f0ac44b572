"""Runs the examples that library_build.py has built. The controller that they watch, the leader, dies before their first task starts.

Python and Go get an expired token first. With BERTH_FROZEN_SECONDS=400, all three are also frozen until their real tokens have expired.
"""

import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import jwt

PROJECTS = {"by-python": ["venv/bin/python", "python/project.py"], "by-go": ["go/project/example"]}

os.chdir(os.environ["WORK"])


def berth(*words):
    return subprocess.run([os.environ["BERTH"], *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def start(project, verb, memory=64):
    Path(f"{project}.yaml").write_text(Path("manifest.yaml").read_text().replace("notes", project).replace("64", str(memory)))
    return subprocess.Popen([*PROJECTS[project], verb, f"{project}.yaml" if verb == "deploy" else project], stdout=subprocess.PIPE, text=True)


def history(program):
    """Waits for a release to succeed, and returns the numbers of the project's good releases."""
    output = program.communicate(timeout=120)[0]
    assert program.returncode == 0, (program.args, output)
    return re.findall(r"^(\d+) SUCCEEDED arn:", output, re.MULTILINE)


def memory_of(project):
    arn = json.loads(berth("service", "describe", project, "-o", "json"))["services"][0]["taskDefinition"]
    return json.loads(berth("task-definition", "describe", arn, "-o", "json"))["taskDefinition"]["containerDefinitions"][0]["memory"]


claims = {"iss": os.environ["AWS_ACCESS_KEY_ID"], "iat": 1000, "nbf": 1000, "exp": 1300, "jti": "old"}
expired = json.loads(berth("token", "-o", "json")) | {"token": jwt.encode(claims, os.environ["AWS_SECRET_ACCESS_KEY"], "HS256")}
Path("expired.json").write_text(json.dumps(expired))
# A program asks once for its settings, and once for its first token.
Path("berth").write_text('#!/bin/sh\necho >>"asked-$PPID"\n[ "$(wc -l <"asked-$PPID")" -gt 2 ] && exec "$BERTH" "$@"\ncat expired.json\n')
Path("berth").chmod(0o755)
os.environ["PATH"] = os.pathsep.join([os.getcwd(), os.environ["PATH"]])

hosts = berth("instance", "list", "-o", "name").split()
berth("instance", "drain", *hosts)
commands = [["venv/bin/python", "python/create_service.py", "from-python"], ["go/example", "from-go"], ["rust/example", "from"]]
programs = [subprocess.Popen([*words, "berth-app:1"], stdout=subprocess.PIPE, text=True) for words in commands]
releases = [start(project, "deploy") for project in PROJECTS]
try:
    for program in releases:
        assert "release 1: IN_PROGRESS" in program.stdout.readline(), program.args
    for program in programs:
        assert "0 of 1 running" in program.stdout.readline(), program.args
        program.send_signal(signal.SIGSTOP)
    assert [len(Path(f"asked-{program.pid}").read_text()) for program in programs[:2]] == [3, 3]
    time.sleep(int(os.environ.get("BERTH_FROZEN_SECONDS", "0")))
    os.kill(int(os.environ["LEADER"]), signal.SIGKILL)
    for program in programs:
        program.send_signal(signal.SIGCONT)
    deadline = time.monotonic() + 60
    while subprocess.run([os.environ["BERTH"], "instance", "activate", *hosts], check=False).returncode:
        assert time.monotonic() < deadline
    for program in programs:
        assert "2 of 2 running" in program.communicate(timeout=120)[0] and program.returncode == 0, program.args
    for project, program in zip(PROJECTS, releases, strict=True):
        assert history(program) == history(start(project, "deploy")) == ["1"]
        assert (history(start(project, "deploy", 96)), memory_of(project)) == (["2", "1"], 96)
        assert (history(start(project, "rollback")), memory_of(project)) == (["3", "2", "1"], 64)
finally:
    for program in programs + releases:
        program.kill()
