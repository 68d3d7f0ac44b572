"""Pages through lists."""

import copy
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from google.protobuf.message import Message

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)

# The ways in which lists continue: fields of a response, each with the field of the next request that takes its value.
# The first way that fits counts. The Rust and Go clients have the same table.
CURSORS = [
    {"next_token": "next_token"},
    {"next_forward_token": "next_token"},
    {"next_marker": "marker"},
    {"next_marker": "start_after"},
    {"marker": "marker"},
    {"next_dns_name": "dns_name", "next_hosted_zone_id": "hosted_zone_id"},
    {
        "next_record_name": "start_record_name",
        "next_record_type": "start_record_type",
        "next_record_identifier": "start_record_identifier",
    },
]


def pages(method: Callable[[Request], Response], request: Request, **options: Any) -> Iterator[Response]:
    """Yields the responses of any list operation, and fetches each when it is needed. Each call gets `options`, such as `timeout`."""
    while True:
        page = method(request, **options)
        cursor = next((it for it in CURSORS if all(hasattr(page, name) and hasattr(request, to) for name, to in it.items())), {})
        values = {to: getattr(page, name) for name, to in cursor.items()}
        yield page
        # GetLogEvents repeats its token at the end.
        if not next(iter(values.values()), "") or all(getattr(request, to) == value for to, value in values.items()):
            return
        request = copy.deepcopy(request)
        for to, value in values.items():
            request.ClearField(to)
            if value:
                setattr(request, to, value)
