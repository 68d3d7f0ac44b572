"""Finds an installation, and makes the tokens for it."""

import json
import os
import re
import subprocess
import time
import uuid
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import jwt

TOKEN_SECONDS = 300


@dataclass(frozen=True)
class Settings:
    """Where the controllers are, and how to authenticate."""

    endpoints: Sequence[str]
    ca_pem: str
    credentials: Callable[[], dict[str, str]]
    """Returns the metadata that authenticates calls for the next two minutes."""
    region: str = ""

    @staticmethod
    def from_environment() -> "Settings":
        """Uses BERTH_ENDPOINTS, BERTH_CA and an access key if all are set. Otherwise it asks the `berth` CLI, which knows profiles and logins."""
        endpoints, ca, key_id, secret, session_token, region = (
            os.environ.get(f"BERTH_{name}", "") for name in ("ENDPOINTS", "CA", "ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN", "REGION")
        )
        if endpoints and ca and key_id and secret:
            addresses = [one if re.search(r":\d+$", one) else f"{one}:7400" for one in endpoints.split(",") if one]
            return Settings(addresses, ca if "-----BEGIN" in ca else Path(ca).read_text(), access_key(key_id, secret, session_token), region)

        def credentials() -> dict[str, str]:
            printed = _ask_cli()
            return _metadata(printed["token"], printed.get("sessionToken") or "")

        profile = _ask_cli()
        return Settings(profile["endpoints"], profile["caCertificate"], credentials, profile.get("region") or "")


def access_key(key_id: str, secret: str, session_token: str = "") -> Callable[[], dict[str, str]]:
    """Returns credentials that sign their own tokens."""

    def credentials() -> dict[str, str]:
        now = int(time.time())
        claims = {"iss": key_id, "iat": now, "nbf": now, "exp": now + TOKEN_SECONDS, "jti": uuid.uuid4().hex}
        return _metadata(jwt.encode(claims, secret, "HS256"), session_token)

    return credentials


def _metadata(token: str, session_token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}", "x-amz-security-token": session_token}


def _ask_cli() -> Any:
    try:
        result = subprocess.run(["berth", "token", "-o", "json"], capture_output=True, text=True, timeout=30, check=False)
    except FileNotFoundError:
        raise RuntimeError("set BERTH_ENDPOINTS, BERTH_CA, BERTH_ACCESS_KEY_ID and BERTH_SECRET_ACCESS_KEY, or install the berth CLI") from None
    if result.returncode:
        raise RuntimeError(f"`berth token` failed: {result.stderr.strip()}")
    return json.loads(result.stdout)
