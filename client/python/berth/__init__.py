"""The gRPC client of Berth. Pass the result of `connect` to any generated stub, such as `berth.ecs.v1.service_pb2_grpc.ServicesStub`."""

from berth._channel import Channel, connect
from berth._credentials import Settings, access_key
from berth._release import watch_release
from berth._watch import watch

__all__ = ["Channel", "Settings", "access_key", "connect", "watch", "watch_release"]
