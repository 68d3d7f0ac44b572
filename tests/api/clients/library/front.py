"""A front that passes calls to a real controller, and injects the faults of faults.toml."""

import asyncio
import os
import socket
import time
from pathlib import Path

import grpc
from berth._status_pb2 import ErrorInfo, RetryInfo, Status
from berth.admin.v1.watch_pb2 import WatchResourcesRequest, WatchResourcesResponse
from berth.ecs.v1.service_pb2 import DescribeServicesResponse
from berth.ecs.v1.task_pb2 import DescribeTasksResponse
from grpc import StatusCode

# Longer than any library retries one call.
OUTAGE_SECONDS = 65
# Longer than a library takes to leave a controller that hangs.
SLOW_SECONDS = 3
# Each is a code, an exception and a suggested delay in milliseconds.
UNAVAILABLE = (StatusCode.UNAVAILABLE, "ServerException", 500)
REFUSALS = {
    "no-quorum": UNAVAILABLE,
    "outage": UNAVAILABLE,
    "throttled": (StatusCode.RESOURCE_EXHAUSTED, "ThrottlingException", 100),
    "throttled-for-an-hour": (StatusCode.RESOURCE_EXHAUSTED, "ThrottlingException", 3_600_000),
    "over-quota": (StatusCode.RESOURCE_EXHAUSTED, "LimitExceededException", 0),
    "cursor-expired": (StatusCode.OUT_OF_RANGE, "CursorExpiredException", 0),
}
AFTER_THE_WRITE = {"answer-lost": UNAVAILABLE, "outcome-unknown": (StatusCode.DEADLINE_EXCEEDED, "ServerException", 0)}
# These last, and also hit probes. A frozen controller moves no byte, but a stuck one still answers pings.
STATES = {"down", "frozen", "stuck", "no-quorum", "outage"}
# An older controller knows no task filter. An unfinished resource is not yet in its real state.
KNOWN = {"pass", "slow", "older", "unfinished", *STATES, *REFUSALS, *AFTER_THE_WRITE}
# Nothing else refers to the task of a frozen connection, and asyncio complains if one is collected.
RELAYS = []


class Front(grpc.GenericRpcHandler):
    def __init__(self, real, faults):
        assert set(faults) <= KNOWN, faults
        self.real, self.faults, self.carried_out = real, list(faults), 0
        self.is_frozen, self.outage_ends = faults[:1] == ["frozen"], None

    async def start(self):
        """Returns the address."""
        work = Path(os.environ["WORK"])
        self.server = grpc.aio.server(handlers=[self], options=[("grpc.http2.max_ping_strikes", 0)])
        identity = [((work / "front.key").read_bytes(), (work / "front.pem").read_bytes())]
        self.port = self.server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials(identity))
        await self.server.start()
        self.socket = socket.socket()
        self.socket.bind(("127.0.0.1", 0))
        if self.faults != ["down"]:
            self.listener = await asyncio.start_server(self.relay, sock=self.socket)
        return f"127.0.0.1:{self.socket.getsockname()[1]}"

    async def relay(self, *client):
        async def copy(reader, writer):
            while data := await reader.read(1 << 16):
                if not self.is_frozen:
                    writer.write(data)
            if not self.is_frozen:
                writer.close()

        RELAYS.append(asyncio.current_task())
        server = await asyncio.open_connection("127.0.0.1", self.port)
        await asyncio.gather(copy(client[0], server[1]), copy(server[0], client[1]), return_exceptions=True)

    def service(self, call):
        metadata = [pair for pair in call.invocation_metadata if pair[0] == "authorization"]

        async def unary(request, context):
            is_probe = call.method.endswith("/WhoAmI")
            fault = await self.begin(context, is_probe)
            self.carried_out += not is_probe
            try:
                response = await self.real.unary_unary(call.method)(request, metadata=metadata)
            except grpc.aio.AioRpcError as error:
                await context.abort(error.code(), error.details(), tuple(error.trailing_metadata()))
            if fault in AFTER_THE_WRITE:
                await refuse(context, *AFTER_THE_WRITE[fault])
            return unfinished(call.method, response) if fault == "unfinished" else response

        async def watch(request, context):
            request = WatchResourcesRequest.FromString(request)
            if await self.begin(context, is_probe=False) == "older":
                request.ClearField("task_filter")
            stream, has_cursor = self.real.unary_stream(call.method)(request.SerializeToString(), metadata=metadata), False
            try:
                async for response in stream:
                    # The next fault begins when the client has its list, and ends this stream.
                    if has_cursor and self.faults:
                        await (self.begin(context, is_probe=True) if self.faults == ["frozen"] else refuse(context, *UNAVAILABLE))
                    yield response
                    has_cursor = has_cursor or WatchResourcesResponse.FromString(response).HasField("cursor")
            finally:
                stream.cancel()

        if call.method.endswith("/WatchResources"):
            return grpc.unary_stream_rpc_method_handler(watch)
        return grpc.unary_unary_rpc_method_handler(unary)

    async def begin(self, context, is_probe):
        """Returns the fault of a call that goes on to the real controller."""
        fault = self.faults[0] if self.faults else "pass"
        if fault == "outage":
            self.outage_ends = self.outage_ends or time.monotonic() + OUTAGE_SECONDS
            fault = fault if time.monotonic() < self.outage_ends else "pass"
        if fault not in STATES:
            if is_probe:
                return "pass"
            del self.faults[:1]
        if fault in ("frozen", "stuck"):
            self.is_frozen = fault == "frozen"
            await asyncio.Event().wait()
        if fault in REFUSALS:
            await refuse(context, *REFUSALS[fault])
        if fault == "slow":
            await asyncio.sleep(SLOW_SECONDS)
        return fault


async def refuse(context, code, exception, delay_ms):
    status, retry = Status(), RetryInfo()
    retry.retry_delay.FromMilliseconds(delay_ms)
    for detail in [ErrorInfo(reason=exception, domain="berth.ecs"), retry][: 2 if delay_ms else 1]:
        status.details.add(type_url=f"type.googleapis.com/google.rpc.{detail.DESCRIPTOR.name}", value=detail.SerializeToString())
    # The library's Status lacks field 1, the code, which Go compares with that of the response.
    details = bytes([1 << 3, code.value[0]]) + status.SerializeToString()
    await context.abort(code, "An injected fault.", (("grpc-status-details-bin", details),))


def unfinished(method, response):
    if method.endswith("/DescribeTasks"):
        response = DescribeTasksResponse.FromString(response)
        response.tasks[0].last_status = "PENDING"
    else:
        response = DescribeServicesResponse.FromString(response)
        response.services[0].status = "ACTIVE"
        response.services[0].running_count += 1
    return response.SerializeToString()
