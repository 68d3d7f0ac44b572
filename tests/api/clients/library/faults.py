"""Runs faults.toml with the libraries that the arguments name, after package.py.

A driver reads one case in each line of JSON, and answers with its name and its outcome. The Rust driver is the test that has
started this script, so it is at the other end of standard input and output.
"""

import asyncio
import json
import os
import sys
import tomllib
from pathlib import Path

import berth
import grpc
from berth.ecs.v1 import service_pb2 as service
from berth.ecs.v1 import task_pb2 as task
from berth.ecs.v1.service_pb2_grpc import ServicesStub
from berth.ecs.v1.task_definition_pb2 import ContainerDefinition, RegisterTaskDefinitionRequest
from berth.ecs.v1.task_definition_pb2_grpc import TaskDefinitionsStub
from berth.ecs.v1.task_pb2_grpc import TasksStub
from berth.iam.v1.user_pb2 import CreateUserRequest
from berth.iam.v1.user_pb2_grpc import UsersStub
from berth.route53.v1.route53_pb2 import CreateHostedZoneRequest
from berth.route53.v1.route53_pb2_grpc import HostedZonesStub
from front import Front

HERE, WORK = Path(__file__).parent, Path(os.environ["WORK"])
ROWS = tomllib.loads((HERE / "faults.toml").read_text())
DRIVERS = {
    "python": [sys.executable, HERE / "driver.py"],
    "python-intercepted": [sys.executable, HERE / "driver.py", "intercepted"],
    "go": [WORK / "driver/driver"],
}
CASE_SECONDS = 180


def create_resources(channel):
    """Returns the ids that the drivers need."""
    definition = RegisterTaskDefinitionRequest(family="app", container_definitions=[ContainerDefinition(name="app", image="app", memory=16)])
    for _ in range(5):
        TaskDefinitionsStub(channel).RegisterTaskDefinition(definition)
    for name in ("a", "b", "c"):
        UsersStub(channel).CreateUser(CreateUserRequest(user_name=name, path="/paged/"))
    zone = HostedZonesStub(channel).CreateHostedZone(CreateHostedZoneRequest(name="paged.example", caller_reference="paged")).hosted_zone.id
    tasks, services = TasksStub(channel), ServicesStub(channel)
    running, stopped, foreign = (
        tasks.RunTask(task.RunTaskRequest(task_definition="app", started_by=owner)).tasks[0].task_arn for owner in ("me", "me", "other")
    )
    for name, count in (("stable", 1), ("inactive", 0)):
        services.CreateService(service.CreateServiceRequest(service_name=name, task_definition="app", desired_count=count))
    berth.wait_tasks_running(channel, "default", [running, stopped, foreign])
    tasks.StopTask(task.StopTaskRequest(task=stopped))
    services.DeleteService(service.DeleteServiceRequest(service="inactive"))
    berth.wait_tasks_stopped(channel, "default", [stopped])
    berth.wait_services_stable(channel, "default", ["stable"])
    berth.wait_services_inactive(channel, "default", ["inactive"])
    return {"running": running, "stopped": stopped, "missing": "0" * 32, "zone": zone.rpartition("/")[2]}


async def start_driver(library):
    """Returns the driver's output, and its input."""
    if library == "rust":
        reader = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
        return reader, open(sys.stdout.fileno(), "wb", buffering=0, closefd=False)
    driver = await asyncio.create_subprocess_exec(*DRIVERS[library], stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE)
    return driver.stdout, driver.stdin


async def run_library(library, real, ids):
    """Returns the number of rows that have failed."""
    (reader, writer), outcomes = await start_driver(library), {}

    async def read_outcomes():
        while line := await reader.readline():
            name, outcome = json.loads(line)
            outcomes[name].set_result(outcome)

    async def fails(name, row):
        fronts, name = [Front(real, faults) for faults in row["controllers"]], f"{library}_{name}"
        case = {"name": name, "actions": row["action"].split(), "timeout": row.get("timeout", 0), "ids": ids}
        outcomes[name] = asyncio.Future()
        writer.write(json.dumps(case | {"endpoints": [await front.start() for front in fronts]}).encode() + b"\n")
        await asyncio.wait([outcomes[name], reading], timeout=CASE_SECONDS, return_when=asyncio.FIRST_COMPLETED)
        outcome, count = outcomes[name].result() if outcomes[name].done() else "no outcome", sum(it.carried_out for it in fronts)
        allowed = row["outcome"] if isinstance(row["outcome"], list) else [row["outcome"]]
        is_right = outcome in allowed and count == row.get("carried_out", count)
        print("ok    " if is_right else "FAILED", name, f"got {outcome!r} after {count} requests", file=sys.stderr, flush=True)
        await asyncio.gather(*(front.server.stop(None) for front in fronts))
        return not is_right

    reading = asyncio.create_task(read_outcomes())
    beside = [asyncio.create_task(fails(name, row)) for name, row in ROWS.items() if row.get("is_long")]
    failed = [await fails(name, row) for name, row in ROWS.items() if not row.get("is_long")]
    return sum(failed + await asyncio.gather(*beside))


async def main():
    settings = berth.Settings.from_environment()
    with berth.connect(settings) as channel:
        ids = create_resources(channel)
    tls = grpc.ssl_channel_credentials(settings.ca_pem.encode())
    real = grpc.aio.secure_channel(settings.endpoints[0], tls, [("grpc.ssl_target_name_override", "berth")])
    failed = sum(await asyncio.gather(*(run_library(library, real, ids) for library in sys.argv[1:])))
    print(f"{failed} of {len(ROWS) * len(sys.argv[1:])} cases have failed", file=sys.stderr, flush=True)
    # An orderly exit would wait for the frozen connections. The drivers end with their input.
    os._exit(1 if failed or not sys.argv[1:] else 0)


asyncio.run(main())
