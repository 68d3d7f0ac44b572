"""Enters the network namespaces of a test's own containers and hosts."""

import ctypes
import pathlib
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor


def pid_of(container: str) -> str:
    """A process of the container, as this PID namespace knows it."""
    for path in pathlib.Path("/proc").glob("[0-9]*/cgroup"):
        try:
            if container in path.read_text():
                return path.parent.name
        except OSError:
            continue
    raise AssertionError(f"{container} has no process")


class Namespace:
    def __init__(self, path: str) -> None:
        self.path = path

    def run(self, line: str) -> str:
        return subprocess.run(["nsenter", f"--net={self.path}", *line.split()], stdout=subprocess.PIPE, text=True, check=True).stdout

    def open(self, kind: int, protocol: int = 0, family: int = socket.AF_INET6) -> socket.socket:
        """Returns a socket of the namespace. The thread that entered it ends."""

        def create() -> socket.socket:
            with open(self.path) as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.socket(family, kind, protocol)

        with ThreadPoolExecutor(1) as thread:
            opened = thread.submit(create).result()
        opened.settimeout(2)
        return opened

    def index(self, link: str) -> int:
        return int(self.run(f"ip -o link show {link}").split(":")[0])
