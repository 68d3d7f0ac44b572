"""`registry.py IMAGE SECONDS`: a registry on 127.0.0.1:5000 that serves a local image of one layer under any tag.

The layer gets the file /tag, so no two tags share a layer. Its download takes SECONDS, except for the tag 0.
"""

import gzip
import hashlib
import io
import json
import subprocess
import sys
import tarfile
import time
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
CHUNK = 64 * 1024
# The media type, the content and the duration of the download, by digest.
objects = {}

with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["docker", "save", sys.argv[1]]))) as archive:
    (saved,) = json.load(archive.extractfile("manifest.json"))
    CONFIG = json.load(archive.extractfile(saved["Config"]))
    (LAYER,) = (archive.extractfile(name).read() for name in saved["Layers"])
COMPRESSED = gzip.compress(LAYER, 1)


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def store(media_type, content, seconds=0):
    objects[digest(content)] = (media_type, content, seconds)
    return {"mediaType": media_type, "size": len(content), "digest": digest(content)}


@cache
def publish(tag):
    """Returns the digest of the tag's manifest. Both tar and gzip allow putting a member in front."""
    header = tarfile.TarInfo("tag")
    header.size = len(tag)
    member = header.tobuf() + tag.encode().ljust(tarfile.BLOCKSIZE, b"\0")
    config = CONFIG | {"rootfs": {"type": "layers", "diff_ids": [digest(member + LAYER)]}}
    seconds = 0 if tag == "0" else int(sys.argv[2])
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": store("application/vnd.docker.container.image.v1+json", json.dumps(config).encode()),
        "layers": [store("application/vnd.docker.image.rootfs.diff.tar.gzip", gzip.compress(member) + COMPRESSED, seconds)],
    }
    return store(MANIFEST, json.dumps(manifest).encode())["digest"]


class Registry(BaseHTTPRequestHandler):
    def do_HEAD(self):
        name = self.path.rpartition("/")[2]
        media_type, content, seconds = (objects.get(name) or objects[publish(name)]) if name else ("application/json", b"{}", 0)
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(content)))
        self.send_header("Docker-Content-Digest", digest(content))
        self.end_headers()
        return content, seconds

    def do_GET(self):
        content, seconds = self.do_HEAD()
        began = time.monotonic()
        for start in range(0, len(content), CHUNK):
            time.sleep(max(0, began + seconds * (start + CHUNK) / len(content) - time.monotonic()))
            self.wfile.write(content[start : start + CHUNK])


ThreadingHTTPServer(("127.0.0.1", 5000), Registry).serve_forever()
