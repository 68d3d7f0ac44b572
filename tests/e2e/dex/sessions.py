"""One person logs in to Dex three times: with a device code, and in two browsers. The argument has the settings."""

import html
import json
import os
import pathlib
import re
import ssl
import subprocess
import sys
import time
import urllib.parse
import urllib.request

SETTINGS = json.loads(sys.argv[1])
DEX_PORT, CALLBACK_PORT = SETTINGS["ports"]
ISSUER = f"https://127.0.0.1:{DEX_PORT}"
ADMIN = SETTINGS["admin_home"]
# The bcrypt hash of "password".
HASH = "$2a$10$2b2cU8CPhOTaGrs1HRQuAueS7JTT5ZHsHSzYiFPm1leZck7Mc8T4W"
CONFIG = {
    "issuer": ISSUER,
    "storage": {"type": "memory"},
    "web": {"https": f"127.0.0.1:{DEX_PORT}", "tlsCert": "cert.pem", "tlsKey": "key.pem"},
    "staticClients": [
        {"id": "berth", "name": "Berth", "secret": "s3cret", "redirectURIs": [f"http://127.0.0.1:{CALLBACK_PORT}/callback", "/device/callback"]}
    ],
    "enablePasswordDB": True,
    "staticPasswords": [
        {"email": f"{name}@example.test", "hash": HASH, "username": name, "userID": name, "groups": groups} for name, groups in [("ops", ["ops"]), ("guest", [])]
    ],
}
browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="ca.pem")))


def start(home, line):
    variables = {**os.environ, "BERTH_HOME": os.path.abspath(home)}
    return subprocess.Popen([SETTINGS["berth"], *line.split()], env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def succeeds(home, line):
    command = start(home, line)
    print(command.communicate(timeout=60)[0], flush=True)
    return command.returncode == 0


def until(condition):
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def log_in(home, flag, name="ops"):
    """Submits the first form of each page until there is none. Returns what the command prints at its end."""
    command = start(home, f"login {SETTINGS['endpoint']} --ca {SETTINGS['ca']} {flag}")
    page = browser.open(next(line.strip() for line in command.stdout if ISSUER in line))
    while form := re.search(r"<form(.*?)</form>", page.read().decode(), re.DOTALL):
        action = "".join(re.findall(r'action="(.*?)"', form[1]))
        fields = dict(re.findall(r'name="(\w+)"[^>]*value="(.*?)"', form[1]), login=f"{name}@example.test", password="password")
        page = browser.open(urllib.parse.urljoin(page.url, html.unescape(action)), urllib.parse.urlencode(fields).encode())
    return command.communicate(timeout=60)[0]


def refreshed_at():
    return {it["id"]: it["refreshedAt"] for it in json.loads(start(ADMIN, "sso sessions -o json").communicate()[0]).get("sessions", [])}


def all_are_refreshed(count):
    before = refreshed_at()
    until(lambda: not before.items() & refreshed_at().items())
    assert len(refreshed_at()) == count, refreshed_at()


pathlib.Path("dex.json").write_text(json.dumps(CONFIG))
pathlib.Path("secret").write_text("s3cret")
dex = subprocess.Popen([SETTINGS["dex"], "serve", "dex.json"])
try:
    until(lambda: succeeds(ADMIN, f"sso configure --issuer {ISSUER} --client-id berth --client-secret-file secret --map ops=viewer --refresh-interval 10s"))
    in_browser = f"--browser --port {CALLBACK_PORT}"
    for count, (home, flag) in enumerate([("server", "--device"), ("laptop", in_browser), ("desktop", in_browser)], 1):
        assert "ops@example.test" in log_in(home, flag)
        all_are_refreshed(count)
    assert succeeds("desktop", "logout")
    all_are_refreshed(2)
    assert succeeds("server", "cluster list") and succeeds("laptop", "cluster list")
    assert "the provider sent no claim `groups`" in log_in("guest", in_browser, "guest")
    # A new Dex knows none of the tokens.
    dex.kill()
    dex.wait()
    dex = subprocess.Popen(dex.args)
    until(lambda: not refreshed_at())
finally:
    dex.kill()
