"""Deploys the shop's database and cuts its power, while queued jobs wait for any memory that it gives up.

Each host is in a zone of its own name. The jobs never end, so a database that loses its memory to one stays down.
"""

import http.client
import itertools
import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from machines import SHARED, berth, request, run, site, until

HOSTS = {"m1": "10.0.0.11:8000", "m2": "10.0.0.12:8000", "m3": "10.0.0.13:8000"}
REGISTRY = "10.0.0.100:5000"
SERVICES = "shop-db shop-queue shop-web shop-worker " + " ".join(f"ballast-{host}" for host in HOSTS)
# What each task of the shop reserves, so a job fits exactly into the database's place.
JOB_MIB = 128
JOBS = 30
DEPLOYMENT_FAILED = 5
order_ids = itertools.count(1)
acknowledged = set()


def document(line):
    return json.loads(berth(f"{line} --output json"))


def tasks(filters):
    return document(f"task list {filters}").get("tasks", [])


def start_registry():
    """Serves the database's image with the tags 1 and 2. The registry ends with the site."""
    config = SHARED / "registry.yaml"
    config.write_text(json.dumps({"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(SHARED / "images")}}, "http": {"addr": REGISTRY}}))
    subprocess.Popen([SHARED / "docker-registry", "serve", config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    for host in HOSTS:
        settings = json.loads(run(host, "cat /etc/docker/daemon.json || echo {}")) | {"insecure-registries": [REGISTRY]}
        run(host, "cat >/etc/docker/daemon.json; systemctl reload docker", text=json.dumps(settings))
    until(lambda: request(REGISTRY, "/v2/")[0] == 200 and all(REGISTRY in run(host, "docker info") for host in HOSTS))
    for tag in (1, 2):
        image = f"{REGISTRY}/postgres:{tag}"
        run("m1", f"docker build --tag {image} -; docker push {image}; docker rmi {image}", text=f"FROM berth-postgres:1\nLABEL tag={tag}")


def deploy(tag, **more):
    (SHARED / "tag.json").write_text(json.dumps({"services": {"db": {"image": f"{REGISTRY}/postgres:{tag}"}}}))
    files = "-f /mnt/deploy/examples/shop/compose.yaml -f /srv/tag.json"
    return run("client", f"DB_PASSWORD=secret START_SECONDS=0 berth apply {files} --wait --timeout 5m", **more)


def deploy_with_a_missing_secret():
    """Uses the ECS API, which leaves it to the host to find that the secret is missing."""
    (task,) = (task for task in tasks("--service shop-db") if task["lastStatus"] == "RUNNING")
    definition = document(f"task-definition describe {task['taskDefinitionArn']}")["taskDefinition"]
    (container,) = definition["containerDefinitions"]
    container["dockerLabels"]["berth.execution-role"] = "none"
    container["secrets"] = [{"name": "LICENCE", "valueFrom": "/shop/missing"}]
    berth("task-definition register -f -", text=json.dumps(definition))
    return berth("service update shop-db --task-definition shop-db --wait --timeout 5m", status=DEPLOYMENT_FAILED)


def register_sleeper(family, memory_mib):
    container = {"name": "sleep", "image": f"{REGISTRY}/postgres:1", "command": ["sleep", "9999"], "memoryReservation": memory_mib}
    berth("task-definition register -f -", text=json.dumps({"family": family, "containerDefinitions": [container]}))


def memory_mib(host):
    """Returns the registered and the remaining memory."""
    (instance,) = document(f"instance describe {host}")["containerInstances"]
    kinds = (instance["registeredResources"], instance["remainingResources"])
    return [resource.get("integerValue", 0) for kind in kinds for resource in kind if resource["name"] == "MEMORY"]


def fill():
    """Leaves room for one job on each host, and queues many more."""
    for host in HOSTS:
        register_sleeper(f"ballast-{host}", memory_mib(host)[1] - JOB_MIB)
        constraint = f"memberOf=attribute:ecs.availability-zone == {host}"
        berth(f"service create ballast-{host} -t ballast-{host} --placement-constraint '{constraint}' --wait")
    register_sleeper("job", JOB_MIB)
    berth(f"task run job --count {JOBS} --queue")
    until(check_full)


def check_full():
    jobs = tasks("--family job")
    queued = [job for job in jobs if not job.get("containerInstanceArn")]
    assert len(queued) >= JOBS / 2, f"only {len(queued)} jobs are queued"
    for host in HOSTS:
        registered, remaining = memory_mib(host)
        services = registered - remaining - JOB_MIB * len(tasks(f"--family job --instance {host}"))
        assert services >= 0.9 * registered, f"services reserve {services} of {registered} MiB on {host}"
        assert remaining < JOB_MIB, f"{host} has {remaining} MiB left"


def database():
    """Returns the host, the id, the start time and the image's tag of the only database container."""
    line = "docker ps --quiet --filter label=com.amazonaws.ecs.container-name=db"
    line += " | xargs -r docker inspect --format '{{.Id}} {{.State.StartedAt}} {{.Config.Labels.tag}}'"
    found = [(host, *container.split()) for host in HOSTS for container in run(host, line).splitlines()]
    assert len(found) == 1, f"database containers: {found}"
    return found[0]


def order(address):
    number = next(order_ids)
    status, body = request(address, f"/orders/{number}", "PUT", timeout=30)
    assert status == 200, f"{status} {body}"
    acknowledged.add(number)


@contextmanager
def ordering(name):
    """Places orders through each host in turn, without retries. Yields the list of failures."""
    failures, stop = [], threading.Event()

    def place():
        addresses = itertools.cycle(HOSTS.values())
        while not stop.wait(0.1):
            try:
                order(next(addresses))
            except (AssertionError, OSError, http.client.HTTPException) as error:
                failures.append(f"{time.strftime('%T')} {error!r}")

    before, began = len(acknowledged), time.monotonic()
    with ThreadPoolExecutor() as pool:
        customer = pool.submit(place)
        try:
            yield failures
            # A task could also be stopped shortly after the command has ended.
            enough = len(acknowledged) + 50
            until(lambda: len(acknowledged) >= enough)
        finally:
            stop.set()
        customer.result()
    print(f"{name}: {time.monotonic() - began:.0f} s, {len(acknowledged) - before} orders acknowledged, {len(failures)} failed")


def check_serving():
    berth(f"service wait {SERVICES} --timeout 30s")
    for address in [*HOSTS.values()] * 2:
        order(address)


def check_orders():
    status, body = request(HOSTS["m1"], "/orders")
    assert status == 200, body
    lost = acknowledged - set(json.loads(body))
    assert not lost, f"lost orders: {sorted(lost)}"


def bad_deployment(name, attempt, causes):
    before = database()
    with ordering(name) as failures:
        message = attempt()
        assert database() == before, "the database was restarted"
    assert all(cause in message for cause in causes), message
    assert not failures, failures
    assert database() == before, "the database was restarted after the command"
    check_full()


def good_deployment():
    before = database()[0]
    with ordering("a good tag"):
        deploy(2)
    host, _, _, tag = database()
    assert (host, tag) == (before, "2"), (host, tag)
    check_orders()
    check_full()


def power_cuts():
    """Three failures of a service's tasks in a row would count as an outage."""
    host = database()[0]
    with ordering("three power cuts"):
        for _ in range(3):
            site("off", host)
            site("on", host)
            until(database)
            until(check_serving)
            until(check_full)
    status = berth("status", status=None)
    assert "keep failing" not in status, status
    until(lambda: berth("status"))
    check_orders()


if __name__ == "__main__":
    start_registry()
    deploy(1)
    fill()
    until(check_serving)
    bad_deployment("a wrong tag", lambda: deploy("typo", status=DEPLOYMENT_FAILED), ["CannotPullContainerError", "postgres:typo"])
    bad_deployment("a missing secret", deploy_with_a_missing_secret, ["ResourceInitializationError", "/shop/missing"])
    good_deployment()
    power_cuts()
