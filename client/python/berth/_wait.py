"""The four waiters of ECS's SDKs, as the Rust and Go clients have them. Each returns the resources in their awaited state.

They raise WaitFailed as soon as a resource is missing or cannot reach that state, and DEADLINE_EXCEEDED after `timeout` seconds.
"""

import time
from collections.abc import Callable, Iterable
from typing import Any

import grpc

from berth._error import Error
from berth.ecs.v1.service_pb2 import (
    DEPLOYMENT_ROLLOUT_STATE_FAILED,
    DEPLOYMENT_ROLLOUT_STATE_IN_PROGRESS,
    SERVICE_FIELD_TAGS,
    Deployment,
    DescribeServicesRequest,
    Service,
)
from berth.ecs.v1.service_pb2_grpc import ServicesStub
from berth.ecs.v1.task_pb2 import TASK_FIELD_TAGS, DescribeTasksRequest, Task
from berth.ecs.v1.task_pb2_grpc import TasksStub

INTERVAL_SECONDS = 1.0
WAIT_SECONDS = 600.0
SERVICES_PER_DESCRIBE = 10
TASKS_PER_DESCRIBE = 100


class WaitFailed(Exception):
    """A resource is missing, or cannot reach the awaited state."""


def wait_services_stable(channel: grpc.Channel, cluster: str, services: Iterable[str], timeout: float = WAIT_SECONDS) -> list[Service]:
    """Waits until each service has finished its deployments, and runs its desired count. That includes a finished rollback."""

    def is_done(service: Service) -> bool:
        primary = next((it for it in service.deployments if it.status == "PRIMARY"), Deployment())
        if service.status != "ACTIVE":
            raise WaitFailed(f"{service.service_arn} is {service.status}")
        if primary.rollout_state == DEPLOYMENT_ROLLOUT_STATE_FAILED:
            raise WaitFailed(f"{service.service_arn} has a failed deployment: {primary.rollout_state_reason}")
        is_deployed = len(service.deployments) <= 1 and primary.rollout_state != DEPLOYMENT_ROLLOUT_STATE_IN_PROGRESS
        return is_deployed and service.running_count == service.desired_count

    return _services(channel, cluster, services, timeout, is_done)


def wait_services_inactive(channel: grpc.Channel, cluster: str, services: Iterable[str], timeout: float = WAIT_SECONDS) -> list[Service]:
    """Waits until each service has been deleted."""
    return _services(channel, cluster, services, timeout, lambda service: service.status == "INACTIVE")


def wait_tasks_running(channel: grpc.Channel, cluster: str, tasks: Iterable[str], timeout: float = WAIT_SECONDS) -> list[Task]:
    """Waits until each task runs."""

    def is_done(task: Task) -> bool:
        if task.last_status == "STOPPED":
            raise WaitFailed(f"{task.task_arn} has stopped: {task.stopped_reason}")
        return task.last_status == "RUNNING"

    return _tasks(channel, cluster, tasks, timeout, is_done)


def wait_tasks_stopped(channel: grpc.Channel, cluster: str, tasks: Iterable[str], timeout: float = WAIT_SECONDS) -> list[Task]:
    """Waits until each task has stopped, with any exit code."""
    return _tasks(channel, cluster, tasks, timeout, lambda task: task.last_status == "STOPPED")


def _services(channel: grpc.Channel, cluster: str, names: Iterable[str], timeout: float, is_done: Callable[[Service], bool]) -> list[Service]:
    def describe(batch: list[str], seconds: float) -> tuple[dict[str, Any], Any]:
        request = DescribeServicesRequest(cluster=cluster or None, services=batch, include=[SERVICE_FIELD_TAGS])
        response = ServicesStub(channel).DescribeServices(request, timeout=seconds)
        return {it.service_arn: it for it in response.services}, response.failures

    return _wait(describe, SERVICES_PER_DESCRIBE, names, timeout, is_done)


def _tasks(channel: grpc.Channel, cluster: str, names: Iterable[str], timeout: float, is_done: Callable[[Task], bool]) -> list[Task]:
    def describe(batch: list[str], seconds: float) -> tuple[dict[str, Any], Any]:
        request = DescribeTasksRequest(cluster=cluster or None, tasks=batch, include=[TASK_FIELD_TAGS])
        response = TasksStub(channel).DescribeTasks(request, timeout=seconds)
        return {it.task_arn: it for it in response.tasks}, response.failures

    return _wait(describe, TASKS_PER_DESCRIBE, names, timeout, is_done)


def _wait(
    describe: Callable[[list[str], float], tuple[dict[str, Any], Any]],
    batch_size: int,
    names: Iterable[str],
    timeout: float,
    is_done: Callable[[Any], bool],
) -> list[Any]:
    deadline, pending = time.monotonic() + timeout, [names] if isinstance(names, str) else list(names)
    latest: dict[str, Any] = {}
    while True:
        asked, pending = pending, []
        for start in range(0, len(asked), batch_size):
            found, missing = describe(asked[start : start + batch_size], deadline - time.monotonic())
            if missing:
                raise WaitFailed(f"{missing[0].arn} is {missing[0].reason}")
            latest |= found
            pending += [arn for arn, resource in found.items() if not is_done(resource)]
        if not pending:
            return list(latest.values())
        left = deadline - time.monotonic()
        if left < INTERVAL_SECONDS / 10:
            raise Error(grpc.StatusCode.DEADLINE_EXCEEDED, f"timed out while waiting for {pending[0]}")
        # The last polls come sooner, so that they have time to finish.
        time.sleep(min(INTERVAL_SECONDS, left / 2))
