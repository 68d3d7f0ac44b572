"""Reboots and loses each of three hosts under a client of the shop, whose database is the Patroni example."""

import collections
import http.client
import itertools
import json
import random
import subprocess
import threading
import time

from machines import SHARED, apply, berth, boot_id, request, run, shut_down, site, until
from providers import FLOATING_IP, NAME, TOKEN, TSIG_SECRET, Bind, Hetzner

HOSTS = ["m1", "m2", "m3"]
SERVICES = " ".join([f"postgres-{kind}{n}" for kind in ("etcd", "pg") for n in (1, 2, 3)] + ["postgres-primary", "shop-web"])
APPLY = "POSTGRES_PASSWORD=secret berth apply --wait --no-build -f /mnt/deploy/examples/patroni/compose.yaml"
ORDERS = itertools.count(time.time_ns() // 1000)
ACKNOWLEDGED = set()
Attempt = collections.namedtuple("Attempt", "began ended error")


class Customer:
    """Starts a page view and an order every 250 ms. Each has a new connection to one address, and is not repeated."""

    def __init__(self, resolve):
        self.resolve, self.views, self.orders = resolve, [], []
        self.done, self.threads = threading.Event(), [threading.Thread(target=self.visit, daemon=True)]

    def __enter__(self):
        self.began = time.monotonic()
        self.threads[0].start()
        return self

    def __exit__(self, *_):
        self.ended = time.monotonic()
        self.done.set()
        for thread in self.threads:
            thread.join()

    def visit(self):
        while not self.done.is_set():
            addresses = self.resolve()
            for _ in range(8):
                for order in (None, next(ORDERS)):
                    self.threads.append(threading.Thread(target=self.send, args=(f"{random.choice(addresses)}:8000", order)))
                    self.threads[-1].start()
                time.sleep(0.25)

    def send(self, address, order):
        began = time.monotonic()
        try:
            status, _ = request(address, f"/orders/{order}", "PUT") if order else request(address)
        except (OSError, http.client.HTTPException) as error:
            status = repr(error)
        if order and status == 200:
            ACKNOWLEDGED.add(order)
        error = status != 200 and f"{time.strftime('%X')} {address} {status}"
        (self.orders if order else self.views).append(Attempt(began, time.monotonic(), error))

    def check(self, what, since=0):
        """Checks that no page view after `since` failed, that writes went on, and that no order is lost."""
        written = sorted([self.began, self.ended] + [order.ended for order in self.orders if not order.error])
        pause = max(later - earlier for earlier, later in itertools.pairwise(written))
        views = [view for view in self.views if view.began > since]
        failed, slowest = [view.error for view in views if view.error], max(view.ended - view.began for view in views)
        print(f"{what}, {self.ended - self.began:.0f} s: {len(failed)} of {len(views)} views failed, slowest {slowest:.1f} s", end="; ")
        print(f"{len(written) - 2} of {len(self.orders)} orders acknowledged, longest pause {pause:.1f} s", flush=True)
        assert not failed and pause < 45, failed
        assert not ACKNOWLEDGED - stored()


class Router(Hetzner):
    def finish(self, machine):
        subprocess.run(["ip", "route", "replace", FLOATING_IP, "via", f"203.0.113.1{machine}"], check=True)
        self.moved_at = time.monotonic()
        super().finish(machine)


def stored():
    def read():
        status, body = request("203.0.113.11:8000", "/orders")
        return status == 200 and set(json.loads(body))

    return until(read)


def roles():
    return [member["Role"] for member in json.loads(berth("exec postgres-pg1 -- patronictl list --format json"))]


def settle():
    until(lambda: berth(f"service wait {SERVICES} --timeout 1m && berth status"))
    until(lambda: berth("reboot status --output name") == "")
    until(lambda: sorted(roles()) == ["Leader", "Replica", "Sync Standby"])
    until(lambda: sorted(berth("ingress describe --output name").split()) in ([], HOSTS))


def deploy():
    run("client", APPLY)
    web = {
        "image": "berth-shop:1",
        "environment": {"PGHOST": "postgres", "PGUSER": "postgres", "PGPASSWORD": "secret", "START_SECONDS": "0", "REDIS_HOST": "::1"},
        "networks": ["postgres"],
        "ports": [{"target": 8000, "published": "8000", "app_protocol": "http"}],
        "deploy": {"replicas": 2},
    }
    apply("shop", services={"web": web}, networks={"postgres": {"external": True}})
    settle()
    for host in HOSTS:
        volumes = run(host, "docker volume ls --quiet")
        assert (volumes.count("postgres_pg"), volumes.count("postgres_etcd")) == (1, 1), volumes
    assert "longest round trip to a controller" in berth("doctor --output wide", status=None)


def reboots():
    bind = Bind(SHARED / "named", "10.0.0.100")
    flags = f"--server {bind.server} --key-name berth --zone example.com --name {NAME} --ttl 2"
    berth(f"ingress set rfc2136 {flags} --token-file -", text=TSIG_SECRET)
    assert bind.records() == ["203.0.113.11", "203.0.113.12", "203.0.113.13"]
    before = set(map(boot_id, HOSTS))
    with Customer(bind.records) as customer:
        berth("reboot --all --timeout 6m")
    customer.check("berth reboot --all")
    assert before.isdisjoint(map(boot_id, HOSTS))
    with Customer(bind.records) as customer:
        took = shut_down("m2")
        site("on", "m2")
        settle()
    customer.check(f"poweroff in {took:.0f} s")
    assert took < 80


def power_cuts():
    """The floating IP, the Raft leader and the primary each stay on their host until that is cut, so each is lost at least once."""
    api = Router("10.0.0.100")
    berth(f"ingress set hetzner --floating-ip {FLOATING_IP} --api-url {api.url} --token-file -", text=TOKEN)
    for host in berth("ingress describe --output name").split():
        assert host == f"m{api.holder}"
        role = roles()[int(run(host, "docker volume ls --quiet | grep postgres_pg")[-1]) - 1]
        berth("ingress check")
        with Customer(lambda: [FLOATING_IP]) as customer:
            time.sleep(3)
            cut, api.calls = time.monotonic(), []
            site("off", host)
            until(lambda cut=cut: sum(not order.error for order in customer.orders if order.began > cut + 15) > 20)
            moved = api.moved_at
            site("on", host)
            settle()
        # A new leader also runs the program, before it misses the host.
        called = min(call for call in api.calls if call > moved - 1.5) - cut
        customer.check(f"power cut of {host} ({role}), program called after {called:.1f} s", since=moved)
        assert 0 < called < 10 and api.moved_at == moved
    api.token = "renewed"
    assert "unable to authenticate" in berth("ingress check", status=5)
    assert "unable to authenticate" in berth("status", status=None)
    berth("ingress remove")
    until(lambda: all(FLOATING_IP not in run(host, "ip address") for host in HOSTS))


def deployment():
    with Customer(lambda: ["203.0.113.11"]) as customer:
        run("client", f"{APPLY} --force-recreate")
        settle()
    customer.check("a deployment of all members")


def replacement():
    volumes = run("m3", "docker volume ls --quiet | grep postgres_").split()
    site("wipe", "m3")
    until(lambda: berth("uninstall m3 --lost --yes --ssh-config ssh_config"))
    site("on", "m3")
    subprocess.run("$SITE_RUN m1 'docker save berth-shop:1 berth-patroni:1' | $SITE_RUN m3 'docker load >&2'", shell=True, check=True)
    berth("install m3 --package /opt/berth --ssh-config ssh_config")
    for volume in volumes:
        berth(f"volume release {volume}")
    settle()
    assert not ACKNOWLEDGED - stored()


def backup():
    run("client", (SHARED / "store.sh").read_text())
    until(lambda: run("client", "curl -sSf -T /bin/sh http://10.0.0.100:8888/buckets/backups/ready"))
    until(lambda: berth("backup enable http://10.0.0.100:8333/backups/berth --store-credentials key.json"))
    saved = stored()
    berth("backup run")
    psql = "berth exec postgres-primary --env PGPASSWORD=secret -- psql --host 127.0.0.1"
    run("client", psql, text="DROP TABLE orders;")
    assert saved and not stored()
    berth("backup restore postgres_pg1 --as dump && berth volume backup dump dump.tar")
    run("client", f"tar -xOf dump.tar --wildcards '*dump' | {psql}")
    assert stored() == saved


deploy()
for step in (SHARED / "steps").read_text().split():
    globals()[step]()
