"""The shop's HTTP API. Like many real applications, it takes a while before it listens."""

import json
import os
import re
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
import redis
from store import QUEUE, query


class Shop(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/":
            self.respond(200, {"version": os.environ.get("VERSION", "1")})
        elif self.path == "/orders":
            self.respond(*run("SELECT id FROM orders ORDER BY id"))
        elif self.path == "/shipped":
            self.respond(*run("SELECT id FROM orders WHERE shipped ORDER BY id"))
        else:
            self.respond(404, {"error": "not found"})

    def do_PUT(self) -> None:
        """PUT /orders/ID responds with 200 only after the row is committed."""
        self.close_connection = True  # A request body is not read.
        match = re.fullmatch(r"/orders/([0-9]{1,18})", self.path)
        if not match:
            self.respond(404, {"error": "not found"})
            return
        self.respond(*run("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING RETURNING id", int(match[1])))
        try:
            QUEUE.rpush("orders", match[1])
        except redis.RedisError as error:
            self.log_error("cannot notify the worker: %s", error)

    def respond(self, status: int, document: object) -> None:
        body = json.dumps(document).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        if self.close_connection:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


def run(statement: str, *parameters: int) -> tuple[int, object]:
    try:
        return 200, query(statement, *parameters)
    except psycopg2.Error as error:
        print(error, file=sys.stderr)
        return 503, {"error": "the database is unavailable"}


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    time.sleep(float(os.environ.get("START_SECONDS", "20")))
    ThreadingHTTPServer(("", 8000), Shop).serve_forever()
