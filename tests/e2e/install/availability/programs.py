"""Runs the built-in ingress programs as the leader does: programs.py BERTH NAMED."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from providers import FLOATING_IP, NAME, READ_ONLY, TOKEN, TSIG_SECRET, Bind, Cloudflare, DigitalOcean, Hetzner

BERTH, NAMED = sys.argv[1:]
RECORDS = {"zone": "example.com", "names": NAME, "ttl": "60"}


def program(name, options, default_token=TOKEN):
    def publish(*numbers, token=default_token, error="", **more):
        hosts = [{"name": f"m{n}", "address": f"10.0.0.1{n}", "publicAddresses": [f"203.0.113.1{n}", f"2001:db8::{n}"]} for n in numbers]
        hosts += [{"name": "private", "publicAddresses": []}] if "private" in error else []
        request = json.dumps({"hosts": hosts, "holder": hosts[0], "options": options | more, "token": token})
        done = subprocess.run([BERTH, "ingress", "run", name], input=request, capture_output=True, text=True, check=False)
        assert bool(done.returncode) == bool(error) and error in done.stderr and token not in done.stderr, done

    return publish


def errors_and_limits(api, publish):
    publish(2)
    publish(2, token="has-expired", error="401 Unauthorized: unable to authenticate")
    publish(2, token=READ_ONLY, error="the token is read-only")
    api.outage = [502]
    publish(2, error="502 Bad Gateway")
    api.outage, api.calls = [429, 503], []
    publish(2)
    assert api.calls[1] - api.calls[0] >= (api.retry_after or 1)
    api.remaining = 0
    publish(3)
    api.outage, api.calls, api.retry_after = [429], [], 300
    publish(3, error="429 Too Many Requests")
    assert len(api.calls) == 1


def floating_ip(name, api):
    publish = program(name, {"api-url": api.url, "floating-ip": FLOATING_IP})
    publish(1, 2, 3)
    assert api.holder == 1
    # A host that could not take over is reported, and does not keep the address from moving.
    publish(2, 4, error="matches host m4")
    assert api.holder == 2
    api.assign(1)
    publish(3)
    assert api.holder == 3
    api.is_broken = True
    publish(1, error='the assignment ended as "error')
    api.is_broken = False
    publish(1, error="198.51.100.8", **{"floating-ip": "198.51.100.8"})
    errors_and_limits(api, publish)


def cloudflare():
    kept = [{"type": "TXT", "content": "kept"}, {"type": "CNAME", "name": "www.example.com", "content": "shop"}]
    api = Cloudflare({"type": "A", "content": "192.0.2.9", "proxied": True}, *kept)
    publish = program("cloudflare", {"api-url": api.url, **RECORDS})

    def contents():
        return sorted(record["content"] for record in api.records.values())

    publish(1, ipv6="true")
    assert contents() == ["2001:db8::1", "203.0.113.11", "kept", "shop"]
    publish(2, 3, names=f"www.example.com,{NAME}", error="already exists")
    assert contents() == ["203.0.113.12", "203.0.113.13", "kept", "shop"]
    assert not api.was_empty and all(it["proxied"] for it in api.records.values() if it["type"] == "A")
    publish(1, zone="example.org", error="no zone example.org")
    publish(1, names="new.example.com", ttl="5", error="TTL must be between")
    errors_and_limits(api, publish)


def rfc2136():
    bind = Bind(NAMED)
    publish = program("rfc2136", {"server": bind.server, "key-name": "berth", "algorithm": "hmac-sha256", **RECORDS}, TSIG_SECRET)
    publish(1, 2, ipv6="true", names=f"{NAME},*.example.com,example.com")
    assert bind.records() == bind.records(name="any.example.com") == bind.records(name="example.com") == ["203.0.113.11", "203.0.113.12"]
    assert bind.records("AAAA") == ["2001:db8::1", "2001:db8::2"]
    publish(3, error="host private has no public address")
    publish(1, token="d3Jvbmc=", error=bind.server)
    publish(1, token="key berth {", error="in base64")
    publish(1, names="www.example.com", error="is a CNAME")
    assert (bind.records(), bind.records("AAAA"), bind.records("TXT")) == (["203.0.113.13"], [], ['"kept"'])


with ThreadPoolExecutor(4) as pool:
    cases = [(floating_ip, "hetzner", Hetzner()), (floating_ip, "digitalocean", DigitalOcean()), (cloudflare,), (rfc2136,)]
    for case in [pool.submit(*case) for case in cases]:
        case.result()
