"""`single_writer.py ROUND ADDRESS PROGRAM...`: updates a site on SQLite that starts in 5 s, under clients that read and write.

Round 0 deploys the first version. It prints the figures as a JSON object. Each request has its own connection and thread, so one
that waits does not delay the next.
"""

import http.client
import itertools
import json
import os
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from pathlib import Path

ROUND, ADDRESS, *PROGRAM = sys.argv[1:]
FOLDER = Path("/var/tmp/single-writer")
INTERVAL_SECONDS = 0.05
TIMEOUT_SECONDS = 120
RESPONSES_OF_NEW_VERSION = 200
# It does not handle SIGTERM, so it drops whatever requests it has when it is stopped.
SITE = """
import http.server, os, sqlite3, time
time.sleep(5)
database = sqlite3.connect("/data/site.db", isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS notes (name TEXT)")

class Handler(http.server.BaseHTTPRequestHandler):
    def reply(self, words):
        body = " ".join([os.environ["VERSION"], *words]).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.reply(name for (name,) in database.execute("SELECT name FROM notes WHERE name LIKE ?", [self.path + "%"]))

    def do_POST(self):
        database.execute("INSERT INTO notes VALUES (?)", [self.path])
        self.reply([])

class Server(http.server.HTTPServer):
    request_queue_size = 128

Server(("", 8000), Handler).serve_forever()
"""
SERVICE = {
    "image": "berth-shop:1",
    "pull_policy": "never",
    "user": "root",
    "init": True,
    "restart": "always",
    "command": ["python3", "-c", SITE],
    "environment": {"VERSION": ROUND},
    "ports": ["8000:8000"],
    "volumes": ["data:/data"],
}

# The time and the version of each response.
responses: list[tuple[float, str]] = []
acknowledged: list[str] = []
failed: list[str] = []


def request(method: str, path: str) -> list[str]:
    message = urllib.request.Request(f"http://{ADDRESS}:8000{path}", method=method)
    with urllib.request.urlopen(message, timeout=TIMEOUT_SECONDS) as response:
        return list(response.read().decode().split())


def visit(number: int) -> None:
    method, path = ("POST", f"/{ROUND}/{number}") if number % 2 else ("GET", f"/{ROUND}/")
    try:
        version = request(method, path)[0]
    except (OSError, http.client.HTTPException, IndexError):
        failed.append(path)
        return
    responses.append((time.monotonic(), version))
    if method == "POST":
        acknowledged.append(path)


def update_under_clients() -> None:
    visits = []
    up = None
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while sum(version == ROUND for _, version in responses) < RESPONSES_OF_NEW_VERSION:
        if time.monotonic() > deadline:
            sys.exit(f"version {ROUND} is not served")
        visits.append(threading.Thread(target=visit, args=[len(visits)]))
        visits[-1].start()
        if up is None and (responses or ROUND == "0"):
            up = subprocess.Popen([*PROGRAM, "up", "--detach"], stdout=sys.stderr)
        time.sleep(INTERVAL_SECONDS)
    for thread in visits:
        thread.join()
    if up is None or up.wait():
        sys.exit("the update has failed")


def figures() -> dict[str, float]:
    rows = Counter(request("GET", f"/{ROUND}/")[1:])
    times = sorted(at for at, _ in responses)
    return {
        "longest pause, s": max(later - earlier for earlier, later in itertools.pairwise(times)),
        "failed requests": len(failed),
        "lost or doubled rows": sum(name not in rows for name in acknowledged) + sum(count > 1 for count in rows.values()),
    }


FOLDER.mkdir(exist_ok=True)
os.chdir(FOLDER)
Path("compose.yaml").write_text(json.dumps({"services": {"web": SERVICE}, "volumes": {"data": {}}}))
update_under_clients()
print(json.dumps({} if ROUND == "0" else figures()))
