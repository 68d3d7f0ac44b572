"""What a Prometheus sends by remote write is a metric like others, whether the sender signs or names an access key as a user does."""

import os
import struct
import time
import urllib.error
import urllib.request
from base64 import b64encode

from berth import client, session
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest

URL = os.environ["AWS_ENDPOINT_URL"] + "/api/v1/write"
NOW_MS = int(time.time() * 1000)


def number(value):
    digits = bytearray()
    while value > 127:
        digits.append(value % 128 + 128)
        value //= 128
    return bytes([*digits, value])


def member(place, value):
    """A member of a message: a text or another message."""
    value = value.encode() if isinstance(value, str) else value
    return number(place * 8 + 2) + number(len(value)) + value


def packed(message):
    """What snappy makes of something that it cannot make smaller."""
    pieces = [message[at : at + 60] for at in range(0, len(message), 60)]
    return number(len(message)) + b"".join(bytes([(len(piece) - 1) * 4]) + piece for piece in pieces)


def series(labels, *values):
    labels = b"".join(member(1, member(1, name) + member(2, value)) for name, value in sorted(labels.items()))
    samples = [b"\x09" + struct.pack("<d", value) + b"\x10" + number(NOW_MS) for value in values]
    return member(1, labels + b"".join(member(2, sample) for sample in samples))


def send(body, headers, url=URL):
    request = urllib.request.Request(url, body, {"Content-Encoding": "snappy", **headers})
    try:
        with urllib.request.urlopen(request) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()


def user(key, secret):
    return {"Authorization": "Basic " + b64encode(f"{key}:{secret}".encode()).decode()}


def signed(body):
    request = AWSRequest("POST", URL, {"Content-Type": "application/x-protobuf"}, body)
    SigV4Auth(session().get_credentials(), "aps", "us-east-1").add_auth(request)
    return dict(request.headers)


keys = session().get_credentials()
right = user(keys.access_key, keys.secret_key)
ended = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]
body = packed(series({"__name__": "up", "job": "a" * 100}, 1.0, 3.0, ended) + series({"__name__": "other"}, 2.0))
assert send(body, right) == (204, "")
assert send(packed(series({"__name__": "up", "by": "signature"}, 5.0)), signed(packed(series({"__name__": "up", "by": "signature"}, 5.0)))) == (204, "")

watch = client("cloudwatch")
found = watch.list_metrics(Namespace="Prometheus")["Metrics"]
told = {(metric["MetricName"], *(one["Name"] for one in metric["Dimensions"])) for metric in found}
assert told == {("up", "job"), ("up", "by"), ("other",)}, told
minute = NOW_MS // 60_000 * 60
asked = {"StartTime": minute, "EndTime": minute + 60, "Period": 60, "Statistics": ["Sum", "SampleCount"]}
dimensions = [{"Name": "job", "Value": "a" * 100}]
[point] = watch.get_metric_statistics(Namespace="Prometheus", MetricName="up", Dimensions=dimensions, **asked)["Datapoints"]
assert (point["Sum"], point["SampleCount"]) == (4.0, 2.0), point

for sent, headers, status, words in [
    (body, {}, 400, "Missing Authentication Token"),
    (body, user(keys.access_key, "wrong"), 400, "invalid"),
    (body, user("nobody", "wrong"), 400, "invalid"),
    (b"\xff\xff\xff\xff\x0f", right, 400, "decompressed size exceeds"),
    (b"nonsense", right, 400, "can"),
    (packed(series({"job": "x"}, 1.0)), right, 400, "MetricName"),
    (body, {**right, "Content-Type": "application/x-protobuf;proto=io.prometheus.write.v2.Request"}, 415, "2.0"),
]:
    got = send(sent, headers)
    assert got[0] == status and words in got[1], (got, status, words)

# An invalid series does not take the rest of its batch with it.
for place, (labels, value, status) in enumerate([
    ({"text": "select 1\nfrom t"}, 1.0, 204),
    ({"text": "x" * 2000}, 1.0, 400),
    ({f"label{n}": "x" for n in range(31)}, 1.0, 400),
    ({}, 1e300, 400),
]):
    got = send(packed(series({"__name__": "odd", **labels}, value) + series({"__name__": f"plain{place}"}, 1.0)), right)
    assert got[0] == status, (got, labels)
    assert watch.list_metrics(Namespace="Prometheus", MetricName=f"plain{place}")["Metrics"], labels
[odd] = watch.list_metrics(Namespace="Prometheus", MetricName="odd")["Metrics"]
assert odd["Dimensions"] == [{"Name": "text", "Value": r"select 1\nfrom t"}], odd
