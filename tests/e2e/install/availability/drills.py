"""The setting of the failure drills: the shop on three hosts, an ingress program, a chat and a client.

Each host is in a zone of its own name, and has a web task. The database and the queue are on m1.
"""

import http.client
import http.server
import itertools
import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from machines import SHARED, berth, request, run, until

HOSTS = ["m1", "m2", "m3"]
SERVER = "10.0.0.100", 9000
URL = "http://{}:{}".format(*SERVER)
# The client has recovered once this many orders in a row have succeeded.
STREAK = 24
# The address of each host that the ingress program was last given.
published = {}
# The time and the text of each line in the chat.
chat = []
# The start time of each order, and whether it succeeded.
orders = []
acknowledged = set()


class Outside(http.server.BaseHTTPRequestHandler):
    """The chat, and the DNS provider that the ingress program calls."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/dns":
            now = {host["name"]: [*host["publicAddresses"], host["address"]][0] for host in body["hosts"]}
            published.update(now)
            for name in set(published) - set(now):
                del published[name]
        else:
            chat.extend((time.monotonic(), line) for line in body["text"].splitlines())
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def order(number):
    """Uses a new connection to a published host, and does not retry."""
    began, addresses = time.monotonic(), list(published.values())
    try:
        is_stored = request(f"{addresses[number % len(addresses)]}:8000", f"/orders/{number}", "PUT", {"Padding": "x" * 3000}, 4)[0] < 300
    except (OSError, http.client.HTTPException):
        is_stored = False
    orders.append((began, is_stored))
    acknowledged.update([number] * is_stored)


def order_until(ended):
    with ThreadPoolExecutor(16) as pool:
        for number in itertools.count(1):
            if ended.wait(0.5):
                return
            pool.submit(order, number)


def deploy():
    on_first = {"deploy": {"placement": {"constraints": ["node.labels.ecs.availability-zone == m1"]}}}
    services = {"web": {"deploy": {"replicas": 3}}, "db": on_first, "queue": on_first, "worker": on_first}
    (SHARED / "drill.json").write_text(json.dumps({"services": services}))
    run("client", "DB_PASSWORD=secret START_SECONDS=0 berth apply -f /mnt/deploy/examples/shop/compose.yaml -f /srv/drill.json --wait")


@contextmanager
def shop():
    """Sets everything up on an installed site, and keeps the client running."""
    threading.Thread(target=http.server.ThreadingHTTPServer(SERVER, Outside).serve_forever, daemon=True).start()
    program = f"#!/bin/sh\nexec curl --silent --fail --max-time 5 --data-binary @- {URL}/dns\n"
    for host in HOSTS:
        run(host, "mkdir -p /etc/berth/ingress; cd /etc/berth/ingress; cat >dns; chmod 755 . dns", text=program)
    deploy()
    berth("ingress set custom dns")
    berth(f"notify add --format slack {URL}/chat")
    ended = threading.Event()
    threading.Thread(target=order_until, args=[ended]).start()
    try:
        settle()
        yield
    except BaseException as error:
        raise AssertionError("\n".join([berth("status --output wide", status=None), str(published), *(line for _, line in chat)])) from error
    finally:
        ended.set()


def failures(since):
    """Returns how many seconds after `since` each failed order began."""
    return sorted(began - since for began, is_stored in list(orders) if began >= since and not is_stored)


def await_service():
    now = time.monotonic()
    until(lambda: sum(began > now + max(failures(now), default=0) for began, _ in list(orders)) >= STREAK)


def settle():
    until(lambda: set(HOSTS) <= set(published))
    until(lambda: berth("status"))
    await_service()


def heard(pattern, since):
    """Waits for a line in the chat, and returns how many seconds after `since` it came, and the line."""
    return until(lambda: next(((at - since, line) for at, line in list(chat) if at >= since and re.search(pattern, line)), False))


def assert_no_false_calm(since):
    """No condition is called resolved before the last failure of the client."""
    last = since + max(failures(since), default=0)
    resolved = [line for at, line in chat if since < at < last and "Resolved" in line]
    # The notice of an earlier new address ends half a minute after the next one, and says nothing about this fault.
    assert not [line for line in resolved if "(host-address-changed:" not in line], resolved


def commands(line):
    """Returns the machine and the text of each command in a message."""
    return [(machine or "client", command) for command, machine in re.findall(r"`([^`]+)`(?: on (m\d))?", line)]
