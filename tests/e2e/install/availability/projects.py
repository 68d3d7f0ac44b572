"""Small projects, each a web service that asks its database, and a client that tries all of them at every host in ingress."""

import http.client
import http.server
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from drills import SERVER, URL, Outside, published
from machines import apply, berth, request, run, until

WEB = """#!/bin/sh
rows=$(timeout 3 wget -qO- http://db:8000/rows) || { printf 'Status: 500\\r\\n\\r\\n'; exit; }
printf 'Content-Type: text/plain\\r\\n\\r\\n%s\\n' "$rows"
"""


def deploy(name, port, database_host, replicas):
    common = {"image": "berth-shell:1", "init": True}
    serve = 'mkdir -p /tmp/cgi-bin; echo "$WEB" >/tmp/cgi-bin/web; chmod 755 /tmp/cgi-bin/web; echo >/tmp/index.html; exec httpd -f -p 8000 -h /tmp'
    web = {
        "command": ["sh", "-c", serve],
        "environment": {"WEB": WEB},
        "ports": [{"target": 8000, "published": str(port), "app_protocol": "http"}],
        "deploy": {"replicas": replicas},
    }
    database = {
        "command": ["sh", "-c", f"echo {name} >/data/rows; exec httpd -f -p 8000 -h /data"],
        "volumes": ["data:/data"],
        "deploy": {"placement": {"constraints": [f"node.labels.ecs.availability-zone == {database_host}"]}},
    }
    apply(name, services={"web": common | web, "db": common | database}, volumes={"data": {}})


def set_ingress(hosts):
    threading.Thread(target=http.server.ThreadingHTTPServer(SERVER, Outside).serve_forever, daemon=True).start()
    program = f"#!/bin/sh\nexec curl --silent --fail --max-time 5 --data-binary @- {URL}/dns\n"
    for host in hosts:
        run(host, "mkdir -p /etc/berth/ingress; cd /etc/berth/ingress; cat >dns; chmod 755 . dns; sync", text=program)
    berth("ingress set custom dns")
    until(lambda: set(published) == set(hosts))


def answers(address, name, port):
    try:
        return request(f"{address}:{port}", "/cgi-bin/web", timeout=4) == (200, f"{name}\n")
    except (OSError, http.client.HTTPException):
        return False


def failures(ports, seconds):
    """Asks twice a second, without retries. Returns the number of requests, and when each failed one began."""
    began, requests = time.monotonic(), []
    with ThreadPoolExecutor(48) as pool:
        while (elapsed := time.monotonic() - began) < seconds:
            for address in list(published.values()):
                requests += [(elapsed, pool.submit(answers, address, name, port)) for name, port in ports.items()]
            time.sleep(0.5)
    return len(requests), [elapsed for elapsed, answer in requests if not answer.result()]


def await_service(ports):
    until(lambda: not failures(ports, 3)[1])
