"""Follows resources across the failures of controllers."""

import copy
import math
import time
from collections.abc import Iterator

import grpc

from berth._error import typed
from berth._failover import LOST, RETRY_SECONDS
from berth.admin.v1.watch_pb2 import WatchResourcesRequest, WatchResourcesResponse
from berth.admin.v1.watch_pb2_grpc import WatchesStub
from berth.exceptions import ThrottlingException, UnsupportedFeatureException

RESUME_SECONDS = 0.1
BROKEN = (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN, grpc.StatusCode.CANCELLED)
FILTER_IGNORED = "This controller cannot filter tasks. Upgrade all controllers."


def watch(channel: grpc.Channel, request: WatchResourcesRequest) -> Iterator[WatchResourcesResponse]:
    """Yields the whole list, and then one whole revision at a time. Once a controller has responded, it waits for the end of any outage.

    If the watch falls too far behind, it yields a new list. A request with a cursor fails with OUT_OF_RANGE instead.
    """
    may_list, request, give_up_at = not request.HasField("cursor"), copy.deepcopy(request), time.monotonic() + RETRY_SECONDS
    while True:
        stream, whole = None, WatchResourcesResponse()
        try:
            stream = WatchesStub(channel).WatchResources(request)
            for part in stream:
                if request.HasField("task_filter") and not part.HasField("task_filter"):
                    raise UnsupportedFeatureException(grpc.StatusCode.UNIMPLEMENTED, FILTER_IGNORED)
                give_up_at = math.inf
                whole.ClearField("task_filter")
                whole.MergeFrom(part)
                if part.HasField("cursor"):
                    request.cursor.CopyFrom(part.cursor)
                    yield whole
                    if request.list_only:
                        return
                    whole = WatchResourcesResponse()
        except grpc.RpcError as failure:
            error = typed(failure)
            will_pass = error.code() in LOST or isinstance(error, ThrottlingException) or (error.code() in BROKEN and not error.name)
            if error.code() == grpc.StatusCode.OUT_OF_RANGE and may_list:
                request.ClearField("cursor")
            elif not will_pass or time.monotonic() >= give_up_at:
                raise error from None
        finally:
            # An interceptor may have put a plain iterator in its place.
            if isinstance(stream, grpc.RpcContext):
                stream.cancel()
        time.sleep(RESUME_SECONDS)
