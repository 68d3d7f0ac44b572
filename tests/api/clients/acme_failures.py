"""A mock ACME server leaves one order unanswered and rate-limits the others."""

import base64
import email.utils
import json
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from berth import client

acm = client("acm")
PORT = int(os.environ["ACME_PORT"])
BASE = f"http://127.0.0.1:{PORT}"
RETRY_AFTER = {
    "seconds.example": "86400",
    "date.example": email.utils.formatdate(time.time() + 86400, usegmt=True),
    "huge.example": str(2**64 - 1),
}
orders = []


class Server(BaseHTTPRequestHandler):
    def respond(self, status, body, headers=()):
        self.send_response(status)
        for header in [("Replay-Nonce", "nonce"), *headers]:
            self.send_header(*header)
        self.end_headers()
        if body:
            self.wfile.write(json.dumps(body).encode())

    def do_HEAD(self):
        self.respond(200, None)

    def do_GET(self):
        self.respond(200, {name: f"{BASE}/{name}" for name in ("newNonce", "newAccount", "newOrder")})

    def do_POST(self):
        payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["payload"]
        if self.path == "/newAccount":
            self.respond(201, {"status": "valid"}, [("Location", f"{BASE}/account")])
            return
        name = json.loads(base64.urlsafe_b64decode(payload + "=="))["identifiers"][0]["value"]
        orders.append(name)
        if name == "silent.example":
            threading.Event().wait()
        problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}
        self.respond(429, problem, [("Retry-After", RETRY_AFTER.get(name, "1"))])


def request(name):
    return acm.request_certificate(DomainName=name)["CertificateArn"]


def reason(arn):
    return acm.describe_certificate(CertificateArn=arn)["Certificate"].get("FailureReason", "")


def until(condition, *arguments):
    deadline = time.monotonic() + 90
    while not (result := condition(*arguments)):
        assert time.monotonic() < deadline, orders
        time.sleep(0.2)
    return result


threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PORT), Server).serve_forever, daemon=True).start()
if os.environ["STEP"] == "first":
    silent = request("silent.example")
    until(len, orders)
    for arn in [request(name) for name in RETRY_AFTER]:
        assert "too many orders" in until(reason, arn), reason(arn)
    assert not reason(silent), "the other orders did not wait for the silent one"
    assert "no response within" in until(reason, silent), reason(silent)
    acm.delete_certificate(CertificateArn=silent)
else:
    until(reason, request("new.example"))
    assert orders == ["new.example"], orders
    # A retry before this server was listening would have changed the reason.
    for summary in acm.list_certificates()["CertificateSummaryList"]:
        assert "too many orders" in reason(summary["CertificateArn"]), summary
