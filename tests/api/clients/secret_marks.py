"""Marked secret values, a client that knows the schema's secret fields, and the search for the marks."""

import base64
import itertools
import json
import os
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ENDPOINT, INPUTS, FLEET = os.environ["AWS_ENDPOINT_URL"], Path(os.environ["INPUTS"]), Path(os.environ["FLEET"])
SCHEMA = json.loads((INPUTS / "schema.json").read_text())
OPERATIONS = {f"{it['name'].split('.')[1]}.{it['name'].split('.')[-1]}": it for it in SCHEMA["operations"]}
MARK = "zq7xsecretmark"
# For the fields that the manual lists as not encrypted. They may be in the state, and nowhere else.
STORED_MARK = "zq7xstoredmark"
UNENCRYPTED = ("user_data", "PublishRequest.message")

values = {MARK, STORED_MARK}
outputs: list[tuple[str, bytes]] = []
covered: set[tuple[str, str]] = set()
numbers = itertools.count()


def mark(label: str) -> str:
    return f"{MARK}-{label}"


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def short(field: dict) -> str:
    parts = field["name"].split(".")
    return ".".join([parts[1], *parts[3:]])


def secret_fields(message: str, seen: set[str]) -> Iterator[str]:
    seen.add(message)
    for field in SCHEMA["messages"][message]:
        if field["secret"]:
            yield short(field)
        elif field["message"] and field["message"] not in seen:
            yield from secret_fields(field["message"], seen)


def secrets_in(message: str, document: Any) -> Iterator[tuple[str, dict, str]]:
    """Yields each secret field that has a value, with its object and its key."""
    for item in document if isinstance(document, list) else [document]:
        for field in SCHEMA["messages"][message]:
            if isinstance(item, dict) and item.get(field["key"]):
                if field["secret"]:
                    yield short(field), item, field["key"]
                elif field["message"]:
                    yield from secrets_in(field["message"], item[field["key"]])


def post(path: str, body: str, cookie: str = "") -> Any:
    headers = {"x-berth-console": "1", "origin": ENDPOINT, "cookie": cookie}
    try:
        return urllib.request.urlopen(urllib.request.Request(f"{ENDPOINT}/console/{path}", body.encode(), headers), timeout=120)
    except urllib.error.HTTPError as error:
        return error


def log_in(key: str, secret: str) -> str:
    cookie = post("login", json.dumps({"accessKeyId": key, "secretAccessKey": secret})).headers["set-cookie"].split(";")[0]
    values.update([secret, cookie[-32:]])
    return cookie


ADMIN = log_in(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


def send(name: str, body: str, cookie: str = ADMIN) -> tuple[bool, bytes]:
    """Calls any operation as the console does. `{n}` in the request becomes a new number."""
    path = "/".join(OPERATIONS[name]["name"].rsplit(".", 1))
    response = post(f"call/{path}", body.replace("{n}", str(next(numbers))), cookie)
    return response.status == 200, response.read()


def call(operation: str, /, **request: Any) -> Any:
    """Returns the response. The values of its secret fields become marks, and its other fields are searched."""
    is_ok, body = send(operation, json.dumps(request))
    assert is_ok, (operation, body)
    public = json.loads(body)
    for field, item, key in secrets_in(OPERATIONS[operation]["output"], public):
        covered.add((operation, field))
        value = item.pop(key)
        if len(value) >= 20 and not field.endswith(("template_body", "command", *UNENCRYPTED)):
            values.add(value)
    outputs.append((operation, json.dumps(public).encode()))
    return json.loads(body)


viewer_key = call("admin.CreateAccessKey", role="viewer")
VIEWER = log_in(viewer_key["accessKey"]["accessKeyId"], viewer_key["secretAccessKey"])


def view(operation: str, /, **request: Any) -> bool:
    """Searches all that a viewer gets, and returns whether the call succeeded."""
    is_ok, body = send(operation, json.dumps(request), VIEWER)
    outputs.append((f"a viewer's {operation}", body))
    return is_ok


def spoil(operation: str, /, **request: Any) -> None:
    """Sends a request as broken JSON, and with each secret invalid, too long, and of the wrong type."""
    bodies = [json.dumps(request)[:-2]]
    for field, item, key in secrets_in(OPERATIONS[operation]["input"], request):
        covered.add((operation, field))
        right, text = item[key], STORED_MARK if field.endswith(UNENCRYPTED) else mark(operation)
        for wrong in (f'{text} "%\0\n{{', b64(text), text + "x" * 70_000, [text]):
            item[key] = wrong
            bodies.append(json.dumps(request))
        item[key] = right
    results = [send(operation, body) for body in bodies]
    outputs.extend((f"an error of {operation}", body) for is_ok, body in results if not is_ok)


def drive(operation: str, /, **request: Any) -> Any:
    """Sends a request spoiled, without permission, and then as it is."""
    spoil(operation, **request)
    view(operation, **request)
    return call(operation, **request)


def berth(*arguments: str) -> str:
    done = subprocess.run([os.environ["BERTH"], *arguments], capture_output=True, check=False)
    assert done.returncode == 0, done
    outputs.append((f"berth {arguments[0]}", done.stdout + done.stderr))
    return done.stdout.decode()


def encodings(value: str) -> set[bytes]:
    raw = value.encode()
    forms = {raw, raw.upper(), raw.hex().encode(), urllib.parse.quote(value, safe="").encode()}
    forms |= {separator.join(map(str, raw)).encode() for separator in (",", ", ")}
    # Inside a longer text, Base64 has one of three alignments.
    parts = [raw[start:][: (len(raw) - start) // 3 * 3] for start in range(3)]
    return forms | {encode(part) for part in parts for encode in (base64.b64encode, base64.urlsafe_b64encode)}


def leaks(places: list[tuple[str, bytes]], secrets: set[str]) -> list[str]:
    forms = {form for value in secrets if value == MARK or MARK not in value for form in encodings(value)}
    return [f"{place}: {text[max(at - 150, 0) : at + 80]!r}" for place, text in places for form in forms if (at := text.find(form)) >= 0]
