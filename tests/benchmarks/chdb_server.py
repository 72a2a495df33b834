"""Serves ClickHouse's engine by HTTP on loopback, for `raftduck bench storage --clickhouse URL`.

Needs the package chdb-core: python chdb_server.py PORT.
"""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from tempfile import TemporaryDirectory

from chdb.session import Session


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        sql = self.rfile.read(int(self.headers["Content-Length"])).decode()
        try:
            result = database.query(sql, "TabSeparated")
            status, body = 200, result.bytes() if result else b""
        except RuntimeError as error:
            status, body = 500, str(error).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code="-", size="-"):
        """Keeps a line for each query out of the benchmark's figures."""


with TemporaryDirectory() as folder, Session(folder) as database:
    HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
