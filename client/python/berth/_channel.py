"""A channel to all controllers. It renews tokens, and repeats a request on another controller only if that is safe."""

import copy
import random
import time
import uuid
from collections.abc import Callable
from typing import Any

import grpc
from google.protobuf import descriptor_pool

from berth._credentials import Settings

CALL_SECONDS = 30.0
RETRY_SECONDS = 60.0
RENEW_SECONDS = 120
READS = ("BatchGet", "Describe", "Get", "List")
LOST = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
OPTIONS = [
    ("grpc.ssl_target_name_override", "berth"),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # These end the calls to a frozen controller.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
]


def connect(settings: Settings | None = None) -> "Channel":
    """Returns a channel, by default with `Settings.from_environment()`. It connects at the first call."""
    return Channel(settings or Settings.from_environment())


class Channel(grpc.Channel):
    """A channel for blocking calls, which threads can share. Its methods have no `future` and no `with_call`."""

    def __init__(self, settings: Settings) -> None:
        if not settings.endpoints:
            raise ValueError("there is no endpoint")
        tls = grpc.ssl_channel_credentials(settings.ca_pem.encode())
        self._settings = settings
        self._channels = [grpc.secure_channel(endpoint, tls, OPTIONS) for endpoint in settings.endpoints]
        self._preferred = 0
        self._token: tuple[float, dict[str, str]] = (0, {})

    def unary_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        def call(request: Any, timeout: float | None = None, metadata: Any = None, **options: Any) -> Any:
            deadline = time.monotonic() + (RETRY_SECONDS if timeout is None else timeout)

            def send(channel: grpc.Channel) -> Any:
                left = CALL_SECONDS if timeout is None else deadline - time.monotonic()
                return channel.unary_unary(method, *args, **kwargs)(request, left, self._metadata(metadata), **options)

            if not _is_idempotent(method, request):
                return send(self._working(deadline))
            if getattr(request, "client_token", None) == "":
                request = copy.deepcopy(request)
                request.client_token = uuid.uuid4().hex
            return self._retry(send, deadline)

        return call

    def unary_stream(self, *args: Any, **kwargs: Any) -> Any:
        return self._once(lambda channel: channel.unary_stream(*args, **kwargs))

    def stream_unary(self, *args: Any, **kwargs: Any) -> Any:
        return self._once(lambda channel: channel.stream_unary(*args, **kwargs))

    def stream_stream(self, *args: Any, **kwargs: Any) -> Any:
        return self._once(lambda channel: channel.stream_stream(*args, **kwargs))

    def subscribe(self, callback: Callable[[grpc.ChannelConnectivity], None], try_to_connect: bool = False) -> None:
        for channel in self._channels:
            channel.subscribe(callback, try_to_connect)

    def unsubscribe(self, callback: Callable[[grpc.ChannelConnectivity], None]) -> None:
        for channel in self._channels:
            channel.unsubscribe(callback)

    def close(self) -> None:
        for channel in self._channels:
            channel.close()

    def __enter__(self) -> "Channel":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _once(self, method: Callable[[grpc.Channel], Any]) -> Any:
        def call(request: Any, timeout: float | None = None, metadata: Any = None, **options: Any) -> Any:
            channel = self._working(time.monotonic() + (RETRY_SECONDS if timeout is None else timeout))
            return method(channel)(request, timeout, self._metadata(metadata), **options)

        return call

    def _working(self, deadline: float) -> Any:
        """Returns the channel of a controller that has a quorum and accepts the token, for a request that is sent only once."""

        def probe(channel: Any) -> Any:
            channel.unary_unary("/berth.admin.v1.Admin/WhoAmI")(b"", min(CALL_SECONDS, deadline - time.monotonic()), self._metadata(None))
            return channel

        return self._retry(probe, deadline)

    def _retry(self, send: Callable[[grpc.Channel], Any], deadline: float) -> Any:
        delay, renewals = 0.05, 0
        while True:
            index = self._preferred
            try:
                return send(self._channels[index])
            except grpc.RpcError as error:
                # The token has expired, or this controller's clock is wrong.
                if error.code() == grpc.StatusCode.UNAUTHENTICATED and renewals < len(self._channels):
                    self._token, renewals = (0, {}), renewals + 1
                elif error.code() not in LOST or time.monotonic() + delay >= deadline:
                    raise
            self._preferred = (index + 1) % len(self._channels)
            time.sleep(random.uniform(delay / 2, delay))
            delay = min(2 * delay, 1)

    def _metadata(self, more: Any) -> Any:
        made_at, pairs = self._token
        if not 0 <= time.time() - made_at < RENEW_SECONDS:
            pairs = {**self._settings.credentials(), "berth-region": self._settings.region}
            self._token = (time.time(), pairs)
        return tuple((name, value) for name, value in {**pairs, **dict(more or ())}.items() if value)


def _is_idempotent(path: str, request: Any) -> bool:
    method = descriptor_pool.Default().FindMethodByName(path[1:].replace("/", "."))
    if method.name == "ConfigureService":
        return not (request.HasField("create_express") or request.update_express.force_new_deployment)
    if method.name == "ExposeService":
        return not request.HasField("create") or bool(request.create.client_token)
    is_marked = method.name.startswith(READS) or bool(method.GetOptions().idempotency_level)
    return is_marked and not getattr(request, "force_new_deployment", False)
