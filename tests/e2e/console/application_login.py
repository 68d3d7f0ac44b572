"""Users log in to applications: application_login.py SCENARIO SETTINGS, which tests/e2e/application_login.rs writes."""

import contextlib
import copy
import itertools
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urljoin, urlsplit

import botocore.session
from botocore.exceptions import ClientError
from browser import Browser
from isolation import relay, spawn

given = SimpleNamespace(**json.loads(sys.argv[2]))
VERIFY = Path(__file__).resolve().parents[2] / "oidc/verify.mjs"
SECRET = Path(given.secret_file).read_text()
APP, WIKI, DOCS = f"https://app.localhost:{given.port}", "https://wiki.localhost", "https://docs.localhost"
CALLBACK = "/oauth2/idpresponse"
IDENTITY, DATA, TOKEN = "x-amzn-oidc-identity", "x-amzn-oidc-data", "x-amzn-oidc-accesstoken"
FORGED = [f"-H{name}: forged" for name in (IDENTITY, DATA, TOKEN, "X_Amzn_Oidc_Identity")]
OIDC = {
    "Issuer": given.issuer, "AuthorizationEndpoint": f"{given.issuer}/auth", "TokenEndpoint": f"{given.issuer}/token",
    "UserInfoEndpoint": f"{given.issuer}/me", "ClientId": "berth", "ClientSecret": SECRET,
    "Scope": "openid email groups offline_access", "AuthenticationRequestExtraParams": {"prompt": "consent"},
}
FIXED = {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "ContentType": "text/plain", "MessageBody": "inside"}}
# Successive requests go to different proxies, through the relay and through hyper.
WAYS = list(itertools.product(["--http1.1", "--http2"], given.proxies))
ways = itertools.cycle(WAYS)
session = botocore.session.get_session()
elb, acm, stacks = (session.create_client(name, "us-east-1", endpoint_url=given.endpoint) for name in ("elbv2", "acm", "cloudformation"))


class Echo(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/plain")
        self.end_headers()
        self.wfile.write(json.dumps({"path": self.path} | {name.lower(): ",".join(self.headers.get_all(name)) for name in self.headers}).encode())

    def log_message(self, *_: object) -> None:
        pass


class User:
    """A client with cookies, which follows no redirect by itself."""

    def __init__(self, name: str = "alice") -> None:
        self.name = name
        self.cookies: dict[str, dict[str, str]] = {}

    def get(self, url: str, *options: str) -> SimpleNamespace:
        jar = self.cookies.setdefault(urlsplit(url).netloc, {})
        if not url.startswith(given.issuer):
            version, proxy = next(ways)
            options = (version, "--connect-to", f"::{proxy}:", *options)
        head, _, body = curl(url, "-i", "-HCookie: " + "; ".join(map("=".join, jar.items())), *options).partition("\n\n")
        response = SimpleNamespace(status=int(head.split()[1]), body=body, location="")
        for name, _, value in (line.partition(": ") for line in head.splitlines()):
            if name.lower() == "location":
                response.location = urljoin(url, value)
            if name.lower() == "set-cookie":
                jar.update([value.split(";")[0].split("=", 1)])
        return response

    def expect(self, url: str, status: int, text: str = "", *options: str) -> SimpleNamespace:
        response = self.get(url, *options)
        assert response.status == status and text in response.body + response.location, (url, status, text, response)
        return response

    def awaits(self, url: str, status: int, text: str = "") -> None:
        until(lambda: [self.expect(url, status, text) for _ in WAYS])

    def callback(self, url: str) -> str:
        """Logs in at the provider, and returns the URL to which it redirects."""
        url = self.expect(url, 302, given.issuer).location
        while url.startswith(given.issuer):
            url = self.get(url).location or self.expect(url, 303, "", f"-dlogin={self.name}").location
        return url

    def log_in(self, url: str) -> "User":
        assert self.expect(self.callback(url), 302).location == url
        return self

    def headers(self, url: str, *options: str) -> dict[str, str]:
        return json.loads(self.expect(url, 200, '"path"', *options).body)


def run(*line: str, text: str = "", fails: bool = False) -> str:
    done = subprocess.run(line, input=text, capture_output=True, text=True, timeout=300, check=False)
    assert (done.returncode != 0) == fails and SECRET not in done.stdout + done.stderr, done
    return done.stderr if fails else done.stdout


def curl(url: str, *options: str) -> str:
    return run("curl", "-ksS", "--noproxy", "*", "--path-as-is", "--max-time", "60", *options, url)


def berth(line: str, text: str = "", error: str = "") -> str:
    output = run(given.berth, *line.split(), text=text, fails=bool(error))
    assert error in output, output
    return output


def provider(**settings: Any) -> dict[str, Any]:
    return json.loads(curl(given.control, "-d", json.dumps(settings)))


def until(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + 90
    while True:
        try:
            found = condition()
            assert found
            return found
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def refused(text: str, call: Callable[..., object], **request: Any) -> None:
    try:
        call(**request)
    except ClientError as error:
        assert text in str(error) and SECRET not in str(error), error
    else:
        raise AssertionError(f"accepted: {text}")


def serve_echo(group: str) -> None:
    server = ThreadingHTTPServer((urlsplit(given.issuer).hostname, 0), Echo)
    spawn(server.serve_forever)
    elb.register_targets(TargetGroupArn=group, Targets=[{"Id": server.server_address[0], "Port": server.server_port}])


def actions(last: dict[str, Any], **changes: Any) -> list[dict[str, Any]]:
    config = {name: value for name, value in (OIDC | changes).items() if value is not None}
    return [{"Type": "authenticate-oidc", "Order": 1, "AuthenticateOidcConfig": config}, last | {"Order": 2}]


def path_is(*patterns: str) -> list[dict[str, Any]]:
    return [{"Field": "path-pattern", "Values": list(patterns)}]


def browse(url: str, expected: str) -> None:
    """Chromium starts a login on one proxy, finishes it on the other, and uses the session on the first."""
    port, proxies, connections = urlsplit(url).port or 443, list(given.proxies), []

    def accept(listener: socket.socket) -> None:
        while True:
            connections.append(listener.accept()[0])
            spawn(relay, connections[-1], (proxies[0], port))

    def switch() -> None:
        proxies.reverse()
        for connection in connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    with Browser() as browser:
        browser.call("Security.setIgnoreCertificateErrors", ignore=True)
        browser.network.expose(given.issuer)
        if browser.network.isolated:
            spawn(accept, browser.network.run(socket.create_server, ("127.0.0.1", port)))
        browser.call("Page.navigate", url=url)
        until(lambda: browser.script("document.querySelector('input[name=login]').value = 'alice'"))
        switch()
        browser.script("document.querySelector('button').click()")
        until(lambda: expected in browser.script("document.body.innerText"))
        assert browser.script("[location.href, document.cookie]") == [url, ""]
        switch()
        until(lambda: expected in browser.script("fetch(location.href).then(response => response.text())"))


def action() -> None:
    provider(redirectUris=[site + CALLBACK for site in (APP, WIKI, DOCS)])
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=app.localhost"
    run(*request.split(), "-addext", f"subjectAltName=DNS:app.localhost,IP:{given.proxies[0]}")
    certificate = acm.import_certificate(Certificate=Path("cert.pem").read_bytes(), PrivateKey=Path("key.pem").read_bytes())
    balancer = elb.create_load_balancer(Name="app")["LoadBalancers"][0]["LoadBalancerArn"]
    group = elb.create_target_group(Name="app", Protocol="HTTP", Port=80, TargetType="ip")["TargetGroups"][0]["TargetGroupArn"]
    serve_echo(group)
    forward = {"Type": "forward", "TargetGroupArn": group}
    settings = {"LoadBalancerArn": balancer, "Port": given.port, "DefaultActions": actions(forward)}
    refused("HTTPS", elb.create_listener, Protocol="HTTP", **settings)
    [made] = elb.create_listener(Protocol="HTTPS", Certificates=[{"CertificateArn": certificate["CertificateArn"]}], **settings)["Listeners"]
    defaults = {"SessionCookieName": "AWSELBAuthSessionCookie", "SessionTimeout": 604800, "OnUnauthenticatedRequest": "authenticate"}
    assert made["DefaultActions"][0] == actions(forward, ClientSecret=None, **defaults)[0], made
    create_rules(made["ListenerArn"], forward)
    browse(f"{APP}/a?b=c", f'"{IDENTITY}": "alice"')
    identity_headers(balancer)
    bad_logins()
    refreshes()


def create_rules(listener: str, forward: dict[str, Any]) -> None:
    rules = {
        "/public/*": [forward],
        "/allow": actions(forward, OnUnauthenticatedRequest="allow"),
        "/deny": actions(forward, OnUnauthenticatedRequest="deny"),
        "/short": actions(forward, SessionTimeout=1),
        "/other": actions(forward, TokenEndpoint=f"{given.issuer}/token?other", ClientSecret="wrong"),
    }
    for priority, (path, some) in enumerate(rules.items(), 1):
        rule = elb.create_rule(ListenerArn=listener, Priority=priority, Conditions=path_is(path), Actions=some)["Rules"][0]["RuleArn"]
    kept = {"ClientSecret": None, "UseExistingClientSecret": True}
    elb.modify_listener(ListenerArn=listener, DefaultActions=actions(forward, **kept))
    for text, changes in {
        "when TokenEndpoint changes": kept,
        "ClientSecret must be": {"ClientSecret": None},
        "both": {"UseExistingClientSecret": True},
        "https URL": {"TokenEndpoint": given.control},
        "SessionTimeout": {"SessionTimeout": 604801},
        "SessionCookieName": {"SessionCookieName": "a; Domain=b"},
        "none of": {"AuthenticationRequestExtraParams": {"redirect_uri": APP}},
    }.items():
        refused(text, elb.modify_rule, RuleArn=rule, Actions=actions(forward, **changes))
    refused("HTTPS", elb.modify_listener, ListenerArn=listener, Protocol="HTTP", DefaultActions=[forward])
    login = actions(FIXED, ClientSecret={"Ref": "Secret"}, SessionCookieName="Stack", SessionTimeout="3600")
    properties = {"ListenerArn": listener, "Priority": 9, "Conditions": path_is("/stack"), "Actions": login}
    template = {
        "Parameters": {"Secret": {"Type": "String", "NoEcho": True}},
        "Resources": {"Rule": {"Type": "AWS::ElasticLoadBalancingV2::ListenerRule", "Properties": properties}},
    }
    stacks.create_stack(StackName="login", TemplateBody=json.dumps(template), Parameters=[{"ParameterKey": "Secret", "ParameterValue": SECRET}])
    until(lambda: User().log_in(f"{APP}/stack").expect(f"{APP}/stack", 200, "inside"))
    User().awaits(f"{APP}/allow", 200)
    assert "ClientSecret" not in str(elb.describe_rules(ListenerArn=listener))


def identity_headers(balancer: str) -> None:
    alice = User().log_in(f"{APP}//elsewhere.localhost/a")
    for user, path, status, name in [
        (User(), "/", 302, None), (User(), "/deny", 401, None), (User(), "/public/..%2Fa", 302, None),
        (User(), "/allow", 200, None), (alice, "/public/a", 200, None), (alice, "/other", 302, None),
        (alice, "/", 200, "alice"), (alice, "/deny", 200, "alice"), (alice, "/allow", 200, "alice"),
    ]:
        for _ in WAYS:
            body = user.expect(APP + path, status, "", *FORGED).body
            assert "forged" not in body and (status != 200 or json.loads(body).get(IDENTITY) == name), body
    alice.expect(APP, 302, "", "-HHost: other.localhost")
    seen = alice.headers(APP, "--http1.1", f"-HConnection: {DATA}")
    assert json.loads(curl(OIDC["UserInfoEndpoint"], f"-HAuthorization: Bearer {seen[TOKEN]}"))["sub"] == "alice"
    keys = f"https://{given.proxies[0]}:{given.port}/oauth2/keys"
    settings = json.dumps({"albArn": balancer, "issuer": given.issuer, "clientId": "berth", "jwksUri": keys})
    verify = ["env", "NODE_EXTRA_CA_CERTS=cert.pem", "node", str(VERIFY), given.modules, settings]
    assert json.loads(until(lambda: run(*verify, text=seen[DATA])))["email"] == "alice@example.com"
    assert seen[DATA].endswith("==")


def bad_logins() -> None:
    user = User()
    for text, claims in {"audience": {"aud": "other"}, "expired": {"exp": 1}, "issuer": {"iss": APP}, "nonce": {"nonce": "a"}, "subject": {"sub": "bob"}}.items():
        provider(idTokenClaims=claims)
        user.expect(user.callback(APP), 401, text)
    users = provider(idTokenClaims=None)["users"]
    user.expect(user.callback(f"{APP}/other"), 401, "invalid_client")
    callback, stranger = user.callback(APP), User("nobody")
    stranger.expect(stranger.callback(APP), 401, "access_denied")
    stranger.expect(callback, 401, "did not start")
    copy.deepcopy(user).expect(callback, 302)
    user.expect(callback, 401, "invalid_grant")
    user.expect(f"{APP}/deny", 401)
    user.log_in(f"{APP}/short").awaits(f"{APP}/deny", 302)
    provider(users=users | {"large": ["x" * 10_000], "huge": ["x" * 12_000]})
    User("large").log_in(f"{APP}/").awaits(APP, 200, '"large"')
    user = User("huge")
    user.expect(user.callback(APP), 500, "11264 bytes")


def refreshes() -> None:
    users = provider(accessTokenSeconds=2)["users"]
    # On a busy machine, such a token can expire before the controller uses it.
    alice, bob = until(lambda: [User(name).log_in(f"{APP}/") for name in ("alice", "bob")])
    provider(down=True)
    for user in (alice, bob):
        user.awaits(APP, 500, "503")
    grants = provider(down=False, accessTokenSeconds=3600, users={"alice": []})["grants"]
    # The provider revokes a session whose refresh token is used twice.
    tabs = [copy.deepcopy(alice) for _ in range(8)]
    assert len(set(ThreadPoolExecutor(8).map(lambda tab: tab.headers(APP)[TOKEN], tabs))) == 1
    assert all(tab.cookies != alice.cookies for tab in tabs)
    bob.expect(APP, 302)
    assert provider(users=users)["grants"]["refresh_token"] == grants.get("refresh_token", 0) + 1


def services() -> None:
    up = "up wiki --image berth-app:1 --port 8080 --domain wiki.localhost --login"
    berth(up, error="berth sso configure")
    berth(f"sso configure --issuer {given.issuer} --client-id berth --client-secret-file {given.secret_file} --map admins=admin --refresh-interval 2s")
    berth(up)
    User().awaits(WIKI, 302, given.issuer)
    browse(f"{WIKI}/", "revision=")
    alice, carol = User().log_in(f"{WIKI}/"), User("carol")
    carol.expect(carol.callback(WIKI), 403, "groups")
    service = json.loads(berth("up wiki --set A=1 -o json"))["service"]
    User().awaits(service["activeConfigurations"][0]["ingressPaths"][0]["endpoint"], 403, "HTTPS")
    User().awaits(WIKI, 302)
    for group in elb.describe_target_groups()["TargetGroups"]:
        if group["TargetGroupName"].startswith("ecs-gw"):
            serve_echo(group["TargetGroupArn"])
    seen = until(lambda: alice.headers(WIKI, *FORGED))
    assert seen[IDENTITY] == "alice" and DATA in seen and TOKEN not in seen, seen
    berth("up wiki --login=staff,guests")
    alice.awaits(WIKI, 302)
    carol.log_in(f"{WIKI}/").expect(WIKI, 200)
    provider(users=provider()["users"] | {"carol": []})
    carol.awaits(WIKI, 302)

    def apply(settings: dict[str, Any], error: str = "", ports: str = "expose") -> None:
        docs = {"image": "berth-app:1", ports: [8080], "x-berth": {"domain": "docs.localhost"} | settings}
        berth("apply -f - --name docs --wait", json.dumps({"services": {"docs": docs}}), error)

    apply({"login": True}, "bypass", "ports")
    apply({"login": ""}, "true, false or a list")
    apply({"login": True, "public_paths": ["/healthz"]})
    User().awaits(f"{DOCS}/healthz", 200)
    for path in ("/", "/healthz2", "/healthz/../", "/healthz/..%2f"):
        User().expect(DOCS + path, 302)
    for settings, status in [({"login": True}, 302), ({}, 200), ({"login": ["*"]}, 302)]:
        apply(settings)
        User().awaits(DOCS, status)
    Path("cookies").write_text(json.dumps(User().log_in(f"{APP}/stack").cookies))


def rotated() -> None:
    alice = User()
    alice.cookies = json.loads(Path("cookies").read_text())
    alice.awaits(f"{APP}/stack", 302)
    alice.log_in(f"{APP}/stack").expect(f"{APP}/stack", 200, "inside")
    dave = User("dave").log_in(f"{DOCS}/")
    dave.awaits(DOCS, 200)
    berth("sso disable")
    dave.awaits(DOCS, 503, "no identity provider")
    User().awaits(WIKI, 503, "no identity provider")
    berth("up wiki --no-login")
    User().awaits(WIKI, 200)


os.makedirs(given.scratch, exist_ok=True)
os.chdir(given.scratch)
{"action": action, "services": services, "rotated": rotated}[sys.argv[1]]()
