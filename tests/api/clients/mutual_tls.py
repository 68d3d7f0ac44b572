"""Trust stores and both modes of mutual TLS, with curl as the client of a real proxy."""

import http.client
import json
import os
import ssl
import subprocess
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from berth import client, page, refused, until
from pki import FOLDER, issue, openssl, revoke

elb, s3, iam = client("elbv2"), client("s3"), client("iam")
PORT, PLAIN_PORT = map(int, os.environ["PORTS"].split())
HEADER = "x-amzn-mtls-clientcert"
FORGED = [f"-H{name}: forged" for name in (HEADER, f"{HEADER}-Subject", "X_Amzn_Mtls_Clientcert_Subject")]


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        names = [name.lower() for name in self.headers if "mtls" in name.lower() or "who" in name.lower()]
        body = json.dumps({name: "|".join(self.headers.get_all(name)) for name in names}).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def get(name: str | None, *more: str, url: str = f"https://localhost:{PORT}") -> dict | None:
    """Returns the identity headers that the target sees, or None if the request fails."""
    identity = ["--cert", f"{name}.pem", "--key", f"{name}.key"] if name else []
    command = ["curl", "-4", "--silent", "--fail", "--noproxy", "*", "--cacert", "root.pem", *identity, *more, url]
    done = subprocess.run(command, cwd=FOLDER, capture_output=True, check=False)
    return json.loads(done.stdout) if done.returncode == 0 else None


def connect(name: str | None) -> http.client.HTTPSConnection:
    context = ssl.create_default_context(cafile=FOLDER / "root.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if name:
        context.load_cert_chain(FOLDER / f"{name}.pem", FOLDER / f"{name}.key")
    connection = http.client.HTTPSConnection("localhost", PORT, context=context)
    assert status(connection) == 200
    return connection


def status(connection: http.client.HTTPSConnection) -> int:
    connection.request("GET", "/")
    response = connection.getresponse()
    response.read()
    return response.status


def bundle(body: str | bytes) -> dict:
    s3.put_object(Bucket="pki", Key="bundle", Body=body)
    return {"CaCertificatesBundleS3Bucket": "pki", "CaCertificatesBundleS3Key": "bundle"}


def contents(body: str) -> dict:
    s3.put_object(Bucket="pki", Key="list", Body=body)
    return {"RevocationContents": [{"S3Bucket": "pki", "S3Key": "list", "RevocationType": "CRL"}]}


def configure(**settings: object) -> dict:
    return elb.modify_listener(**listener, MutualAuthentication=settings)["Listeners"][0]["MutualAuthentication"]


def is_advertised() -> bool:
    command = f"openssl s_client -connect 127.0.0.1:{PORT} -cert ana.pem -key ana.key".split()
    return b"Acceptable client certificate CA names" in subprocess.run(command, cwd=FOLDER, input=b"", capture_output=True, check=False).stdout


root, other = issue("root", kind="authority"), issue("other", kind="authority")
middle, server = issue("middle", "root", "authority"), issue("server", "root", "server")
ana = issue("ana", "root", subject="/O=Shop, Inc/CN=ana")
chain = issue("deep", "middle") + middle
(FOLDER / "deep.pem").write_text(chain)
issue("short", "middle")
issue("bob", "root")
issue("stranger", "other")
issue("expired", "root", years=(2020, 2021))
issue("expired-stranger", "other", years=(2020, 2021))
issue("future", "root", years=(2080, 2081))
key = (FOLDER / "server.key").read_text()

# Bundles.
s3.create_bucket(Bucket="pki")
for wrong in ("", "text", b"\xff", ana, root + key, root[:-40], root * 26, root + "#" * 300_000):
    refused("InvalidCaCertificatesBundle", elb.create_trust_store, Name="clients", **bundle(wrong))
source = bundle(root)
for wrong in ("CaCertificatesBundleS3Bucket", "CaCertificatesBundleS3Key", "CaCertificatesBundleS3ObjectVersion"):
    refused("CaCertificatesBundleNotFound", elb.create_trust_store, Name="clients", **source | {wrong: "missing"})
refused("ValidationError", elb.create_trust_store, Name="a/b", **source)
[made] = elb.create_trust_store(Name="clients", Tags=[{"Key": "a", "Value": "1"}], **source)["TrustStores"]
arn = made["TrustStoreArn"]
store = {"TrustStoreArn": arn}
assert made == store | {"Name": "clients", "Status": "ACTIVE", "NumberOfCaCertificates": 1, "TotalRevokedEntries": 0}, made
refused("DuplicateTrustStoreName", elb.create_trust_store, Name="clients", **source)
elb.add_tags(ResourceArns=[arn], Tags=[{"Key": "b", "Value": "2"}])
assert [tag["Key"] for tag in elb.describe_tags(ResourceArns=[arn])["TagDescriptions"][0]["Tags"]] == ["a", "b"]

# Files are read with the caller's rights.
iam.create_user(UserName="network")
policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "elasticloadbalancing:*", "Resource": "*"}]}
iam.put_user_policy(UserName="network", PolicyName="own", PolicyDocument=json.dumps(policy))
access = iam.create_access_key(UserName="network")["AccessKey"]
limited = client("elbv2", aws_access_key_id=access["AccessKeyId"], aws_secret_access_key=access["SecretAccessKey"])
for call, request in [
    (limited.create_trust_store, {"Name": "more"} | source),
    (limited.modify_trust_store, store | source),
    (limited.add_trust_store_revocations, store | contents(revoke("root"))),
]:
    assert "s3:GetObject" in refused("AccessDenied", call, **request)["Error"]["Message"]
s3.delete_object(Bucket="pki", Key="bundle")
location = elb.get_trust_store_ca_certificates_bundle(**store)["Location"]
assert page(location) == root
assert get(None, url=location[:-4]) is None

target = ThreadingHTTPServer(("127.0.0.1", 0), Echo)
threading.Thread(target=target.serve_forever, daemon=True).start()
group = elb.create_target_group(Name="echo", Protocol="HTTP", Port=80, TargetType="ip")["TargetGroups"][0]["TargetGroupArn"]
elb.register_targets(TargetGroupArn=group, Targets=[{"Id": "127.0.0.1", "Port": target.server_port}])
balancer = elb.create_load_balancer(Name="api")["LoadBalancers"][0]["LoadBalancerArn"]
elb.modify_load_balancer_attributes(LoadBalancerArn=balancer, Attributes=[{"Key": "idle_timeout.timeout_seconds", "Value": "600"}])
common = {"LoadBalancerArn": balancer, "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]}
refused("InvalidConfigurationRequest", elb.create_listener, **common, Protocol="HTTP", Port=PLAIN_PORT, MutualAuthentication={"Mode": "passthrough"})
elb.create_listener(**common, Protocol="HTTP", Port=PLAIN_PORT)
certificates = [{"CertificateArn": client("acm").import_certificate(Certificate=server, PrivateKey=key)["CertificateArn"]}]
secure = {"Protocol": "HTTPS", "Port": PORT, "Certificates": certificates, "SslPolicy": "ELBSecurityPolicy-TLS13-1-2-2021-06"}
[made] = elb.create_listener(**common, **secure, MutualAuthentication={"Mode": "passthrough"})["Listeners"]
listener = {"ListenerArn": made["ListenerArn"]}

# passthrough
assert until("the listener serves", lambda: get("deep", *FORGED)) == {HEADER: urllib.parse.quote(chain, safe="+=/")}
assert get("stranger") and get(None, *FORGED) == {}
anonymous, stranger, bob = connect(None), connect("stranger"), connect("bob")

# verify
for wrong in ({"Mode": "verify"}, {"Mode": "on"}, {"Mode": "passthrough"} | store):
    refused("ValidationError", configure, **wrong)
configure(Mode="verify", **store)
until("a certificate is required", lambda: get(None) is None)
assert [status(it) for it in (anonymous, stranger, bob)] == [421, 421, 200]
expected = {
    f"{HEADER}-serial-number": openssl("x509 -in ana.pem -noout -serial").strip().removeprefix("serial="),
    f"{HEADER}-issuer": "CN=root",
    f"{HEADER}-subject": r"CN=ana,O=Shop\, Inc",
    f"{HEADER}-validity": "NotBefore=2020-01-01T00:00:00Z;NotAfter=2090-01-01T00:00:00Z",
    f"{HEADER}-leaf": urllib.parse.quote(ana, safe="+=/"),
}
for way in ("--http2", "--http1.1", "--http1.0", "--tls-max 1.2", f"--http1.1 -HConnection:{HEADER}-subject", "--http1.1 -XGET -HExpect:100-continue -dx"):
    assert (seen := get("ana", *FORGED, *way.split())) == expected, (way, seen)
    assert get(None, *FORGED, *way.split()) is None, way
assert get("deep")[f"{HEADER}-issuer"] == "CN=middle"
for name in ("stranger", "expired", "future", "server", "short"):
    assert get(name) is None, name
assert not connect("ana").sock.session.has_ticket and not is_advertised()

assert configure(IgnoreClientCertificateExpiry=True, AdvertiseTrustStoreCaNames="on")["Mode"] == "verify"
until("expiry is ignored", lambda: get("expired"))
assert is_advertised() and get("future") is None and get("expired-stranger") is None

rename = {"Key": "routing.http.request.x_amzn_mtls_clientcert_subject.header_name"}
for wrong in ("Content-Length", "a b"):
    refused("ValidationError", elb.modify_listener_attributes, **listener, Attributes=[rename | {"Value": wrong}])
elb.modify_listener_attributes(**listener, Attributes=[rename | {"Value": "X-Who"}])
until("the header is renamed", lambda: get("bob", "-HX-Who: forged")["x-who"] == "CN=bob")
assert get(None, *FORGED, "-HX-Who: forged", url=f"http://127.0.0.1:{PLAIN_PORT}") == {}

# All lists of a CA apply, also to open connections.
first = revoke("root", "bob", "expired")
for wrong in (root, first + other):
    refused("InvalidRevocationContent", elb.add_trust_store_revocations, **store, **contents(wrong))
refused("RevocationContentNotFound", elb.add_trust_store_revocations, **store, RevocationContents=[{"S3Bucket": "pki", "S3Key": "missing"}])
for body in (first, revoke("root", "middle")):
    elb.add_trust_store_revocations(**store, **contents(body))
refused("TooManyTrustStoreRevocationEntries", elb.add_trust_store_revocations, **store, RevocationContents=contents(first)["RevocationContents"] * 29)
until("the intermediate CA is revoked", lambda: get("deep") is None)
assert get("bob") is None and get("expired") is None and get("ana") and status(bob) == 421
listed = elb.describe_trust_store_revocations(**store)["TrustStoreRevocations"]
assert [(it["RevocationId"], it["NumberOfRevokedEntries"]) for it in listed] == [(1, 2), (2, 1)], listed
assert elb.describe_trust_stores(Names=["clients"])["TrustStores"][0]["TotalRevokedEntries"] == 3
assert page(elb.get_trust_store_revocation_content(**store, RevocationId=1)["Location"]) == first

elb.modify_trust_store(**store, **bundle(root + middle + other))
until("the new CA is trusted", lambda: get("stranger"))
assert get("short") is None, "its CA is in the bundle, but revoked"
elb.remove_trust_store_revocations(**store, RevocationIds=[2])
refused("RevocationIdNotFound", elb.remove_trust_store_revocations, **store, RevocationIds=[1, 2])
until("the second list no longer applies", lambda: get("short"))
assert get("bob") is None

# Deletion.
user = {"ResourceArn": listener["ListenerArn"]}
assert elb.describe_trust_store_associations(**store)["TrustStoreAssociations"] == [user]
refused("TrustStoreInUse", elb.delete_trust_store, **store)
refused("DeleteAssociationSameAccount", elb.delete_shared_trust_store_association, **store, **user)
assert configure(Mode="off") == {"Mode": "off"}
until("no certificate is asked for", lambda: get("ana", *FORGED) == {})
refused("AssociationNotFound", elb.delete_shared_trust_store_association, **store, **user)
elb.delete_trust_store(**store)
refused("TrustStoreNotFound", elb.describe_trust_stores, TrustStoreArns=[arn])
