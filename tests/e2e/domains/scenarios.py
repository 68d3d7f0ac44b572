"""What a user does with domains: scenarios.py SCENARIO DIR ADDRESS, on a host that has a proxy at ADDRESS."""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

SCENARIO, DIR, ADDRESS = sys.argv[1:]
APP = "--image berth-app:1 --port 8080"
ENABLE = f"acme enable --directory https://{ADDRESS}:14000/dir --ca-file ca.pem --email ops@example.test"
SHORT_LIVED = f"acme set --directory https://{ADDRESS}:14001/dir --eab-key-id berth --eab-key-file eab.secret"
RFC_2136 = f"acme set --dns-zone example.test --dns-server {ADDRESS} --tsig-key-name berth --tsig-secret-file"
PROGRAM = f"""#!/bin/sh
[ "$1" = present ] && edit=add || edit=delete
printf 'server {ADDRESS}\\nupdate %s %s 1 TXT "%s"\\nsend\\n' $edit "$2" "$3" | nsupdate -k {DIR}/tsig.key
"""


def run(line: str, text: str = "", fails: bool = False) -> str:
    """Returns standard output, or standard error of a command that must fail."""
    done = subprocess.run(shlex.split(line), input=text, capture_output=True, text=True, timeout=200, check=False)
    assert (done.returncode != 0) == fails, f"{line}: {done.returncode}\n{done.stdout}{done.stderr}"
    return (done.stderr if fails else done.stdout).strip()


def berth(line: str, text: str = "", fails: bool = False) -> str:
    return run(f"{os.environ['BERTH']} {line}", text, fails)


def has(text: str, *parts: str) -> bool:
    assert all(part in text for part in parts), f"{parts} in:\n{text}"
    return True


def until(condition: Callable[[], object], seconds: int = 50) -> None:
    """The default is below the first backoff of a failed order, so only an early retry meets it."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            assert condition()
            return
        except AssertionError as error:
            assert time.monotonic() < deadline, f"{error}\n{berth('domain list')}"
        time.sleep(0.3)


def curl(url: str, options: str = "--cacert root.pem") -> str:
    return run(f"curl -isS --max-time 10 --connect-to ::{ADDRESS}: {options} {url}")


def serves(name: str, revision: str, options: str = "--cacert root.pem") -> None:
    until(lambda: has(curl(f"https://{name}/", options), f"revision={revision}"))


def domains() -> dict[str, Any]:
    return {one["name"]: one for one in json.loads(berth("domain list -o json")).get("domains", [])}


def dns(update: str) -> None:
    run("nsupdate -k tsig.key", f"server {ADDRESS}\nupdate {update}\nsend\n")


def challenges_are_removed() -> None:
    until(lambda: "TXT" not in run(f"dig @{ADDRESS} example.test AXFR").split("SOA")[1].split())


def first_day() -> None:
    berth(ENABLE)
    assert berth(f"up web {APP} -e REVISION=one --domain shop.example.com") == "https://shop.example.com"
    serves("shop.example.com", "one")
    has(curl("http://shop.example.com/a?b=c"), " 301 ", "https://shop.example.com:443/a?b=c")
    has(berth("domain list"), "ACTIVE", "FOUND", "ACME", "(in 89d)")

    assert "AAAA" not in berth("domain list")
    berth("acme set --public-addresses 2001:DB8::1")
    has(berth("domain list"), "Missing DNS record: shop.example.com AAAA 2001:db8::1")
    berth("acme set --public-addresses ''")

    has(berth("domain add web *.example.test", fails=True), "--dns-zone")
    berth(f"{RFC_2136} tsig.secret")
    berth("domain add web *.example.test")
    serves("any.example.test", "one")
    challenges_are_removed()

    berth(SHORT_LIVED)
    serials: dict[str, set[str]] = {"shop.example.com": set(), "any.example.test": set()}

    def are_renewed() -> bool:
        for name, seen in serials.items():
            certificates = curl(f"https://{name}/", "--cacert short-root.pem --write-out %{certs}")
            seen.add(certificates.split("Serial Number:")[1].split()[0])
        return all(len(seen) > 1 for seen in serials.values())

    until(are_renewed, 120)
    berth("acme disable")


def apply(project: str, fails: bool = False, **services: dict[str, Any]) -> str:
    def service(name: str) -> dict[str, Any]:
        return {"image": "berth-app:1", "expose": [8080], "environment": {"REVISION": f"{project}-{name}"}}

    file = {"services": {name: service(name) | more for name, more in services.items()}}
    return berth(f"apply -f - --name {project} --wait -o json", json.dumps(file), fails)


def at(*names: str) -> dict[str, Any]:
    return {"x-berth": {"domain": names}}


def projects() -> None:
    has(apply("shop", fails=True, web=at("a.test") | {"ports": ["443:8080"]}), "cannot publish port 80 or 443")
    has(apply("shop", fails=True, web=at("a.test") | {"expose": [1, 2]}), "domain_port")
    has(apply("shop", fails=True, web=at("a.test"), api=at("A.test")), "also has the domain")

    # A project gives up port 80 for a domain, whose first certificate is from the private CA.
    apply("shop", web={"ports": ["80:8080"]})
    has(berth(f"up site {APP} --domain blog.example.test", fails=True), "shop-web-80 uses port 80")
    apply("shop", web=at("shop.example.com"))
    serves("shop.example.com", "shop-web", "--insecure")
    has(berth("domain list"), "PRIVATE_CA", "berth acme enable")
    berth(ENABLE)
    serves("shop.example.com", "shop-web")

    # The rest needs only a deployer of one cluster.
    key = dict(re.findall(r'"(\w+)": "(.*)"', berth("key create --role deployer --cluster default -o json")))
    os.environ.update(BERTH_ACCESS_KEY_ID=key["accessKeyId"], BERTH_SECRET_ACCESS_KEY=key["secretAccessKey"])
    has(berth("acme disable", fails=True), "AccessDenied")
    has(apply("blog", fails=True, web=at("shop.example.com")), "belongs to the service shop-web")
    apply("blog", web=at("blog.example.com"), admin={})
    berth(f"up site {APP} -e REVISION=one --domain blog.example.test")
    serves("blog.example.com", "blog-web")
    assert berth("up site -e REVISION=two") == "https://blog.example.test"
    serves("blog.example.test", "two")

    # A name that is added by hand is no change to the file, and stays when another moves to its service.
    berth("domain add blog-admin shop.example.test")
    serves("shop.example.test", "blog-admin")
    assert '"update"' not in apply("blog", web=at("blog.example.com"), admin={})
    apply("blog", web={}, admin=at("blog.example.com"))
    serves("blog.example.com", "blog-admin")
    serves("shop.example.test", "blog-admin")
    berth("domain remove blog-admin shop.example.test")
    until(lambda: has(curl("https://shop.example.test/", "--insecure"), " 404"))

    certificate = domains()["shop.example.com"]["certificateArn"]
    berth("compose -p shop down")
    assert list(domains()) == ["blog.example.com", "blog.example.test"]
    apply("shop", web=at("shop.example.com"))
    serves("shop.example.com", "shop-web")
    assert domains()["shop.example.com"]["certificateArn"] == certificate

    for name in ("shop-web", "blog-admin", "site"):
        berth(f"service delete {name} --force")
    until(lambda: not domains() and not berth("load-balancer list -o name"))


def failures() -> None:
    berth(ENABLE)
    missing = "Missing DNS record: new.example.com A"
    has(berth(f"up web {APP} -e REVISION=one --domain new.example.com", fails=True), missing, "validation failed")
    has(berth("domain list"), f"{missing} <public address of a host>", "FAILED", "firewall")
    dns(f"add new.example.com 1 A {ADDRESS}")
    serves("new.example.com", "one")
    berth("acme set --public-addresses 192.0.2.1")
    has(berth("domain list"), f"A 192.0.2.1, but found {ADDRESS}")

    berth(f"{RFC_2136} -", "d3Jvbmc=")
    has(berth("domain add web *.example.test", fails=True), "cannot update the DNS server", "TSIG")
    berth(f"{RFC_2136} tsig.secret")
    serves("any.example.test", "one")

    has(berth("acme set --dns-program ../provider", fails=True), "not a path")
    has(berth("acme set --dns-program provider", fails=True), "not an executable file")
    program = Path("programs/provider")
    program.parent.mkdir()
    program.write_text("#!/bin/sh\necho the token has expired >&2\nexit 1\n")
    program.chmod(0o755)
    berth("acme set --dns-program provider")
    has(berth("domain add web *.eu.example.test", fails=True), "the token has expired")
    program.write_text(PROGRAM)
    berth("domain add web *.eu.example.test")
    serves("any.eu.example.test", "one")
    challenges_are_removed()

    has(berth("domain add web *.eu.example.com", fails=True), "_acme-challenge.eu.example.com CNAME")
    record = domains()["*.eu.example.com"]["records"][1]
    dns(f"add {record['name']} 1 CNAME {record['values'][0]}")
    serves("any.eu.example.com", "one")
    berth("service delete web --force")
    validation_records()


def validation_records() -> None:
    """As on AWS, one record serves a name and its wildcard, and is needed for the first order and for renewals."""
    import boto3

    berth(f"{RFC_2136} tsig.secret")
    berth(SHORT_LIVED)
    acm = boto3.client("acm", region_name="us-east-1", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
    names = {"DomainName": "example.com", "SubjectAlternativeNames": ["*.example.com"]}
    arn = acm.request_certificate(ValidationMethod="DNS", **names)["CertificateArn"]

    def describe() -> dict[str, Any]:
        return acm.describe_certificate(CertificateArn=arn)["Certificate"]

    record, same = (option["ResourceRecord"] for option in describe()["DomainValidationOptions"])
    assert record == same and record["Name"] == "_acme-challenge.example.com.", (record, same)
    until(lambda: has(str(describe()), "record is missing", "PENDING_VALIDATION"))
    dns(f"add {record['Name']} 1 {record['Type']} {record['Value']}")
    until(lambda: describe()["Status"] == "ISSUED")
    first = describe()["Serial"]
    until(lambda: describe()["Serial"] != first)
    dns(f"delete {record['Name']}")
    until(lambda: has(str(describe()), "record is missing", "EXPIRED"), 120)
    challenges_are_removed()


serve = Path(__file__).resolve().parent.parent / "pebble/serve.sh"
os.chdir(DIR)
os.environ.update(no_proxy="*", NO_PROXY="*", AWS_EC2_METADATA_DISABLED="true")
with subprocess.Popen([serve, DIR, ADDRESS, ADDRESS]) as servers:
    try:
        berth(f"acme set --resolver {ADDRESS}")
        until(Path("env").exists, 120)
        {"first_day": first_day, "projects": projects, "failures": failures}[SCENARIO]()
    finally:
        servers.kill()
