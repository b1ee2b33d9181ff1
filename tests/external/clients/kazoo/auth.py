"""Logs in with kazoo, and creates a znode that only its creator can access.

    auth.py SERVERS PATH sasl USER PASSWORD
    auth.py SERVERS PATH tls CA_CERTIFICATE CERTIFICATE_AND_KEY

tests/suite/third_party/clients/auth.rs starts it. It prints the znode's owner, or `refused`.
"""

import sys

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.protocol.states import KeeperState
from kazoo.security import CREATOR_ALL_ACL

servers, path, method, *credentials = sys.argv[1:]
if method == "sasl":
    options = {
        "sasl_options": {"mechanism": "DIGEST-MD5", "username": credentials[0], "password": credentials[1]}
    }
else:
    options = {"use_ssl": True, "ca": credentials[0], "certfile": credentials[1], "keyfile": credentials[1]}

client = KazooClient(servers, connection_retry={"max_tries": 0}, **options)
states = []
client.add_listener(lambda _: states.append(client.client_state))

try:
    client.start(timeout=20)
    client.create(path, b"mine", acl=CREATOR_ALL_ACL)
    acl, _ = client.get_acls(path)
    print("owned by", *(f"{line.id.scheme}:{line.id.id}" for line in acl))
    data, _ = client.get(path)
    assert data == b"mine", data
except (KazooException, KazooTimeoutError):
    # kazoo reports a connection before it logs in, so the exception depends on when the refusal
    # arrives. Check the state instead. `stop` waits for the thread that records it.
    client.stop()
    if KeeperState.AUTH_FAILED not in states:
        raise
    print("refused")
client.stop()
