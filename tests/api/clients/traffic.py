"""What clients see of rules, redirects and cookies: through a real proxy, to servers of this program's own."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import shlex
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time

from berth import client, refused

elb = client("elbv2")
PORT, TLS_PORT, TCP_PORT, UDP_PORT = (int(os.environ[f"{name}_PORT"]) for name in ("LISTENER", "TLS", "TCP", "UDP"))


class Server(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        # h2spec breaks some requests after their headers. A response before the end of the request would race with the proxy's error.
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        while self.headers["Transfer-Encoding"] == "chunked":
            size = int(self.rfile.readline() or b"0", 16)
            self.rfile.read(size + 2)
            if not size:
                break
        body = f"{self.server.server_port} {self.path} {self.headers['Host']}".encode()
        if self.path == "/keys":
            body = json.dumps(KEYS).encode()
        self.send_response(503 if self.server.is_ill and self.path == "/healthz" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass

    def handle(self):
        # These tracebacks would hide the failed assertion.
        with contextlib.suppress(ConnectionError):
            super().handle()


def serve(is_ill=False, context=None):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server)
    server.is_ill = is_ill
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def ask(path, **headers):
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=10)
    connection.request("GET", path, headers={"Host": "shop.example", **headers})
    answer = connection.getresponse()
    return answer.status, answer.read().decode(), answer


def until(holds):
    deadline = time.monotonic() + 30
    while not holds():
        assert time.monotonic() < deadline, "it does not come true"
        time.sleep(0.1)


def group(name, ports, protocol="HTTP"):
    [made] = elb.create_target_group(Name=name, Protocol=protocol, HealthCheckProtocol=protocol, Port=80, TargetType="ip", HealthCheckPath="/healthz", HealthCheckIntervalSeconds=5, HealthCheckTimeoutSeconds=2)["TargetGroups"]
    elb.register_targets(TargetGroupArn=made["TargetGroupArn"], Targets=[{"Id": "127.0.0.1", "Port": port} for port in ports])
    return made["TargetGroupArn"]


def health(arn):
    return {it["Target"]["Port"]: it["TargetHealth"] for it in elb.describe_target_health(TargetGroupArn=arn)["TargetHealthDescriptions"]}


web, api, ill = [serve(), serve()], serve(), serve(is_ill=True)
webs, apis = group("webs", [*web, ill]), group("apis", [api])
lb = elb.create_load_balancer(Name="traffic")["LoadBalancers"][0]["LoadBalancerArn"]
listener = elb.create_listener(LoadBalancerArn=lb, Protocol="HTTP", Port=PORT, DefaultActions=[{"Type": "forward", "TargetGroupArn": webs}])["Listeners"][0]["ListenerArn"]


def rule(priority, field, values, action, **more):
    configs = {"path-pattern": "PathPatternConfig", "host-header": "HostHeaderConfig"}
    elb.create_rule(ListenerArn=listener, Priority=priority, Conditions=[{"Field": field, configs[field]: {"Values": values}}], Actions=[action], **more)


rewrite = [{"Type": "url-rewrite", "UrlRewriteConfig": {"Rewrites": [{"Regex": "^/api/(.*)", "Replace": "/$1"}]}}]
rule(20, "path-pattern", ["/api/*"], {"Type": "forward", "TargetGroupArn": apis}, Transforms=rewrite)
rule(10, "path-pattern", ["/api/old"], {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "410", "ContentType": "text/plain", "MessageBody": "gone"}})
rule(30, "host-header", ["*.example.org"], {"Type": "redirect", "RedirectConfig": {"Host": "shop.example", "StatusCode": "HTTP_301"}})

until(lambda: [health(webs)[port]["State"] for port in [*web, ill]] == ["healthy", "healthy", "unhealthy"] and health(apis)[api]["State"] == "healthy")
assert health(webs)[ill]["Description"] == "Health checks failed with these codes: [503]", health(webs)

# Who is ill gets nothing, and the others take turns.
seen = [int(ask("/")[1].split()[0]) for _ in range(10)]
assert {port: seen.count(port) for port in set(seen)} == {port: 5 for port in web}, seen
assert ask("/api/v1/x?y=z")[1] == f"{api} /v1/x?y=z shop.example:{PORT}"
assert ask("/api/old")[:2] == (410, "gone")
status, _, answer = ask("/a?b=c", Host="old.example.org")
assert (status, answer.headers["Location"]) == (301, f"http://shop.example:{PORT}/a?b=c"), answer.headers

# Another load balancer with the same port has an address to itself.
twin = elb.create_load_balancer(Name="twin")["LoadBalancers"][0]["LoadBalancerArn"]
hello = [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": "twin"}}]
elb.create_listener(LoadBalancerArn=twin, Protocol="HTTP", Port=PORT, DefaultActions=hello)
[zone] = elb.describe_load_balancers(Names=["twin"])["LoadBalancers"][0]["AvailabilityZones"]
[own] = zone["LoadBalancerAddresses"]


def ask_twin():
    connection = http.client.HTTPConnection(own["IpAddress"], PORT, timeout=10)
    connection.request("GET", "/")
    return connection.getresponse().read()


until(lambda: ask_twin() == b"twin")
assert ask("/")[1] != "twin"
elb.delete_load_balancer(LoadBalancerArn=twin)

# Requests are written down where somebody wants that, and no client can write more than its own line.
logs = client("logs")
wanted = {"access_logs.s3.enabled": "true", "access_logs.s3.bucket": "access", "access_logs.s3.prefix": "shop"}
wanted = {"LoadBalancerArn": lb, "Attributes": [{"Key": key, "Value": value} for key, value in wanted.items()]}
refused("InvalidConfigurationRequest", elb.modify_load_balancer_attributes, **wanted)
logs.create_log_group(logGroupName="access")
elb.modify_load_balancer_attributes(**wanted)


def written():
    ask('/api/log"ged')
    events = logs.filter_log_events(logGroupName="access", logStreamNamePrefix="shop/AWSLogs/")["events"]
    return [event["message"] for event in events if "ged" in event["message"]]


until(written)
fields = shlex.split(written()[0])
assert len(fields) == 30 and fields[0] == "http" and fields[2].startswith("app/traffic/"), fields
assert (fields[4], fields[8:10], fields[12]) == (f"127.0.0.1:{api}", ["200", "200"], f"GET http://shop.example:{PORT}/api/log\\x22ged HTTP/1.1"), fields
assert (fields[16], fields[20], fields[22]) == (apis, "20", "forward"), fields

# The proxy is restarted, as an upgrade does: who comes meanwhile waits, and is answered.
KEEPER = int(os.environ["KEEPER"])


def running():
    with open(f"/proc/{KEEPER}/task/{KEEPER}/children") as children:
        return children.read().split()


answers, is_over = [], threading.Event()


def ask_on():
    while not is_over.is_set():
        answers.append(ask("/")[0])


asking = threading.Thread(target=ask_on)
asking.start()
for _ in range(3):
    before = running()
    os.kill(KEEPER, signal.SIGHUP)
    until(lambda: running() not in (before, []))
    # Only the new one's responses count: a signal during the restart would start two proxies.
    count = len(answers)
    until(lambda: len(answers) > count + 20)
is_over.set()
asking.join()
assert set(answers) == {200}, {status: answers.count(status) for status in set(answers)}

# A client keeps its target, by the cookie that it was given.
elb.modify_target_group_attributes(TargetGroupArn=webs, Attributes=[{"Key": "stickiness.enabled", "Value": "true"}])
until(lambda: "AWSALB" in ask("/")[2].headers.get("Set-Cookie", ""))
_, first, answer = ask("/")
cookie = answer.headers.get_all("Set-Cookie")[0].split(";")[0]
assert {ask("/", Cookie=cookie)[1] for _ in range(5)} == {first}

# Headers that all answers have; and nobody gets in whom the security group does not know.
elb.modify_listener_attributes(ListenerArn=listener, Attributes=[{"Key": "routing.http.response.x_frame_options.header_value", "Value": "DENY"}])
until(lambda: ask("/")[2].headers["X-Frame-Options"] == "DENY")
ec2 = client("ec2")
door = ec2.create_security_group(GroupName="none", Description="nobody")["GroupId"]
elb.set_security_groups(LoadBalancerArn=lb, SecurityGroups=[door])


def is_shut():
    try:
        ask("/")
        return False
    except (ConnectionError, http.client.HTTPException):
        return True


until(is_shut)
ec2.authorize_security_group_ingress(GroupId=door, IpPermissions=[{"IpProtocol": "tcp", "FromPort": PORT, "ToPort": PORT, "IpRanges": [{"CidrIp": "127.0.0.0/8"}]}])
until(lambda: not is_shut())

# The same over TLS, with a certificate that somebody brings. Its key is told to nobody.
acm = client("acm")
brought = {"Certificate": os.environ["CERTIFICATE"].encode(), "PrivateKey": os.environ["PRIVATE_KEY"].encode(), "CertificateChain": os.environ["AUTHORITY"].encode()}
refused("ValidationException", acm.import_certificate, Certificate=brought["Certificate"], PrivateKey=b"none")
certificate = acm.import_certificate(**brought, Tags=[{"Key": "a", "Value": "b"}])["CertificateArn"]
described = acm.describe_certificate(CertificateArn=certificate)["Certificate"]
assert "shop.example" in described["SubjectAlternativeNames"] and (described["Status"], described["Type"]) == ("ISSUED", "IMPORTED"), described
assert acm.get_certificate(CertificateArn=certificate)["Certificate"] == os.environ["CERTIFICATE"]
assert acm.list_tags_for_certificate(CertificateArn=certificate)["Tags"] == [{"Key": "a", "Value": "b"}]
assert [it["CertificateArn"] for it in acm.list_certificates()["CertificateSummaryList"]] == [certificate]
later = [acm.import_certificate(**brought)["CertificateArn"] for _ in range(4)]
pages = acm.get_paginator("list_certificates").paginate(SortBy="CREATED_AT", SortOrder="DESCENDING", PaginationConfig={"PageSize": 2})
times = [acm.describe_certificate(CertificateArn=arn)["Certificate"]["CreatedAt"] for arn in pages.search("CertificateSummaryList[].CertificateArn")]
assert len(times) == 5 and times == sorted(times, reverse=True), times
for extra in later:
    acm.delete_certificate(CertificateArn=extra)
# Targets may speak TLS as well, with whatever certificate.
with tempfile.NamedTemporaryFile("w") as pem:
    pem.write(os.environ["CERTIFICATE"] + os.environ["PRIVATE_KEY"])
    pem.flush()
    own_tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    own_tls.load_cert_chain(pem.name)
secret = serve(context=own_tls)
secrets = group("secrets", [secret], "HTTPS")
rule(40, "path-pattern", ["/secret"], {"Type": "forward", "TargetGroupArn": secrets})
until(lambda: health(secrets)[secret]["State"] == "healthy")
assert ask("/secret")[1].startswith(f"{secret} /secret "), ask("/secret")

tls = {"LoadBalancerArn": lb, "Protocol": "HTTPS", "Port": TLS_PORT, "DefaultActions": [{"Type": "forward", "TargetGroupArn": webs}]}
refused("CertificateNotFound", elb.create_listener, **tls, Certificates=[{"CertificateArn": certificate + "0"}])
refused("SSLPolicyNotFound", elb.create_listener, **tls, Certificates=[{"CertificateArn": certificate}], SslPolicy="none")
[made] = elb.create_listener(**tls, Certificates=[{"CertificateArn": certificate}], SslPolicy="ELBSecurityPolicy-TLS13-1-2-Res-2021-06")["Listeners"]
assert made["Certificates"] == [{"CertificateArn": certificate}] and made["SslPolicy"].endswith("Res-2021-06"), made
assert elb.describe_listener_certificates(ListenerArn=made["ListenerArn"])["Certificates"] == [{"CertificateArn": certificate, "IsDefault": True}]
assert elb.describe_ssl_policies(Names=[made["SslPolicy"]])["SslPolicies"][0]["SslProtocols"] == ["TLSv1.2", "TLSv1.3"]
refused("ResourceInUseException", acm.delete_certificate, CertificateArn=certificate)
elb.set_security_groups(LoadBalancerArn=lb, SecurityGroups=[])
context = ssl.create_default_context(cadata=os.environ["AUTHORITY"])


def ask_secretly():
    try:
        sock = context.wrap_socket(socket.create_connection(("127.0.0.1", TLS_PORT), timeout=10), server_hostname="shop.example")
    except ConnectionError:
        return None
    connection = http.client.HTTPConnection("shop.example")
    connection.sock = sock
    connection.request("GET", "/x")
    return connection.getresponse().read().decode()


# Connections that are passed on as they are: what the target hears comes back, and tells whose it is where that is wanted.
def repeat(listener):
    while True:
        connection, _ = listener.accept()
        threading.Thread(target=lambda it=connection: it.sendall(it.recv(1000)), daemon=True).start()


echo = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=repeat, args=(echo,), daemon=True).start()
echoes = elb.create_target_group(Name="echoes", Protocol="TCP", Port=80, TargetType="ip", HealthCheckIntervalSeconds=5, HealthCheckTimeoutSeconds=5)["TargetGroups"][0]
assert (echoes["HealthCheckProtocol"], "Matcher" in echoes, "HealthCheckPath" in echoes) == ("TCP", False, False), echoes
elb.register_targets(TargetGroupArn=echoes["TargetGroupArn"], Targets=[{"Id": "127.0.0.1", "Port": echo.getsockname()[1]}])
nlb = elb.create_load_balancer(Name="relay", Type="network")["LoadBalancers"][0]["LoadBalancerArn"]
assert ":loadbalancer/net/relay/" in nlb, nlb
refused("IncompatibleProtocols", elb.create_listener, LoadBalancerArn=nlb, Protocol="TCP", Port=TCP_PORT, DefaultActions=[{"Type": "forward", "TargetGroupArn": webs}])
elb.create_listener(LoadBalancerArn=nlb, Protocol="TCP", Port=TCP_PORT, DefaultActions=[{"Type": "forward", "TargetGroupArn": echoes["TargetGroupArn"]}])


def say(text):
    try:
        with socket.create_connection(("127.0.0.1", TCP_PORT), timeout=10) as connection:
            connection.sendall(text)
            return connection.recv(1000), connection.getsockname()[1]
    except ConnectionError:
        return b"", 0


until(lambda: say(b"hello")[0] == b"hello")
elb.modify_target_group_attributes(TargetGroupArn=echoes["TargetGroupArn"], Attributes=[{"Key": "proxy_protocol_v2.enabled", "Value": "true"}])
until(lambda: say(b"hello")[0] != b"hello")
heard, port = say(b"hello")
assert heard.startswith(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\1") and heard[24:26] == port.to_bytes(2, "big"), heard

# Datagrams go there as well, and the answer comes back.
def answer(there):
    while True:
        heard, whose = there.recvfrom(1000)
        there.sendto(heard.upper(), whose)


repeats = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
repeats.bind(("127.0.0.1", 0))
threading.Thread(target=answer, args=(repeats,), daemon=True).start()
names = elb.create_target_group(Name="names", Protocol="UDP", Port=53, TargetType="ip", HealthCheckPort=str(echo.getsockname()[1]))["TargetGroups"][0]["TargetGroupArn"]
elb.register_targets(TargetGroupArn=names, Targets=[{"Id": "127.0.0.1", "Port": repeats.getsockname()[1]}])
refused("IncompatibleProtocols", elb.create_listener, LoadBalancerArn=nlb, Protocol="UDP", Port=UDP_PORT, DefaultActions=[{"Type": "forward", "TargetGroupArn": echoes["TargetGroupArn"]}])
elb.create_listener(LoadBalancerArn=nlb, Protocol="UDP", Port=UDP_PORT, DefaultActions=[{"Type": "forward", "TargetGroupArn": names}])
asks = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
asks.settimeout(0.1)
asks.connect(("127.0.0.1", UDP_PORT))


def hears():
    try:
        asks.send(b"hello")
        return asks.recv(1000)
    except (TimeoutError, ConnectionError):
        return b""


until(lambda: hears() == b"HELLO")
elb.delete_load_balancer(LoadBalancerArn=nlb)
elb.delete_target_group(TargetGroupArn=echoes["TargetGroupArn"])
elb.delete_target_group(TargetGroupArn=names)

until(ask_secretly)


# Who has to prove something needs a token that the right key has signed, and that says all it has to.
def encoded(value):
    return base64.urlsafe_b64encode(value).rstrip(b"=")


def openssl(*arguments, **more):
    return subprocess.run(["openssl", *arguments], check=True, capture_output=True, **more).stdout


folder = tempfile.TemporaryDirectory()
for name in ("key", "other"):
    openssl("genrsa", "-out", f"{folder.name}/{name}", "2048")
modulus = bytes.fromhex(openssl("rsa", "-in", f"{folder.name}/key", "-noout", "-modulus").decode().strip().partition("=")[2])
KEYS = {"keys": [{"kty": "RSA", "kid": "1", "alg": "RS256", "use": "sig", "n": encoded(modulus).decode(), "e": "AQAB"}]}
KEYS["keys"].append({"kty": "OKP", "crv": "X25519", "use": "enc", "x": "A" * 43})


def token(key="key", kid="1", **claims):
    said = {"iss": "https://issuer.example", "exp": int(time.time()) + 300, "scope": "read write", **claims}
    text = encoded(json.dumps({"alg": "RS256", "kid": kid, "ver": 1}).encode()) + b"." + encoded(json.dumps(said).encode())
    return (text + b"." + encoded(openssl("dgst", "-sha256", "-sign", f"{folder.name}/{key}", input=text))).decode()


publisher = serve(context=own_tls)
claim = {"Format": "space-separated-values", "Name": "scope", "Values": ["write"]}
check = {"JwksEndpoint": f"https://127.0.0.1:{publisher}/keys", "Issuer": "https://issuer.example", "AdditionalClaims": [claim]}
guarded = [{"Type": "jwt-validation", "Order": 1, "JwtValidationConfig": check}, {"Type": "forward", "Order": 2, "TargetGroupArn": webs}]
paths = [{"Field": "path-pattern", "PathPatternConfig": {"Values": ["/guarded"]}}]
refused("InvalidLoadBalancerAction", elb.create_rule, ListenerArn=listener, Priority=50, Conditions=paths, Actions=guarded)
[made_rule] = elb.create_rule(ListenerArn=made["ListenerArn"], Priority=50, Conditions=paths, Actions=guarded)["Rules"]
assert made_rule["Actions"][0]["JwtValidationConfig"] == check, made_rule


def ask_guarded(said):
    sock = context.wrap_socket(socket.create_connection(("127.0.0.1", TLS_PORT), timeout=10), server_hostname="shop.example")
    connection = http.client.HTTPConnection("shop.example")
    connection.sock = sock
    connection.request("GET", "/guarded", headers={"Authorization": f"Bearer {said}"} if said else {})
    return connection.getresponse().status


# Until the rule reaches the proxy, the default action answers 200 to any token.
until(lambda: ask_guarded(None) == 401)
until(lambda: ask_guarded(token()) == 200)
wrong = [None, "a.b.c", token("other"), token(exp=int(time.time()) - 300), token(iss="https://other.example"), token(scope="read")]
statuses = [ask_guarded(said) for said in wrong]
assert statuses == [401] * len(wrong), statuses
assert ask_secretly().endswith(f" /x shop.example:{TLS_PORT}"), ask_secretly()

# The provider rotates its key.
modulus = bytes.fromhex(openssl("rsa", "-in", f"{folder.name}/other", "-noout", "-modulus").decode().strip().partition("=")[2])
KEYS["keys"][0].update(kid="2", n=encoded(modulus).decode())
rotated = token("other", kid="2")
until(lambda: ask_guarded(rotated) == 200)
assert ask_guarded(token()) == 401

# Of two certificates for a name, a client gets the ECDSA one if it supports that.
by_kind, extra = {}, []
for kind, options in {"RSA": ["rsa:2048"], "ECDSA": ["ec", "-pkeyopt", "ec_paramgen_curve:P-521"]}.items():
    pem = openssl("req", "-x509", "-nodes", "-subj", "/CN=two.example", "-addext", "subjectAltName=DNS:two.example", "-keyout", f"{folder.name}/{kind}", "-newkey", *options)
    by_kind[kind] = ssl.PEM_cert_to_DER_cert(pem.decode())
    extra.append(acm.import_certificate(Certificate=pem, PrivateKey=openssl("pkey", "-in", f"{folder.name}/{kind}"))["CertificateArn"])
    elb.add_listener_certificates(ListenerArn=made["ListenerArn"], Certificates=[{"CertificateArn": extra[-1]}])


def served(version, ciphers="DEFAULT"):
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode, client.maximum_version = False, ssl.CERT_NONE, version
    client.set_ciphers(ciphers)
    client.set_alpn_protocols(["http/1.0"])
    with client.wrap_socket(socket.create_connection(("127.0.0.1", TLS_PORT), timeout=10), server_hostname="two.example") as sock:
        return sock.getpeercert(True)


until(lambda: served(ssl.TLSVersion.TLSv1_3) == by_kind["ECDSA"])
assert served(ssl.TLSVersion.TLSv1_2) == by_kind["ECDSA"]
assert served(ssl.TLSVersion.TLSv1_2, "aRSA") == by_kind["RSA"]

# A client that knows every rule of HTTP/2, and breaks them.
strict = subprocess.run([os.environ["H2SPEC"], "--timeout", "10", "-t", "-k", "-h", "127.0.0.1", "-p", str(TLS_PORT)], capture_output=True, text=True)
assert strict.returncode == 0, strict.stdout[-3000:]
elb.delete_load_balancer(LoadBalancerArn=lb)
for arn in (certificate, *extra):
    acm.delete_certificate(CertificateArn=arn)
for arn in (webs, apis, secrets):
    elb.delete_target_group(TargetGroupArn=arn)
