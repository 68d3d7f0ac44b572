"""Follows resources across the failures of controllers."""

import copy
import time
from collections.abc import Iterator

import grpc

from berth._channel import Channel
from berth.admin.v1.watch_pb2 import WatchResourcesRequest, WatchResourcesResponse
from berth.admin.v1.watch_pb2_grpc import WatchesStub

RESUME_SECONDS = 0.1
BROKEN = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN, grpc.StatusCode.CANCELLED)


def watch(channel: Channel, request: WatchResourcesRequest) -> Iterator[WatchResourcesResponse]:
    """Yields the whole list, and then one whole revision at a time.

    If the watch falls too far behind, it yields a new list. A request with a cursor fails with OUT_OF_RANGE instead.
    """
    may_list, request = not request.HasField("cursor"), copy.deepcopy(request)
    while True:
        stream, whole = WatchesStub(channel).WatchResources(request), WatchResourcesResponse()
        try:
            for part in stream:
                whole.MergeFrom(part)
                if part.HasField("cursor"):
                    request.cursor.CopyFrom(part.cursor)
                    yield whole
                    if request.list_only:
                        return
                    whole = WatchResourcesResponse()
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.OUT_OF_RANGE and may_list:
                request.ClearField("cursor")
            elif error.code() not in BROKEN:
                raise
        finally:
            stream.cancel()
        time.sleep(RESUME_SECONDS)
