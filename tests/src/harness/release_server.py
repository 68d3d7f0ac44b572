"""Serves a folder of `make release` as a web server does, and below /example/berth/releases as GitHub Releases does.

    release_server.py FOLDER ADDRESS PORT STORAGE_ADDRESS

It prints its port. Like GitHub, it redirects the download of an asset to another server, which needs the redirect's exact query.
"""

import re
import socketserver
import sys
import threading
from functools import partial
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

RELEASES = "/example/berth/releases"
SIGNED_QUERY = "?sig=a%2Bb%3D&response-content-disposition=attachment%3B%20filename"


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


class Storage(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path.endswith(SIGNED_QUERY):
            super().do_GET()
        else:
            self.send_error(HTTPStatus.FORBIDDEN)


class Front(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        versions = [path.name for path in Path(self.directory).glob("*.*.*")]
        latest = re.fullmatch(rf"{RELEASES}/latest/download/([^/]+)", self.path)
        asset = re.fullmatch(rf"{RELEASES}/download/v([^/]+/[^/]+)", self.path)
        if latest and versions:
            newest = max(versions, key=lambda version: [int(number) for number in version.split(".")])
            self.redirect(f"{RELEASES}/download/v{newest}/{latest[1]}")
        elif asset and Path(self.directory, asset[1]).is_file():
            self.redirect(f"http://{storage_address}:{storage.server_address[1]}/{asset[1]}{SIGNED_QUERY}")
        else:
            super().do_GET()

    def redirect(self, location: str) -> None:
        self.send_response(HTTPStatus.FOUND)
        self.send_header("Location", location)
        self.send_header("Content-Length", "0")
        self.end_headers()


folder, address, port, storage_address = sys.argv[1:]
storage = Server((storage_address, 0), partial(Storage, directory=folder))
front = Server((address, int(port)), partial(Front, directory=folder))
threading.Thread(target=storage.serve_forever, daemon=True).start()
print(front.server_address[1], flush=True)
front.serve_forever()
