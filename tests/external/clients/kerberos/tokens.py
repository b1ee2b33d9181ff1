"""Generates a client's GSSAPI tokens with MIT Kerberos, for a test that sends them itself.

tests/suite/third_party/kerberos/tokens.rs starts it. Each input line is a command, and the answer is
a token. All tokens are hexadecimal.

    start SERVICE@HOST  the first token of a new login, without mutual authentication
    finish OFFER [ID]   the answer to the server's offer: no security layer, and this authorization id
"""

import base64
import sys

import kerberos

NOT_MUTUAL = kerberos.GSS_C_INTEG_FLAG
NO_LAYER = bytes([1, 0, 0, 0])

context = None
for line in sys.stdin:
    match line.split():
        case ["start", service]:
            _, context = kerberos.authGSSClientInit(service, gssflags=NOT_MUTUAL)
            kerberos.authGSSClientStep(context, "")
        case ["finish", offer, *chosen]:
            kerberos.authGSSClientUnwrap(context, base64.b64encode(bytes.fromhex(offer)).decode())
            answer = NO_LAYER + "".join(chosen).encode()
            kerberos.authGSSClientWrap(context, base64.b64encode(answer).decode())
        case _:
            sys.exit(f"unknown command: {line}")
    print(base64.b64decode(kerberos.authGSSClientResponse(context)).hex(), flush=True)
