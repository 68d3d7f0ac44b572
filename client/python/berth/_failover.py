"""Repeats a call until a controller answers it. The Rust and Go clients follow the same rules (docs/design/api.md).

A slow call says nothing about its controller, because some calls wait on purpose. So the client leaves a controller only
if that does not answer a probe, and another one does.
"""

import random
import threading
import time
from collections.abc import Callable
from typing import Any

import grpc

from berth._credentials import Settings
from berth._error import Error, typed
from berth.exceptions import ThrottlingException

CALL_SECONDS = 30.0
RETRY_SECONDS = 60.0
PROBE_SECONDS = 1.0
RENEW_SECONDS = 120
PROBE = "/berth.admin.v1.Admin/WhoAmI"
LOST = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
OPTIONS = [
    ("grpc.ssl_target_name_override", "berth"),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # These end the streams of a frozen controller.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 10_000),
    ("grpc.http2.max_pings_without_data", 0),
]


class Controllers:
    """The connections and the token that all calls share."""

    def __init__(self, settings: Settings) -> None:
        if not settings.endpoints:
            raise ValueError("there is no endpoint")
        tls = grpc.ssl_channel_credentials(settings.ca_pem.encode())
        self.channels: list[Any] = [grpc.secure_channel(endpoint, tls, OPTIONS) for endpoint in settings.endpoints]
        self.preferred = 0
        self._settings = settings
        self._token: tuple[float, dict[str, str]] = (0, {})

    def metadata(self, more: Any = None) -> Any:
        made_at, pairs = self._token
        if not 0 <= time.time() - made_at < RENEW_SECONDS:
            pairs = {**self._settings.credentials(), "berth-region": self._settings.region}
            self._token = (time.time(), pairs)
        return tuple((name, value) for name, value in {**pairs, **dict(more or ())}.items() if value)

    def forget_token(self) -> None:
        self._token = (0, {})


Send = Callable[[Any, float], Any]
"""Starts a call on a channel, with a timeout, and returns its future."""


class Attempts:
    """The attempts of one call."""

    def __init__(self, controllers: Controllers, timeout: float | None) -> None:
        self._controllers, self._timeout = controllers, timeout
        self._deadline = time.monotonic() + (RETRY_SECONDS if timeout is None else timeout)
        # One share for the first wait, one for each controller's probe, and two for the call that succeeds.
        self._probe_seconds = min(PROBE_SECONDS, self.left() / (len(controllers.channels) + 3))
        self._delay = 0.05
        self._cancelled = threading.Event()
        self._current: Any = None

    def left(self) -> float:
        return max(0, self._deadline - time.monotonic())

    def cancel(self) -> None:
        self._cancelled.set()
        if self._current is not None:
            self._current.cancel()

    def repeat(self, send: Send) -> Any:
        """Returns the successful call of an idempotent request."""
        return self._retry(send)[0]

    def track(self, start: Callable[[], Any]) -> Any:
        """Starts an attempt, which `cancel` ends."""
        if self._cancelled.is_set():
            raise Error(grpc.StatusCode.CANCELLED, "The call was cancelled.")
        self._current = start()
        if self._cancelled.is_set():
            self._current.cancel()
        return self._current

    def once(self, send: Send, may_resend: bool = True) -> Any:
        """Returns the successful call of a request that must not be carried out twice."""
        channel = self.working()
        while True:
            call = self._start(send, channel)
            try:
                if call.exception() is None:
                    return call
            finally:
                call.cancel()
            if not may_resend:
                raise typed(call)
            self.wait_if_throttled(typed(call))

    def working(self) -> Any:
        """Returns the channel of a controller that has a quorum and accepts the token."""
        return self._retry(self._probe, is_probe=True)[1]

    def wait_if_throttled(self, error: Error) -> None:
        """Raises any other error. A throttled request has had no effect."""
        if not isinstance(error, ThrottlingException):
            raise error from None
        self._pause(error, error.retry_after)

    def _retry(self, send: Send, is_probe: bool = False) -> tuple[Any, Any]:
        controllers, renewals = self._controllers, 0
        while True:
            index = controllers.preferred
            call = self._start(send, controllers.channels[index])
            try:
                other = self._until_done_or_hung(call, index)
            finally:
                call.cancel()
            if other is not None:
                # On a slow link, a large response can delay the probe each time.
                controllers.preferred, self._probe_seconds = other, 2 * self._probe_seconds
                continue
            error = None if call.exception() is None else typed(call)
            # To repeat a throttled probe would use up the call that the rate limit allows.
            if error is None or (is_probe and isinstance(error, ThrottlingException)):
                return call, controllers.channels[index]
            # The token has expired, or this controller's clock is wrong.
            if error.code() == grpc.StatusCode.UNAUTHENTICATED and renewals < len(controllers.channels):
                renewals += 1
                controllers.forget_token()
            elif error.code() not in LOST:
                self.wait_if_throttled(error)
                continue
            controllers.preferred = (index + 1) % len(controllers.channels)
            self._pause(error)

    def _start(self, send: Send, channel: Any) -> Any:
        return self.track(lambda: send(channel, CALL_SECONDS if self._timeout is None else self.left()))

    def _pause(self, error: Error, at_least: float = 0) -> None:
        seconds, self._delay = at_least + random.uniform(self._delay / 2, self._delay), min(2 * self._delay, 1)
        if seconds >= self.left():
            raise error from None
        self._cancelled.wait(seconds)

    def _until_done_or_hung(self, call: Any, index: int) -> int | None:
        """Returns the controller that should take the call over, if any."""
        count = len(self._controllers.channels)
        while True:
            try:
                call.exception(self._probe_seconds if count > 1 else None)
                return None
            except grpc.FutureTimeoutError:
                pass
            order = ((index + step) % count for step in range(count))
            working = next((it for it in order if call.done() or self._answers(it)), index)
            if working != index and not call.done():
                return working

    def _answers(self, index: int) -> bool:
        return self._probe(self._controllers.channels[index], min(self._probe_seconds, self.left())).code() not in LOST

    def _probe(self, channel: Any, timeout: float) -> Any:
        return channel.unary_unary(PROBE).future(b"", timeout, self._controllers.metadata())
