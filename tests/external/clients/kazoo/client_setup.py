"""Gives kazoo the options for TLS with SASL, if the controlling test has set that up."""

import os
from pathlib import Path
from typing import Any


def tls_options() -> dict[str, Any]:
    """Returns the arguments of `KazooClient` for TLS. There are none for plain text."""
    if "CLIENT_AUTHORITY" not in os.environ:
        return {}
    identity = os.environ["CLIENT_CERTIFICATE"]
    return {"use_ssl": True, "ca": os.environ["CLIENT_AUTHORITY"], "certfile": identity, "keyfile": identity}


def client_options() -> dict[str, Any]:
    """Returns the arguments of `KazooClient` for TLS and SASL. There are none for plain text."""
    if "CLIENT_USER" not in os.environ:
        return {}
    password = Path(os.environ["CLIENT_PASSWORD_FILE"]).read_text()
    login = {"mechanism": "DIGEST-MD5", "username": os.environ["CLIENT_USER"], "password": password}
    return {**tls_options(), "sasl_options": login}
