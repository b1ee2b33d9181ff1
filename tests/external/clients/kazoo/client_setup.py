"""Builds kazoo's TLS and SASL options from the CLIENT_* variables that the Rust test may have set."""

import os
from pathlib import Path
from typing import Any


def tls_options() -> dict[str, Any]:
    """Returns `KazooClient` arguments for TLS. They are empty for a plaintext connection."""
    if "CLIENT_AUTHORITY" not in os.environ:
        return {}
    identity = os.environ["CLIENT_CERTIFICATE"]
    return {"use_ssl": True, "ca": os.environ["CLIENT_AUTHORITY"], "certfile": identity, "keyfile": identity}


def client_options() -> dict[str, Any]:
    """Returns `KazooClient` arguments for TLS and SASL. They are empty for a plaintext connection."""
    if "CLIENT_USER" not in os.environ:
        return {}
    password = Path(os.environ["CLIENT_PASSWORD_FILE"]).read_text()
    login = {"mechanism": "DIGEST-MD5", "username": os.environ["CLIENT_USER"], "password": password}
    return {**tls_options(), "sasl_options": login}
