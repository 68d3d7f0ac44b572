"""The Python driver of faults.py. With `intercepted`, its calls pass an interceptor, and writes are futures."""

import dataclasses
import itertools
import json
import os
import sys
import threading
from pathlib import Path

import berth
import grpc
from berth.admin.v1.watch_pb2 import RESOURCE_KIND_SERVICE, RESOURCE_KIND_TASK, TaskFilter, WatchResourcesRequest
from berth.admin.v1.watch_pb2_grpc import WatchesStub
from berth.ecs.v1.account_setting_pb2 import SETTING_NAME_CONTAINER_INSIGHTS, PutAccountSettingRequest
from berth.ecs.v1.account_setting_pb2_grpc import AccountSettingsStub
from berth.ecs.v1.task_definition_pb2 import ContainerDefinition, ListTaskDefinitionsRequest, RegisterTaskDefinitionRequest
from berth.ecs.v1.task_definition_pb2_grpc import TaskDefinitionsStub
from berth.ecs.v1.task_pb2 import ListTasksRequest
from berth.ecs.v1.task_pb2_grpc import TasksStub
from berth.iam.v1.user_pb2 import ListUsersRequest
from berth.iam.v1.user_pb2_grpc import UsersStub
from berth.route53.v1.route53_pb2 import ListResourceRecordSetsRequest
from berth.route53.v1.route53_pb2_grpc import HostedZonesStub

IS_INTERCEPTED = sys.argv[1:] == ["intercepted"]
KINDS = {grpc.StatusCode.DEADLINE_EXCEEDED: "timeout", grpc.StatusCode.UNAVAILABLE: "unavailable"}
SETTINGS = dataclasses.replace(berth.Settings.from_environment(), ca_pem=Path(os.environ["WORK"], "front-ca.pem").read_text())


class Interceptor(grpc.UnaryUnaryClientInterceptor, grpc.UnaryStreamClientInterceptor):
    def intercept_unary_unary(self, continuation, details, request):
        call = continuation(details, request)
        assert (call.code() == grpc.StatusCode.OK) == (call.exception() is None)
        call.trailing_metadata()
        return call

    def intercept_unary_stream(self, continuation, details, request):
        return continuation(details, request)


def act(channel, case, action):
    timeout, ids = case["timeout"] or None, case["ids"]

    def write(method, request):
        return method.future(request, timeout).result() if IS_INTERCEPTED else method(request, timeout)

    def sizes(method, request, field):
        return ",".join(str(len(getattr(page, field))) for page in berth.pages(method, request, timeout=timeout))

    match action.split("-"):
        case ["read", *cluster]:
            TasksStub(channel).ListTasks(ListTasksRequest(cluster="".join(cluster)), timeout=timeout)
        case ["write", "once"]:
            write(AccountSettingsStub(channel).PutAccountSetting, PutAccountSettingRequest(name=SETTING_NAME_CONTAINER_INSIGHTS, value="disabled"))
        case ["register"]:
            request = RegisterTaskDefinitionRequest(family=case["name"], container_definitions=[ContainerDefinition(name="a", image="a", memory=16)])
            return f"revision-{write(TaskDefinitionsStub(channel).RegisterTaskDefinition, request).task_definition.revision}"
        case ["stream"]:
            next(WatchesStub(channel).WatchResources(WatchResourcesRequest(list_only=True)))
        case ["watch"]:
            responses = berth.watch(channel, WatchResourcesRequest(kinds=[RESOURCE_KIND_SERVICE]))
            return ",".join("list" if it.is_list else "update" for it in itertools.islice(responses, 2))
        case ["watch", "tasks"]:
            request = WatchResourcesRequest(kinds=[RESOURCE_KIND_TASK], task_filter=TaskFilter(started_by="me", last_statuses=["RUNNING"]))
            return f"tasks-{len(next(berth.watch(channel, request)).events)}"
        case ["pages", "by", "token"]:
            request = ListTaskDefinitionsRequest(family_prefix="app", max_results=2)
            return sizes(TaskDefinitionsStub(channel).ListTaskDefinitions, request, "task_definition_arns")
        case ["pages", "by", "marker"]:
            return sizes(UsersStub(channel).ListUsers, ListUsersRequest(path_prefix="/paged/", max_items=2), "users")
        case ["pages", "by", "record"]:
            request = ListResourceRecordSetsRequest(hosted_zone_id=ids["zone"], max_items="1")
            return sizes(HostedZonesStub(channel).ListResourceRecordSets, request, "resource_record_sets")
        case ["wait", "running" | "stopped" as state, *subject]:
            wait = berth.wait_tasks_running if state == "running" else berth.wait_tasks_stopped
            return wait(channel, "default", [ids[[state, *subject][-1]]], timeout or 60)[0].last_status
        case ["wait", state, *subject]:
            wait = berth.wait_services_stable if state == "stable" else berth.wait_services_inactive
            return wait(channel, "default", [[state, *subject][-1]], timeout or 60)[0].status
        case _:
            raise ValueError(action)
    return "ok"


def outcome(channel, case, action):
    try:
        return act(channel, case, action)
    except berth.WaitFailed:
        return "failed"
    # This is all that programs for 0.5.0 know.
    except grpc.RpcError as error:
        is_typed = isinstance(error, getattr(berth.exceptions, error.name, ())) and isinstance(error, grpc.Call)
        return error.name if is_typed else KINDS.get(error.code(), repr(error))
    except Exception as error:
        return repr(error)


def run(case):
    with berth.connect(dataclasses.replace(SETTINGS, endpoints=case["endpoints"])) as channel:
        channel = grpc.intercept_channel(channel, Interceptor()) if IS_INTERCEPTED else channel
        outcomes = " ".join(outcome(channel, case, action) for action in case["actions"])
    os.write(sys.stdout.fileno(), json.dumps([case["name"], outcomes]).encode() + b"\n")


for line in sys.stdin:
    threading.Thread(target=run, args=[json.loads(line)], daemon=True).start()
