"""`probe.py HOST TAG`: queries PostgreSQL until the image with this tag has served for a while.

It prints a line at the first response, and at the end the longest time between two responses, in seconds. Each query has its own
connection and thread, so one that hangs does not delay the next.
"""

import itertools
import re
import socket
import struct
import sys
import threading
import time
from contextlib import suppress

HOST, TAG = sys.argv[1:]
INTERVAL_SECONDS = 0.05
TIMEOUT_SECONDS = 300
RESPONSES_OF_NEW_IMAGE = 100
responses = []


def message(kind, body):
    return kind + struct.pack("!I", len(body) + 4) + body


def query():
    startup = message(b"", b"\0\3\0\0user\0postgres\0\0")
    with suppress(OSError), socket.create_connection((HOST, 5432), timeout=2) as connection, connection.makefile("rb") as reply:
        connection.sendall(startup + message(b"Q", b"SELECT '<' || pg_read_file('/tag') || '>'\0") + message(b"X", b""))
        if found := re.search(rb"<(\d+)>", reply.read()):
            responses.append((time.monotonic(), found[1].decode()))


def query_until(is_done):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done():
        assert time.monotonic() < deadline, f"{HOST} does not serve the tag {TAG}"
        threading.Thread(target=query, daemon=True).start()
        time.sleep(INTERVAL_SECONDS)


query_until(lambda: responses)
print("connected", flush=True)
query_until(lambda: sum(tag == TAG for _, tag in responses) >= RESPONSES_OF_NEW_IMAGE)
print(max(later - earlier for earlier, later in itertools.pairwise(sorted(at for at, _ in responses))))
