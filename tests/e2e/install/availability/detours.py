"""Two projects have their databases on m1 and m2. The path between those hosts breaks, and then a side port is limited."""

import re
import time

from drills import HOSTS, commands, published
from half_alive import dropping, tasks
from machines import apply, berth, boot_id, run, until
from projects import await_service, deploy, failures, set_ingress

PORTS = {"shop": 8100, "wiki": 8300}


def broken_path():
    before = tasks()
    with dropping("iifname to-m1 oifname to-m2", "iifname to-m2 oifname to-m1"):
        count, failed = failures(PORTS, 45)
        print(f"broken path: {len(failed)} of {count} requests failed, the last after {max(failed):.1f} s", flush=True)
        assert set(published) == {"m3"}, published
        assert max(failed) < 20, failed
        assert tasks() == before
    count, failed = failures(PORTS, 30)
    print(f"healed path: {len(failed)} of {count} requests failed", flush=True)
    until(lambda: set(published) == set(HOSTS))
    await_service(PORTS)


def warning():
    status = berth("status --output wide", status=None)
    assert "controllers" in status, status
    return re.search(r"^.*\n.*\(port-closed:.*", status, re.M)


def side_port(port, while_limited):
    """The rule is that of `ufw limit`."""
    service = {"image": "berth-shell:1", "init": True, "command": ["httpd", "-f", "-p", "22", "-h", "/etc"], "ports": [f"{port}:22"]}
    apply(f"git{port}", services={"git": service})
    # A port that has never passed a check is ignored.
    time.sleep(10)
    new = f"iptables -A INPUT -i eth0 -p tcp --dport {port} -m conntrack --ctstate NEW -m recent --name port{port}"
    for host in HOSTS:
        run(host, f"{new} --set && {new} --update --seconds 30 --hitcount 6 -j REJECT")
    until(lambda: f"port {port} of project git{port} does not answer other hosts on m1, m2, m3" in (warning() or [""])[0])
    print(warning()[0].strip(), flush=True)
    cure = commands(warning()[0])
    assert not failures(PORTS, 5)[1] and set(published) == set(HOSTS)
    assert "impaired" not in berth("status --output wide") and "4789" not in berth("doctor", status=None)
    while_limited()
    for command in cure:
        run(*command)
    until(lambda: not warning())


def reboot():
    before = boot_id("m3")
    berth("reboot m3")
    assert boot_id("m3") != before


berth("install m1 m2 m3 --zone m1,m2,m3 --package /opt/berth --ssh-config ssh_config")
try:
    deploy("shop", PORTS["shop"], "m1", 3)
    deploy("wiki", PORTS["wiki"], "m2", 3)
    set_ingress(HOSTS)
    await_service(PORTS)
    broken_path()
    side_port(2222, lambda: None)
    side_port(2223, reboot)
except BaseException as error:
    raise AssertionError(berth("status --output wide", status=None)) from error
