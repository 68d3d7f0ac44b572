"""Turns gRPC errors into exceptions that are named as AWS's."""

from typing import Any, ClassVar, NoReturn

import grpc
from google.protobuf.message import DecodeError

from berth._status_pb2 import ErrorInfo, RetryInfo, Status

DOMAIN = "berth.ecs"


class Error(grpc.RpcError):
    """A failed call. If a controller has named an exception, the error is also of that class in `berth.exceptions`."""

    name: str = ""
    """The exception, such as ClusterNotFoundException. It is empty if no controller has responded."""
    resource_ids: tuple[str, ...] = ()
    """The resources that a ConflictException is about."""
    retry_after: float = 0
    """The seconds after which the controller suggests a retry."""
    _classes: ClassVar[dict[str, type["Error"]]] = {}

    def __init_subclass__(cls) -> None:
        Error._classes.setdefault(cls.name, cls)

    def __init__(self, code: grpc.StatusCode, details: str, call: Any = None) -> None:
        super().__init__(code, details)
        self._call = call

    def code(self) -> grpc.StatusCode:
        code: grpc.StatusCode = self.args[0]
        return code

    def details(self) -> str:
        return str(self.args[1])

    def __str__(self) -> str:
        return self.details() if self._call is None else str(self._call)

    # Like the errors of grpcio, this one is also its call and a finished future. Interceptors rely on that.
    def result(self, timeout: float | None = None) -> NoReturn:
        raise self

    def exception(self, timeout: float | None = None) -> "Error":
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__dict__.get("_call"), name)


grpc.Call.register(Error)
grpc.Future.register(Error)


def typed(call: Any) -> Error:
    """Returns the error of a failed call."""
    if isinstance(call, Error):
        return call
    info, retry = ErrorInfo(), RetryInfo()
    wanted: dict[str, Any] = {"google.rpc.ErrorInfo": info, "google.rpc.RetryInfo": retry}
    try:
        for detail in Status.FromString(dict(call.trailing_metadata() or ()).get("grpc-status-details-bin", b"")).details:
            if detail.TypeName() in wanted:
                wanted[detail.TypeName()].ParseFromString(detail.value)
    except DecodeError:
        pass
    name = info.reason if info.domain == DOMAIN else ""
    error = (Error._classes.get(name, Error) if name else Error)(call.code(), call.details(), call)
    error.name, error.retry_after = name, retry.retry_delay.ToMilliseconds() / 1000
    error.resource_ids = tuple(filter(None, info.metadata.get("resourceIds", "").split(",")))
    return error
