"""Pebble issues a certificate, then suggests a renewal window in the past."""

import json
import os
import ssl
import time
from http.client import HTTPSConnection
from pathlib import Path

from berth import client

acm = client("acm")
FIRST = Path(os.environ["CA"]).with_name("first.json")


def issued(arn, other_than=None):
    deadline = time.monotonic() + 90
    while (found := acm.describe_certificate(CertificateArn=arn)["Certificate"]).get("Serial") == other_than:
        assert time.monotonic() < deadline and "FailureReason" not in found, found
        time.sleep(0.2)
    return found["Serial"]


if os.environ["STEP"] == "first":
    arn, other = (acm.request_certificate(DomainName=name)["CertificateArn"] for name in ("a.example", "b.example"))
    FIRST.write_text(json.dumps([arn, issued(arn), other, issued(other)]))
    window = {"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00+01:00"}}
    body = {"Certificate": acm.get_certificate(CertificateArn=arn)["Certificate"], "ARIResponse": json.dumps(window)}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(os.environ["CA"])
    pebble = HTTPSConnection("127.0.0.1", int(os.environ["MANAGEMENT_PORT"]), context=context, timeout=30)
    pebble.request("POST", "/set-renewal-info/", json.dumps(body), {"User-Agent": "berth-tests"})
    response = pebble.getresponse()
    assert response.status == 200, response.read()
else:
    arn, serial, other, other_serial = json.loads(FIRST.read_text())
    issued(arn, other_than=serial)
    assert issued(other) == other_serial, "a certificate whose window has not begun is not renewed"
