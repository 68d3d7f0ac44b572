"""Mocks of three providers' APIs, written from their descriptions, and a real bind9. The account has the machines m1 to m3."""

import atexit
import itertools
import json
import pathlib
import socket
import subprocess
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

TOKEN, READ_ONLY = "token-that-writes", "token-that-reads"
TSIG_SECRET = "c2VjcmV0LW9mLXRoZS10ZXN0LXpvbmUtMzItYnl0ZXM="
FLOATING_IP = "198.51.100.7"
NAME = "shop.example.com"
# Id, name, public and private address. Others fill the first page, and repeat the name and the private address of m1.
MACHINES = [(1000 + n, "m1", f"192.0.2.{n}", "10.0.0.11") for n in range(210)]
MACHINES += [(n, f"m{n}", f"203.0.113.1{n}", f"10.0.0.1{n}") for n in (1, 2, 3)]


class Refusal(Exception):
    """The arguments are the status, the code and the message."""


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        api, url = self.server, urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "{}")
        try:
            api.admit(self.command, self.headers["Authorization"])
            status, document = 200, api.serve(self.command, url.path.split("/")[1:], dict(parse_qsl(url.query)), body)
        except Refusal as refusal:
            status, document = refusal.args[0], api.error(*refusal.args[1:])
        self.send_response_only(status)
        if status == 429 and api.retry_after:
            self.send_header("Retry-After", str(api.retry_after))
        self.end_headers()
        self.wfile.write(b"<html>Bad Gateway" if status == 502 else json.dumps(document).encode())

    do_GET = do_POST = do_PUT = respond


class Provider(ThreadingHTTPServer):
    """Allows `limit` requests in `period` seconds. The next requests get the statuses in `outage`."""

    retry_after = 2

    def __init__(self, address="127.0.0.1"):
        super().__init__((address, 0), Handler)
        self.url, self.token = f"http://{address}:{self.socket.getsockname()[1]}", TOKEN
        self.calls, self.outage, self.remaining = [], [], self.limit
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_bind(self):
        """Skips the reverse lookup of the base class."""
        self.socket.bind(self.server_address)

    def admit(self, method, authorization):
        self.calls.append(time.monotonic())
        self.remaining = min(self.limit, self.remaining + (self.calls[-1] - self.calls[-2:][0]) * self.limit / self.period)
        if self.outage:
            raise Refusal(self.outage.pop(0), "unavailable", "try again later")
        if self.remaining < 1:
            raise Refusal(429, "rate_limit_exceeded", "too many requests")
        self.remaining -= 1
        if authorization not in (f"Bearer {self.token}", f"Bearer {READ_ONLY}"):
            raise Refusal(401, "unauthorized", "unable to authenticate")
        if method != "GET" and READ_ONLY in authorization:
            raise Refusal(403, "forbidden", "the token is read-only")


class Floating(Provider):
    """An assignment takes half a second, and locks the address meanwhile."""

    holder, is_locked, is_broken = None, False, False

    def assign(self, machine):
        self.is_locked = True
        threading.Timer(0.5, self.finish, [self.holder if self.is_broken else machine]).start()

    def finish(self, machine):
        self.holder, self.is_locked = machine, False

    def action(self, running, succeeded, failed):
        return {"action": {"id": 13, "status": running if self.is_locked else failed if self.is_broken else succeeded}}

    @staticmethod
    def page(query, largest):
        size, number = min(int(query.get("per_page", 20)), largest), int(query.get("page", 1))
        return MACHINES[(number - 1) * size : number * size], number + 1 if number * size < len(MACHINES) else None


class Hetzner(Floating):
    limit, period, retry_after = 3600, 3600, None

    def error(self, code, message):
        return {"error": {"code": code, "message": message, "details": None}}

    def serve(self, method, path, query, body):
        floating = {"id": 42, "name": "shop", "ip": FLOATING_IP, "type": "ipv4", "server": self.holder, "blocked": False}
        match [method, *path]:
            case ["GET", "floating_ips"]:
                return {"floating_ips": [floating], "meta": {"pagination": {"next_page": None}}}
            case ["PUT", "floating_ips", "42"] if body == {"name": "shop"}:
                return {"floating_ip": floating}
            case ["GET", "servers"]:
                machines, following = self.page(query, 50)
                servers = [
                    {"id": number, "name": name, "public_net": {"ipv4": {"ip": public}}, "private_net": [{"ip": private}]}
                    for number, name, public, private in machines
                ]
                return {"servers": servers, "meta": {"pagination": {"next_page": following}}}
            case ["POST", "floating_ips", "42", "actions", "assign"]:
                if self.is_locked:
                    raise Refusal(423, "locked", "another action is running")
                self.assign(body["server"])
            case other if other != ["GET", "actions", "13"]:
                raise Refusal(404, "not_found", "not found")
        return self.action("running", "success", "error")


class DigitalOcean(Floating):
    limit, period = 250, 60

    def error(self, code, message):
        return {"id": code, "message": message}

    def serve(self, method, path, query, body):
        region = {"slug": "fra1"}
        match [method, *("IP" if part == FLOATING_IP else part for part in path)]:
            case ["GET", "reserved_ips", "IP"]:
                droplet = self.holder and {"id": self.holder}
                return {"reserved_ip": {"ip": FLOATING_IP, "region": region, "droplet": droplet, "locked": self.is_locked}}
            case ["GET", "droplets"]:
                machines, following = self.page(query, 200)
                droplets = [
                    {"id": number, "name": name, "region": region, "networks": {"v4": [{"ip_address": it} for it in addresses]}}
                    for number, name, *addresses in machines
                ]
                return {"droplets": droplets, "links": {"pages": {"next": f"{self.url}/droplets?page={following}"} if following else {}}}
            case ["POST", "reserved_ips", "IP", "actions"] if body["type"] == "assign":
                if self.is_locked or body.get("droplet_id") in (None, self.holder):
                    raise Refusal(422, "unprocessable_entity", "the Droplet is missing, has the address, or has a pending event")
                self.assign(body["droplet_id"])
            case other if other != ["GET", "reserved_ips", "IP", "actions", "13"]:
                raise Refusal(404, "not_found", "not found")
        return self.action("in-progress", "completed", "errored")


class Cloudflare(Provider):
    limit, period = 1200, 300

    def __init__(self, *records):
        super().__init__()
        self.ids, self.was_empty = map(str, itertools.count()), False
        self.records = {next(self.ids): {"name": NAME, "ttl": 300, "proxied": False, **record} for record in records}

    def error(self, code, message):
        return {"success": False, "errors": [{"code": code, "message": message}], "result": None}

    def serve(self, method, path, query, body):
        match [method, *path]:
            case ["GET", "zones"]:
                result = [{"id": "zone", "name": "example.com"}] if query["name"] == "example.com" else []
            case ["GET", "zones", "zone", "dns_records"]:
                result = [{"id": key, **record} for key, record in self.records.items() if record["name"] == query["name"]]
            case ["POST", "zones", "zone", "dns_records", "batch"]:
                result = self.batch(body)
            case _:
                raise Refusal(404, 7003, "no route")
        return {"success": True, "errors": [], "result": result}

    def batch(self, body):
        for record in body.get("deletes", []):
            del self.records[record["id"]]
            self.was_empty |= not any(it["type"] == "A" and it["name"] == NAME for it in self.records.values())
        for record in body.get("patches", []):
            self.records[record.pop("id")].update(record)
        for record in body.get("posts", []):
            others = [it for it in self.records.values() if it["name"] == record["name"]]
            if any(it["type"] == "CNAME" or it["content"] == record["content"] for it in others):
                raise Refusal(400, 81053, "a record with that host already exists")
            if 1 < record["ttl"] < 60:
                raise Refusal(400, 9021, "TTL must be between 60 and 86400 seconds, or 1")
            self.records[next(self.ids)] = record
        return body


class Bind:
    """Serves example.com, which the key `berth` may update. It asks and notifies no other server."""

    def __init__(self, program, address="127.0.0.1"):
        with socket.create_server((address, 0)) as free:
            self.address = free.getsockname()
        self.server, self.folder = "{}:{}".format(*self.address), tempfile.TemporaryDirectory()
        folder = pathlib.Path(self.folder.name)
        (folder / "zone").write_text(
            "$TTL 60\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A 192.0.2.1\nshop A 192.0.2.9\nshop TXT kept\nwww CNAME shop\n"
        )
        (folder / "named.conf").write_text(f"""
            key berth {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};
            controls {{ }};
            options {{ directory "{folder}"; pid-file none; session-keyfile none; recursion no; notify no; dnssec-validation no;
                       listen-on port {self.address[1]} {{ {address}; }}; listen-on-v6 {{ none; }}; minimal-responses yes; }};
            zone example.com {{ type primary; file "zone"; allow-update {{ key berth; }}; }};""")
        line = [program, "-g", "-4", "-n", "1", "-c", folder / "named.conf"]
        named = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        atexit.register(named.kill)
        assert any(said.endswith(" running\n") for said in named.stderr), "bind9 does not start"
        threading.Thread(target=named.stderr.read, daemon=True).start()

    def records(self, kind="A", name=NAME):
        line = ["dig", "+short", f"@{self.address[0]}", "-p", str(self.address[1]), name, kind]
        return sorted(subprocess.check_output(line, text=True).split())
