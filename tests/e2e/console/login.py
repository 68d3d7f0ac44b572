"""People log in to the console and the CLI with tests/oidc/provider.mjs: login.py SETTINGS, which tests/e2e/login.rs writes."""

import contextlib
import json
import os
import re
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import botocore.session
from browser import Browser
from questions import AXE

given = SimpleNamespace(**json.loads(sys.argv[1]))
scratch = Path(given.scratch)
CONSOLE, OTHER = given.consoles
CALLBACK = f"http://127.0.0.1:{given.port}/callback"
SECRET = Path(given.secret_file).read_text()
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
cleanup = contextlib.ExitStack()


def fetch(url: str, body: str | None = None, **headers: str) -> tuple[int, str]:
    request = urllib.request.Request(url, body and body.encode(), {"x-berth-console": "1", **headers})
    try:
        return 200, opener.open(request, timeout=60).read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def provider(**settings: Any) -> dict[str, Any]:
    return json.loads(fetch(given.control, json.dumps(settings))[1])


def start(person: str, command: str, program: str = given.berth, **more: str) -> subprocess.Popen[str]:
    """Runs a command on a person's own machine. `key` has the administrator's access key."""
    own = {"BERTH_HOME": given.admin_home, "BERTH_ENDPOINTS": ",".join(given.endpoints)} if person == "key" else {}
    environment = {"PATH": os.environ["PATH"], "HOME": str(scratch / person), **own, **more}
    process = subprocess.Popen([program, *command.split()], env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    cleanup.callback(process.kill)
    return process


def finish(process: subprocess.Popen[str], expected: str = "", code: int = 0) -> str:
    output = process.communicate(timeout=120)[0]
    assert process.returncode == code and expected in output and SECRET not in output, (process.args, process.returncode, output)
    return output


def berth(person: str, command: str, expected: str = "", code: int = 0) -> str:
    return finish(start(person, command), expected, code)


def await_end(person: str) -> None:
    browser.retry(f"{person}'s session ends", lambda: "run `berth login`" in start(person, "whoami").communicate()[0])


def until(source: str) -> None:
    """Like Browser.until, but across redirects, which abort a script."""
    while True:
        try:
            browser.until(source, source)
            return
        except AssertionError as error:
            if not str(error).startswith("Runtime.evaluate:"):
                raise


def see(text: str) -> None:
    until(f"document.body?.innerText.includes({json.dumps(text)})")


def click(selector: str) -> None:
    until(f"document.readyState === 'complete' && !!document.querySelector('{selector}')")
    browser.script(f"setTimeout(() => document.querySelector('{selector}').click())")


def visit(url: str) -> None:
    browser.call("Page.navigate", url="about:blank")
    until("location.href === 'about:blank'")
    browser.call("Network.clearBrowserCookies")
    browser.call("Page.navigate", url=url)


def sign_in(person: str) -> None:
    until("!!document.querySelector('[name=login]')")
    browser.script(f"document.querySelector('[name=login]').value = '{person}'")
    click("[type=submit]")


def begin(person: str, flags: str = "", **environment: str) -> subprocess.Popen[str]:
    process = start(person, f"{first_login} --port {given.port} {flags}", **environment)
    lines = [process.stdout.readline().strip() for _ in range(2)]
    assert lines[1].startswith(given.issuer), lines
    visit(lines[1])
    return process


def log_in(person: str, expected: str, code: int = 0, flags: str = "") -> None:
    process = begin(person, flags)
    assert "not the login" in fetch(f"{CALLBACK}?state=other&code=other")[1]
    sign_in(person)
    finish(process, expected, code)


def configure() -> str:
    """Returns the arguments of a person's first login."""
    berth("key", "login --device", "not configured", 1)
    berth("dave", f"login {given.endpoints[0]}", "CA is not known", 2)
    berth("key", "cluster create shop")
    mappings = "--map admins=admin --map developers=deployer:shop --map developers=viewer --map staff=viewer"
    client = f"--issuer {given.issuer} --client-id berth --client-secret-file {given.secret_file}"
    shown = berth("key", f"sso configure {client} {mappings} --console-url {CONSOLE}", f"{CONSOLE}/console/")
    provider(redirectUris=[f"{CONSOLE}/console/", CALLBACK])
    return re.search(r"berth (login \S+ --ca-pin \S+)", shown)[1]


def console() -> None:
    visit(f"{CONSOLE}/console/#/services")
    see("Log in with single sign-on")
    browser.script(Path(given.axe).read_text())
    assert not (violations := browser.script(AXE)), violations
    browser.picture(scratch / "login.png")
    click(".sso")
    sign_in("bob")
    see("bob@example.com")
    assert browser.script("location.href") == f"{CONSOLE}/console/#/services"
    until("!/connecting|Loading/.test(document.body.innerText)")
    click(".who summary")
    see("sso-cluster-deployer/bob@example.com")
    browser.picture(scratch / "person.png")
    browser.script("{ const role = document.querySelector('.who select'); role.value = 'viewer'; role.dispatchEvent(new Event('change')); }")
    until("document.querySelector('.who')?.textContent.includes('sso-viewer/bob')")
    cookie = "; ".join(f"{one['name']}={one['value']}" for one in browser.call("Network.getCookies")["cookies"])
    assert "bob@example.com" in fetch(f"{OTHER}/console/session", cookie=cookie)[1]
    assert "does not have that role" in fetch(f"{OTHER}/console/login", '{"role": "admin"}', cookie=cookie)[1]
    browser.script("window.isOld = true")
    click(".who button")
    until("!window.isOld")
    see("Log in with single sign-on")
    browser.retry("a copy of the cookie ends too", lambda: fetch(f"{OTHER}/console/session", cookie=cookie)[0] == 401)
    assert not browser.faults, browser.faults


def refusals() -> None:
    assert "not enabled for this address" in fetch(f"{OTHER}/console/sso", json.dumps(f"{OTHER}/console/"))[1]
    # One controller starts a login and another completes it. Nothing listens at the callback, so the code is unused.
    started = json.loads(fetch(f"{CONSOLE}/console/sso", json.dumps(CALLBACK))[1])
    visit(started["url"])
    sign_in("carol")
    until("location.protocol === 'chrome-error:'")
    query = browser.call("Page.getFrameTree")["frameTree"]["frame"]["unreachableUrl"].split("?")[1]
    proof = json.dumps({"ticket": started["ticket"], "callbackQuery": query})
    assert "carol@example.com" in fetch(f"{OTHER}/console/login", proof)[1]
    assert "invalid_grant" in fetch(f"{CONSOLE}/console/login", proof)[1], "the code was replayed"
    for claims, expected, code in [({"aud": "other"}, "incorrect audience", 1), ({"exp": 1}, "has expired", 3), ({"nonce": "other"}, "incorrect nonce", 1)]:
        provider(idTokenClaims=claims)
        log_in("alice", expected, code)
    provider(idTokenClaims=None)
    log_in("dave", "dave@example.com has no role", 1)
    process = begin("bob", "--device")
    click("[name=abort]")
    finish(process, "access_denied", 1)
    berth("dave", f"login {given.endpoints[0]} --ca-pin sha256:{'0' * 64} --device", "does not match the pin", 3)


def cli() -> None:
    log_in("alice", "Logged in as alice@example.com with the role admin")
    berth("alice", "sso sessions", "alice@example.com")
    process = begin("bob", SSH_CONNECTION="test")
    click("#confirm")
    sign_in("bob")
    finish(process, "with the role deployer:shop")
    berth("bob", "whoami", "bob@example.com")
    berth("bob", "service list")
    berth("bob", "iam simulate ecs:UpdateService", "allowed")
    berth("bob", "service list -C default", "not authorized", 1)
    berth("bob", "sso configure --map developers=admin", "only an administrator", 1)
    assert SECRET not in (scratch / "bob/.config/berth/config.toml").read_text()
    # A tool that has these credentials cannot get the person's other roles from the console.
    own = json.loads(berth("bob", "credentials"))
    name = opener.open(urllib.request.Request(f"{CONSOLE}/console/logout", b"{}", {"x-berth-console": "1"})).headers["set-cookie"].split("=")[0]
    cookie = f"{name}={own['AccessKeyId']}.{own['SecretAccessKey']}.{own['SessionToken']}"
    assert [fetch(f"{CONSOLE}/console/{path}", body, cookie=cookie)[0] for path, body in [("session", None), ("login", '{"role": "viewer"}')]] == [200, 401]


def aws_tools() -> None:
    (scratch / "config").write_text(f"[default]\nregion = us-east-1\ncredential_process = {given.berth} credentials\n")
    command = f"--endpoint-url {CONSOLE} ssm put-parameter --name /shop/colour --value red --type String"
    finish(start("bob", command, given.aws, AWS_CONFIG_FILE=str(scratch / "config"), AWS_EC2_METADATA_DISABLED="true"), "Version")
    events = ["ssm:PutParameter", "berth:Login", "ConsoleLogin"]
    browser.retry("the trail names the person", lambda: all(map(berth("key", "audit --user bob@example.com").__contains__, events)))


def own_role() -> None:
    own = json.loads(berth("alice", "credentials"))
    iam = botocore.session.get_session().create_client(
        "iam", "us-east-1", endpoint_url=CONSOLE,
        aws_access_key_id=own["AccessKeyId"], aws_secret_access_key=own["SecretAccessKey"], aws_session_token=own["SessionToken"])
    arn = iam.create_open_id_connect_provider(Url=given.issuer, ClientIDList=["berth"])["OpenIDConnectProviderArn"]
    trust = {"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": arn},
             "Condition": {"StringEquals": {f"{given.issuer.removeprefix('https://')}:aud": "berth"}}}
    role = iam.create_role(RoleName="support", AssumeRolePolicyDocument=json.dumps({"Statement": trust}))["Role"]["Arn"]
    berth("alice", "sso configure --map staff=role/support", "has no policy", 1)
    iam.attach_role_policy(RoleName="support", PolicyArn="arn:aws:iam::aws:policy/AmazonECS_FullAccess")
    berth("alice", "sso configure --map staff=role/support:shop")
    log_in("carol", "with the role role/support:shop", flags="--role role/support:shop")
    berth("carol", "service list")
    berth("carol", "service list -C default", "session policy", 1)
    rows = [({"aud": "other", "azp": "berth"}, 200, "<Audience>berth<"), ({"aud": "other"}, 400, ">InvalidIdentityToken<"), ({"exp": 1}, 400, ">ExpiredTokenException<")]
    for claims, status, expected in rows:
        form = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleArn": role, "RoleSessionName": "ci"}
        form["WebIdentityToken"] = provider(idTokenClaims=claims)["idToken"]
        response = fetch(CONSOLE, urllib.parse.urlencode(form))
        assert response[0] == status and expected in response[1], response
    provider(idTokenClaims=None)


def sessions() -> None:
    def alice() -> dict[str, Any]:
        return next(one for one in json.loads(berth("key", "sso sessions -o json"))["sessions"] if one["subject"] == "alice")

    provider(down=True)
    berth("key", "sso configure --refresh-interval 1s")
    browser.retry("the outage is shown", lambda: "503" in alice().get("refreshError", ""))
    berth("alice", "cluster list", "shop")
    berth("alice", "login --device", "IDPCommunicationError", 1)
    provider(down=False, users={"alice": ["admins"], "bob": ["staff"]})
    await_end("bob")
    await_end("carol")
    # The second refresh needs the rotated token of the first.
    times: set[str] = set()
    browser.retry("the session is refreshed twice", lambda: times.add(alice()["refreshedAt"]) or len(times) > 2)
    revoked = provider()["grants"].get("revoked", 0)
    berth("alice", "logout", "Logged out alice@example.com")
    assert provider()["grants"].get("revoked") == revoked + 1
    assert "alice" not in berth("key", "sso sessions")
    berth("carol", "logout", "Logged out")


scratch.mkdir()
with cleanup, Browser() as browser:
    for address in (CONSOLE, CALLBACK, given.issuer):
        browser.network.expose(address)
    # The provider's CA exists only for this test.
    browser.call("Security.setIgnoreCertificateErrors", ignore=True)
    first_login = configure()
    for step in (console, refusals, cli, aws_tools, own_role, sessions):
        step()
