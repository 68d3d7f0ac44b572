"""A network namespace for the browser.

Chromium aborts its requests whenever an interface of its host changes, and other tests add and remove interfaces all the time.
"""

import contextlib
import ctypes
import socket
import subprocess
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

CLONE_NEWNET = 0x40000000


class Network:
    """The namespace of one thread, in which nothing changes. Without the privilege to create it, it is the host's."""

    def __init__(self, isolated):
        self.thread = ThreadPoolExecutor(1)
        self.isolated = isolated and self.run(ctypes.CDLL(None).unshare, CLONE_NEWNET) == 0
        if self.isolated:
            # Every address is local, so that a server can be exposed at its own.
            for line in ("ip link set lo up", "ip route add local 0.0.0.0/0 dev lo"):
                self.run(subprocess.run, line.split(), check=True)

    def run(self, function, *arguments, **keywords):
        """Calls a function inside the namespace. The processes and sockets that it creates stay there."""
        return self.thread.submit(function, *arguments, **keywords).result()

    def expose(self, url):
        """Makes the server of a URL reachable inside the namespace."""
        if self.isolated:
            parts = urllib.parse.urlsplit(url)
            # Browsers resolve names under .localhost themselves.
            address = ("127.0.0.1" if parts.hostname.endswith(".localhost") else parts.hostname, parts.port)
            spawn(accept, self.run(socket.create_server, address), address)


def spawn(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def accept(listener, address):
    while True:
        spawn(relay, listener.accept()[0], address)


def relay(client, address):
    with client, contextlib.suppress(OSError), socket.create_connection(address) as server:
        spawn(copy, client, server)
        copy(server, client)


def copy(source, target):
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    for end in (source, target):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)
