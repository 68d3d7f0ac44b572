"""The gRPC client of Berth. Pass the result of `connect` to any generated stub, such as `berth.ecs.v1.service_pb2_grpc.ServicesStub`."""

from berth import exceptions
from berth._channel import Channel, connect
from berth._credentials import Settings, access_key
from berth._error import Error
from berth._pages import pages
from berth._release import watch_release
from berth._wait import WaitFailed, wait_services_inactive, wait_services_stable, wait_tasks_running, wait_tasks_stopped
from berth._watch import watch

__all__ = [
    "Channel",
    "Error",
    "Settings",
    "WaitFailed",
    "access_key",
    "connect",
    "exceptions",
    "pages",
    "wait_services_inactive",
    "wait_services_stable",
    "wait_tasks_running",
    "wait_tasks_stopped",
    "watch",
    "watch_release",
]
