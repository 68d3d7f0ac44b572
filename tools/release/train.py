"""Sends typical traffic through berth-proxy, so that an instrumented build records a profile (docs/design/build-and-tests.md).

    train.py PROGRAMS PROXY [REQUESTS]

PROGRAMS is a folder with berth and berth-controller. The compiler optimises code that never runs here for size.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import boto3

HOST = "127.0.0.1"
TIMEOUT_S = 120
# Below the ports of outgoing connections, which could take one before the proxy listens.
PORTS = iter(range(32_000, 32_768))
BROWSER = ["--header=accept: text/html,*/*;q=0.8", "--header=accept-encoding: gzip, br", "--header=cookie: session=0123456789abcdef"]


class Target(BaseHTTPRequestHandler):
    """Responds with 1 KB, or as the path says."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    # Buffered, so that a small response is one packet.
    wbufsize = -1

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b"x" * (300_000 if self.path == "/large" else 1_000)
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        if self.path == "/chunked":
            self.send_header("Transfer-Encoding", "chunked")
            body = b"%x\r\n%s\r\n" % (len(body), body) * 4 + b"0\r\n\r\n"
        else:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_: Any) -> None:
        pass


class TargetServer(ThreadingHTTPServer):
    request_queue_size = 256


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: {done.stderr}")
    return done.stdout


def eventually(attempt: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, RuntimeError, ValueError):
            return attempt()
        time.sleep(0.2)
    return attempt()


@contextlib.contextmanager
def server(program: Path, role: str, *flags: str) -> Iterator[dict[str, str]]:
    """Yields the addresses of a running server."""
    common = [f"--identity={role}.json", f"--data-dir={role}", f"--ready-file={role}.ready", f"--ops-listen={HOST}:0", "--log=warn"]
    process = subprocess.Popen([program, *common, *flags])
    try:
        yield eventually(lambda: json.loads(Path(f"{role}.ready").read_text()))
    finally:
        # The profile is written at a normal exit.
        process.terminate()
        status = process.wait(TIMEOUT_S)
    if status != 0:
        raise RuntimeError(f"the {role} exited with {status}")


def free_port() -> int:
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("", port)):
            return port
    raise RuntimeError("no port is free")


def create_listener(protocol: str, target_port: int, **target_options: str) -> int:
    """Creates a load balancer with one target, and returns its port."""
    port = free_port()
    elb, name = boto3.client("elbv2"), f"port-{port}"
    group = elb.create_target_group(Name=name, Port=target_port, TargetType="ip", **target_options)["TargetGroups"][0]["TargetGroupArn"]
    elb.register_targets(TargetGroupArn=group, Targets=[{"Id": HOST}])
    balancer = elb.create_load_balancer(Name=name, Type="application" if "HTTP" in protocol else "network")["LoadBalancers"][0]
    options: dict[str, Any] = {"DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]}
    if protocol in ("HTTPS", "TLS"):
        imported = boto3.client("acm").import_certificate(Certificate=Path("site.pem").read_bytes(), PrivateKey=Path("key").read_bytes())
        options["Certificates"] = [{"CertificateArn": imported["CertificateArn"]}]
        options["SslPolicy"] = "ELBSecurityPolicy-TLS13-1-2-2021-06"
    elb.create_listener(LoadBalancerArn=balancer["LoadBalancerArn"], Protocol=protocol, Port=port, **options)
    return port


def load(url: str, requests: int, *flags: str) -> None:
    printed = run("h2load", f"--requests={requests}", f"--clients={min(requests, 16)}", *flags, url)
    if f"status codes: {requests} 2xx" not in printed:
        raise RuntimeError(f"requests to {url} failed:\n{printed}")


def send_traffic(requests: int) -> None:
    target = TargetServer((HOST, 0), Target)
    threading.Thread(target=target.serve_forever, daemon=True).start()
    run(*"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=site.example -keyout key -out site.pem".split())
    Path("upload").write_bytes(b"x" * 20_000)
    https = create_listener("HTTPS", target.server_port, Protocol="HTTP")
    cases = [
        ("http", create_listener("HTTP", target.server_port, Protocol="HTTP"), "--h1", requests),
        ("https", https, "--h1", requests),
        ("https", https, "--max-concurrent-streams=4", requests),
        # The proxy's own listener serves as a target that speaks HTTP/2, as gRPC servers do.
        ("https", create_listener("HTTPS", https, Protocol="HTTPS", ProtocolVersion="HTTP2"), "--max-concurrent-streams=4", requests // 4),
        ("http", create_listener("TCP", target.server_port, Protocol="TCP"), "--h1", requests // 4),
        ("https", create_listener("TLS", target.server_port, Protocol="TCP"), "--h1", requests // 4),
    ]
    for scheme, port, mode, count in cases:
        send_mix(f"{scheme}://{HOST}:{port}", mode, count)


def send_mix(url: str, mode: str, count: int) -> None:
    eventually(lambda: load(url, 1, mode))
    load(url, count, mode)
    load(f"{url}/products/7?page=2", count // 2, mode, *BROWSER)
    load(f"{url}/chunked", count // 10, mode)
    load(url, count // 10, mode, "--data=upload")
    load(f"{url}/large", count // 50, mode)
    # Connections with one request each.
    for _ in range(count // 1_000):
        load(url, 16, mode)


def main(programs: Path, proxy: Path, requests: int) -> None:
    # The caller's settings could name a real cluster, or AWS.
    for name in [name for name in os.environ if name.startswith(("AWS_", "BERTH_"))]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as home:
        os.chdir(home)
        os.environ.update(HOME=home, BERTH_HOME=home, no_proxy=HOST)
        berth = str(programs / "berth")
        run(berth, "init")
        with server(programs / "berth-controller", "controller", "--bootstrap", f"--listen={HOST}:0", f"--aws-listen={HOST}:0") as bound:
            variables = json.loads(eventually(lambda: run(berth, "env", "--output=json", f"--endpoints={bound['grpc']}")))
            os.environ.update({name: value for name, value in variables.items() if value is not None})
            with server(proxy, "proxy", f"--controllers={bound['grpc']}"):
                send_traffic(requests)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), int(sys.argv[3]) if len(sys.argv) > 3 else 20_000)
