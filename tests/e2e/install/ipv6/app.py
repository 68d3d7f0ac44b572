"""A dual-stack server that logs and returns who has called it. `/get/URL` and `/resolve/NAME` make it a client."""

import socket
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6

    def server_bind(self) -> None:
        """Skips the reverse lookup of the base class."""
        self.socket.bind(self.server_address)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        verb, _, argument = self.path[1:].partition("/")
        try:
            if verb == "get":
                text = urllib.request.urlopen(argument, timeout=2).read().decode()
            elif verb == "resolve":
                text = " ".join(str(it[4][0]) for it in socket.getaddrinfo(argument, 0, socket.AF_INET6))
            else:
                text = f"peer={self.client_address[0]} client={self.headers['X-Forwarded-For']} "
        except OSError as error:
            text = f"failed: {error}"
        print(text, flush=True)
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(text.encode())


Server(("::", 8000), Handler).serve_forever()
