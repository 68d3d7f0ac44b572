"""The methods, futures and streams that grpcio's stubs and interceptors expect of a channel."""

import concurrent.futures
import copy
import functools
import threading
import uuid
from collections.abc import Callable
from typing import Any

import grpc
from google.protobuf import descriptor_pool

from berth._error import typed
from berth._failover import Attempts, Controllers

READS = ("BatchGet", "Describe", "Get", "List")

Bind = Callable[[grpc.Channel], Any]
"""Returns a method on the channel of one controller."""


class UnaryMethod:
    """A method with one response."""

    def __init__(self, controllers: Controllers, bind: Bind, is_idempotent: Callable[[Any], bool] | None) -> None:
        """`is_idempotent` is None if the requests are a stream, which can be read only once."""
        self._controllers, self._bind, self._is_idempotent = controllers, bind, is_idempotent

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.with_call(*args, **kwargs)[0]

    def with_call(self, request: Any, timeout: float | None = None, metadata: Any = None, **options: Any) -> tuple[Any, Any]:
        call = self._finish(Attempts(self._controllers, timeout), request, timeout, metadata, options)
        return call.result(), call

    def future(self, request: Any, timeout: float | None = None, metadata: Any = None, **options: Any) -> "Future":
        attempts = Attempts(self._controllers, timeout)
        request = copy.deepcopy(request) if self._is_idempotent else request
        return Future(attempts, lambda: self._finish(attempts, request, timeout, metadata, options))

    def _finish(self, attempts: Attempts, request: Any, timeout: float | None, metadata: Any, options: dict[str, Any]) -> Any:
        def send(channel: grpc.Channel, seconds: float | None) -> Any:
            return self._bind(channel).future(request, seconds, self._controllers.metadata(metadata), **options)

        if self._is_idempotent is None:
            return attempts.once(lambda channel, seconds: send(channel, None if timeout is None else seconds), may_resend=False)
        if not self._is_idempotent(request):
            return attempts.once(send)
        if getattr(request, "client_token", None) == "":
            request = copy.deepcopy(request)
            request.client_token = uuid.uuid4().hex
        return attempts.repeat(send)


class Future:
    """A call whose attempts run in a thread of their own. The methods of `grpc.Call` wait for the last attempt."""

    def __init__(self, attempts: Attempts, finish: Callable[[], Any]) -> None:
        self._attempts = attempts
        self._last: concurrent.futures.Future[Any] = concurrent.futures.Future()
        threading.Thread(target=self._run, args=[finish], daemon=True).start()

    def cancel(self) -> bool:
        self._attempts.cancel()
        return self._last.cancel()

    def cancelled(self) -> bool:
        return self._last.cancelled()

    def done(self) -> bool:
        return self._last.done()

    def running(self) -> bool:
        return not self.done()

    is_active = running

    def time_remaining(self) -> float:
        return self._attempts.left()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        try:
            return self._last.exception(timeout)
        except concurrent.futures.TimeoutError:
            raise grpc.FutureTimeoutError from None
        except concurrent.futures.CancelledError:
            raise grpc.FutureCancelledError from None

    def result(self, timeout: float | None = None) -> Any:
        self.exception(timeout)
        return self._last.result().result()

    def code(self) -> Any:
        return grpc.StatusCode.CANCELLED if self.cancelled() else self._call().code()

    def add_done_callback(self, callback: Callable[["Future"], None]) -> None:
        self._last.add_done_callback(lambda _: callback(self))

    def add_callback(self, callback: Callable[[], None]) -> bool:
        self.add_done_callback(lambda _: callback())
        return True

    def __getattr__(self, name: str) -> Any:
        if name not in ("details", "initial_metadata", "trailing_metadata", "traceback"):
            raise AttributeError(name)
        return lambda *args, **kwargs: getattr(self._call(), name)(*args, **kwargs)

    def _call(self) -> Any:
        return self.exception() or self._last.result()

    def _run(self, finish: Callable[[], Any]) -> None:
        try:
            settle = functools.partial(self._last.set_result, finish())
        except Exception as error:
            settle = functools.partial(self._last.set_exception, error)
        try:
            settle()
        except concurrent.futures.InvalidStateError:
            pass  # It was cancelled.


class Stream:
    """A stream of responses. It is opened again only if it is throttled before its first response."""

    def __init__(self, attempts: Attempts, start: Callable[[], Any], may_resend: bool) -> None:
        self._attempts, self._start, self._may_resend = attempts, start, may_resend
        self._call = attempts.track(start)

    def __iter__(self) -> "Stream":
        return self

    def __next__(self) -> Any:
        while True:
            try:
                response, self._may_resend = next(self._call), False
                return response
            except grpc.RpcError as error:
                if not self._may_resend:
                    raise typed(error) from None
                self._attempts.wait_if_throttled(typed(error))
            self._call = self._attempts.track(self._start)

    next = __next__

    def cancel(self) -> Any:
        was_active = self._call.cancel()
        self._attempts.cancel()
        return was_active

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__dict__.get("_call"), name)


for interface in (grpc.Call, grpc.Future):
    interface.register(Future)
    interface.register(Stream)


def streaming_method(controllers: Controllers, bind: Bind, may_resend: bool) -> Any:
    def call(request: Any, timeout: float | None = None, metadata: Any = None, **options: Any) -> Stream:
        attempts = Attempts(controllers, timeout)
        method, request = bind(attempts.working()), copy.deepcopy(request) if may_resend else request

        def start() -> Any:
            return method(request, None if timeout is None else attempts.left(), controllers.metadata(metadata), **options)

        return Stream(attempts, start, may_resend)

    return call


def is_idempotent(path: str, request: Any) -> bool:
    method = descriptor_pool.Default().FindMethodByName(path[1:].replace("/", "."))
    if method.name == "ConfigureService":
        return not (request.HasField("create_express") or request.update_express.force_new_deployment)
    if method.name == "ExposeService":
        return not request.HasField("create") or bool(request.create.client_token)
    is_marked = method.name.startswith(READS) or bool(method.GetOptions().idempotency_level)
    return is_marked and not getattr(request, "force_new_deployment", False)
