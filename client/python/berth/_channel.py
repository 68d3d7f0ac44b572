"""A channel to all controllers. It renews tokens, and repeats a request on another controller only if that is safe."""

from collections.abc import Callable
from functools import partial
from typing import Any

import grpc

from berth._calls import UnaryMethod, is_idempotent, streaming_method
from berth._credentials import Settings
from berth._failover import Controllers


def connect(settings: Settings | None = None) -> "Channel":
    """Returns a channel, by default with `Settings.from_environment()`. It connects at the first call."""
    return Channel(settings or Settings.from_environment())


class Channel(grpc.Channel):
    """A channel that threads can share. An interceptor sees a call once, however many attempts it takes."""

    def __init__(self, settings: Settings) -> None:
        self._controllers = Controllers(settings)

    def unary_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return UnaryMethod(self._controllers, lambda it: it.unary_unary(method, *args, **kwargs), partial(is_idempotent, method))

    def unary_stream(self, *args: Any, **kwargs: Any) -> Any:
        return streaming_method(self._controllers, lambda it: it.unary_stream(*args, **kwargs), may_resend=True)

    def stream_unary(self, *args: Any, **kwargs: Any) -> Any:
        return UnaryMethod(self._controllers, lambda it: it.stream_unary(*args, **kwargs), None)

    def stream_stream(self, *args: Any, **kwargs: Any) -> Any:
        return streaming_method(self._controllers, lambda it: it.stream_stream(*args, **kwargs), may_resend=False)

    def subscribe(self, callback: Callable[[grpc.ChannelConnectivity], None], try_to_connect: bool = False) -> None:
        for channel in self._controllers.channels:
            channel.subscribe(callback, try_to_connect)

    def unsubscribe(self, callback: Callable[[grpc.ChannelConnectivity], None]) -> None:
        for channel in self._controllers.channels:
            channel.unsubscribe(callback)

    def close(self) -> None:
        for channel in self._controllers.channels:
            channel.close()

    def __enter__(self) -> "Channel":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
