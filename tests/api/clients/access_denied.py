"""A user without a policy calls every operation of the schema, over each AWS protocol and the console. gRPC has its own test."""

import os
import re
import time
import urllib.error
import urllib.request

import botocore.session
from access import Console, user
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

NOT_DENIED = {
    "GetCallerIdentity": "it returns only the caller's own name",
    "WhoAmI": "the same, with the caller's own policies",
    "GetSessionToken": "the session has the caller's rights, which are none",
    "ListConditions": "it lists only what the caller may describe",
    "DescribeAccessMode": "every user should know whether the cluster is strict",
    "AssumeRoleWithWebIdentity": "the token in the request is the credential",
    "StartLogin": "the identity provider authenticates the caller",
    "CompleteLogin": "the same",
    "Logout": "it ends only the caller's own session",
    "JoinHost": "the join token in the request is the credential",
    "ConfirmSubscription": "the token in the request is the credential",
}
# S3's REST protocol is translated into the calls of its package, and has its own test.
BERTH_ONLY = {"admin", "agent", "audit", "backup", "blob", "capacity", "host", "jobs", "peer", "s3", "scheduler", "traffic", "volume"}
BOTOCORE = {"asg": "autoscaling", "autoscaling": "application-autoscaling", "discovery": "servicediscovery", "schedules": "scheduler", "classic": "elb", "elb": "elbv2"}

nobody = user("nobody")
console = Console(nobody)
models = botocore.session.get_session()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def requests(model, operation):
    """An empty request in each protocol of the service."""
    metadata = model.metadata
    for protocol in metadata.get("protocols", [metadata["protocol"]]):
        if protocol == "json":
            headers = {"X-Amz-Target": f"{metadata['targetPrefix']}.{operation}", "Content-Type": f"application/x-amz-json-{metadata['jsonVersion']}"}
            yield protocol, "/", headers, b"{}"
        elif protocol in ("query", "ec2"):
            body = f"Action={operation}&Version={metadata['apiVersion']}".encode()
            yield protocol, "/", {"Content-Type": "application/x-www-form-urlencoded"}, body
        elif protocol.startswith("rest-"):
            http = model.operation_model(operation).http
            body = (b"{}" if protocol == "rest-json" else f"<{operation}Request/>".encode()) if http["method"] in ("POST", "PUT") else None
            yield protocol, re.sub(r"\{\w+\}", "x", http["requestUri"]), {}, body, http["method"]
        else:
            assert protocol == "smithy-rpc-v2-cbor", protocol
            headers = {"smithy-protocol": "rpc-v2-cbor", "Content-Type": "application/cbor"}
            yield protocol, f"/service/{metadata['targetPrefix']}/operation/{operation}", headers, b"\xa0"


def send(metadata, path, headers, body, method="POST"):
    request = AWSRequest(method, os.environ["AWS_ENDPOINT_URL"] + path, headers, body)
    name = metadata.get("signingName", metadata["endpointPrefix"])
    SigV4Auth(Credentials(nobody.id, nobody.secret), name, "us-east-1").add_auth(request)
    try:
        return opener.open(urllib.request.Request(request.url, body, dict(request.headers), method=method), timeout=60).read()
    except urllib.error.HTTPError as error:
        return error.headers.get("x-amzn-errortype", "").encode() + error.read()


def response(call, *arguments):
    """The response as text, once the rate limit of the key lets the call through."""
    while "Throttling" in (text := str(call(*arguments))):
        time.sleep(0.2)
    return text


allowed, seen, known = [], {}, {}
for path in os.environ["OPERATIONS"].split():
    package, operation = path.split(".")[1], path.split("/")[1]
    if operation in NOT_DENIED:
        continue
    results = {"console": response(console.post, f"call/{path}", {})}
    if package not in BERTH_ONLY:
        if package not in known:
            known[package] = models.get_service_model(BOTOCORE.get(package, package))
        for protocol, *request in requests(known[package], operation):
            results[protocol] = response(send, known[package].metadata, *request)
    for protocol, text in results.items():
        if package in ("blob", "peer", "traffic") and "UnknownOperationException" in text:
            continue  # The console cannot even encode these.
        seen[protocol] = seen.get(protocol, 0) + 1
        if "is not authorized to perform" not in text or not ("AccessDenied" in text or "UnauthorizedOperation" in text):
            allowed.append((protocol, path, text[:200]))
print(seen)
assert not allowed, allowed
assert seen.keys() == {"console", "json", "query", "ec2", "rest-json", "rest-xml", "smithy-rpc-v2-cbor"} and seen["console"] > 280, seen
