"""Runs the examples that library_build.py has built. The controller that they watch, the leader, dies before their first task starts.

Python and Go get an expired token first. With BERTH_FROZEN_SECONDS=400, all three are also frozen until their real tokens have expired.
"""

import json
import os
import signal
import subprocess
import time
from pathlib import Path

import jwt

os.chdir(os.environ["WORK"])


def berth(*words):
    return subprocess.run([os.environ["BERTH"], *words], check=True, stdout=subprocess.PIPE, text=True).stdout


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
try:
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
finally:
    for program in programs:
        program.kill()
