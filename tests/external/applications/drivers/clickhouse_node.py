"""Runs an embedded ClickHouse in this process, and accepts queries for it over HTTP.

    clickhouse_node.py PACKAGE DIRECTORY PORT

clickhouse.py starts it. A request is a JSON list of statements. The reply contains the numbers that
the last statement selects, and its duration. A statement that fails rolls back its transaction, and
the reply has status 500.
"""

import json
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib import import_module


class Queries(BaseHTTPRequestHandler):
    """Handles one request at a time, because all requests share one ClickHouse session."""

    def do_POST(self) -> None:
        try:
            for statement in json.loads(self.rfile.read(int(self.headers["Content-Length"]))):
                start = time.perf_counter()
                result = session.query(statement, "TSV")
                seconds = time.perf_counter() - start
        except RuntimeError as error:
            # ClickHouse refuses the rollback if no transaction is open.
            with suppress(RuntimeError):
                session.query("ROLLBACK", "TSV")
            self.send_error(500, ascii(str(error)))
            return

        self.send_response(200)
        self.end_headers()
        numbers = [int(word) for word in str(result or "").split()]
        self.wfile.write(json.dumps({"numbers": numbers, "seconds": seconds}).encode())


if __name__ == "__main__":
    package, directory, port = sys.argv[1:]

    # Importing the `chdb` package starts and stops an engine, and S3Queue does not work in a second
    # engine. So load only the package's native module.
    sys.path.insert(0, f"{package}/chdb")
    session = import_module("_chdb").connect(f"{directory}/data?config-file={directory}/config.xml")
    HTTPServer(("127.0.0.1", int(port)), Queries).serve_forever()
