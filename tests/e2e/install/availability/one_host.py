"""Berth on m1 alone, behind HAProxy on m2. The host also reboots and shuts down, with nowhere to move its tasks."""

import json
import pathlib
import socket
import time

from machines import apply, berth, boot_id, request, run, shut_down, site, until
from providers import Provider

APP = pathlib.Path(__file__).parent.with_name("ipv6").joinpath("app.py").read_text()
READY = "/.well-known/berth/ready"
FORGED = {"X-Forwarded-For": "192.0.2.66"}
HAPROXY = f"""
defaults
    option httpchk GET {READY}
    timeout connect 5s
    timeout client 30s
    timeout server 30s
    default-server check inter 1s
listen version1
    bind :8001
    server m1 10.0.0.11:8000 send-proxy
listen version2
    bind :8002
    server m1 10.0.0.11:8000 send-proxy-v2 proxy-v2-options crc32c
listen headers
    bind :8003
    mode http
    option forwardfor
    server m1 10.0.0.11:8000
"""
# Like a database, it needs its own stop signal and some time. As process 1, it ignores SIGTERM.
DATABASE = "trap 'sleep 2; echo stopped >>/data/log; exit' USR1; echo started >>/data/log; while :; do sleep 1; done"


class Chat(Provider):
    limit, text = 0, ""

    def admit(self, *_):
        pass

    def serve(self, method, path, query, body):
        self.text += body["text"]


def own_program():
    install = "install -D /dev/stdin /etc/berth/ingress/own"
    run("m1", install, text="#!/bin/sh\ncat >/var/lib/berth-controller/request\n")
    berth("ingress set custom own --option key=value --host m1=192.0.2.1 --token-file -", text="hidden-token\n")
    host = {"name": "m1", "address": "10.0.0.11", "publicAddresses": ["192.0.2.1"]}
    expected = {"hosts": [host], "holder": host, "domains": [], "options": {"key": "value"}, "token": "hidden-token"}
    assert json.loads(run("m1", "cat /var/lib/berth-controller/request")) == expected
    run("m1", install, text="#!/bin/sh\necho hidden-token has expired >&2; false\n")
    said = berth("ingress check", status=5) + berth("status", status=None)
    until(lambda: "has expired" in chat.text)
    assert said.count("has expired") == 2 and "hidden-token" not in said + chat.text + run("m1", "journalctl"), said
    berth("ingress remove")


def sees_client(address):
    status, body = request(address, headers=FORGED)
    assert status == 200 and "client=192.0.2.66, 10.0.0.100 " in body, body


def behind_haproxy():
    run("m2", "cat >/haproxy.cfg; docker run -d --network host -v /haproxy.cfg:/cfg berth-patroni:1 haproxy -db -f /cfg", text=HAPROXY)
    until(lambda: "10.0.0.100, 10.0.0.12 " in request("10.0.0.12:8003")[1])
    berth("ingress trust --proxy-protocol 10.0.0.12")
    until(lambda: [sees_client(f"10.0.0.12:{port}") for port in (8001, 8002)])
    with socket.create_connection(("10.0.0.11", 8000)) as direct:
        direct.sendall(b"PROXY TCP4 192.0.2.66 10.0.0.11 1 8000\r\nGET / HTTP/1.1\r\nHost: shop\r\n\r\n")
        assert direct.recv(12) == b"HTTP/1.1 400"
    berth("ingress trust --forwarded 10.0.0.12 --drain 3s")
    until(lambda: sees_client("10.0.0.12:8003"))
    sees_client("10.0.0.11:8000")
    instance = berth("instance list --output name")
    berth(f"instance drain {instance}")
    until(lambda: request("10.0.0.11:8000", READY)[0] == request("10.0.0.12:8003", READY)[0] == 503)
    berth(f"instance activate {instance}")


def is_back():
    """Waits for the services, and checks that the database has never been killed."""
    until(lambda: berth("reboot status --output name") == "")
    until(lambda: berth("service wait shop-web shop-db --timeout 1m && berth status"))
    until(lambda: sees_client("10.0.0.12:8003"))
    log = berth("exec shop-db -- cat /data/log").split()
    assert log == ["started", "stopped"] * (len(log) // 2) + ["started"], log
    return len(log) // 2


def reboots():
    stops = is_back()
    berth("reboot m1 --timeout 5m")
    assert is_back() == stops + 1

    before = boot_id("m1")
    run("m1", "touch /run/reboot-required")
    until(lambda: "m1 needs a reboot: no window is set" in berth("status"))
    berth(time.strftime("reboot window --day %a --at %H:%M", time.gmtime(time.time() + 60)))
    until(lambda: boot_id("m1") != before)
    assert is_back() == stops + 2

    # Without a controller, the agent stops the tasks by itself.
    for count, first in enumerate(["true", "systemctl stop berth-controller"], stops + 3):
        run("m1", first)
        took = shut_down("m1")
        print(f"poweroff after `{first}`: {took:.0f} s", flush=True)
        site("on", "m1")
        assert is_back() == count and took < 60

    run("m1", "echo 'BERTH_AGENT_REBOOT_COMMAND=echo inhibited >&2; false' >>/etc/berth/agent.env; systemctl restart berth-agent")
    assert is_back() == stops + 4
    assert "inhibited" in berth("reboot m1 --timeout 5m", status=5)
    assert "inhibited" in berth("status", status=None)
    until(lambda: "inhibited" in chat.text)
    berth("reboot cancel")
    is_back()


port = {"target": 8000, "published": "8000", "app_protocol": "http"}
web = {"image": "berth-shop:1", "command": ["python3", "-c", APP], "ports": [port], "stop_grace_period": "2s"}
db = {"image": "berth-shop:1", "command": ["sh", "-c", DATABASE], "user": "root", "stop_signal": "SIGUSR1", "volumes": ["data:/data"]}
apply("shop", services={"web": web, "db": db}, volumes={"data": {}})
chat = Chat("10.0.0.100")
berth("notify settings --longest-delay 0s")
berth(f"notify add {chat.url}/chat")
own_program()
behind_haproxy()
reboots()
