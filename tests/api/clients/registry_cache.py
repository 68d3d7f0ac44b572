"""The pull-through cache, with Debian's registry as the upstream: directly, and behind a token service as on Docker Hub."""

import concurrent.futures
import http.server
import json
import os
import threading
import time
import urllib.parse

from access import allow, denied, user
from berth import client, refused
from oci import Image, Index, Registry, digest

ecr = client("ecr")
registry = Registry.of(ecr)
USER, PASSWORD = os.environ["UPSTREAM_USER"], os.environ["UPSTREAM_PASSWORD"]
upstream = Registry(USER, PASSWORD, os.environ["UPSTREAM"])
requests, tokens = [], []


class Hub(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url, authorization = urllib.parse.urlsplit(self.path), self.headers["authorization"]
        if url.path == "/token":
            query = dict(urllib.parse.parse_qsl(url.query))
            tokens.append(query.get("scope"))
            is_known = authorization == upstream.authorization and query["service"] == "hub"
            return self.respond(200 if is_known else 401, json.dumps({"token": query.get("scope", "none")}).encode())
        if authorization not in ("Bearer repository:library/app:pull", "Bearer none"):
            realm = f"http://127.0.0.1:{self.server.server_port}/token"
            return self.respond(401, b"", {"www-authenticate": f'Bearer realm="{realm}",service="hub"'})
        requests.append(self.path)
        if self.path.endswith("/limited"):
            return self.respond(429, b"", {"retry-after": "600"})
        response = upstream("GET", self.path)
        body = response.body.replace(b"tampered", b"TAMPERED")
        return self.respond(response.status, body, {"content-type": response.headers["content-type"]})

    def respond(self, status, body, headers=None):
        self.send_response(status)
        for name, value in ({"content-length": len(body)} | (headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


hub = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Hub)
threading.Thread(target=hub.serve_forever, daemon=True).start()
index, tampered = Index("upstream"), Image(b"tampered")
upstream.push("library/app", index, "v1")
upstream.push("library/app", tampered, "tampered")
secret = client("secretsmanager").create_secret(
    Name="ecr-pullthroughcache/hub", SecretString=json.dumps({"username": USER, "accessToken": PASSWORD})
)["ARN"]

rule = {"ecrRepositoryPrefix": "hub"}
hub_url = f"http://127.0.0.1:{hub.server_port}"
ecr.create_pull_through_cache_rule(**rule, upstreamRegistryUrl=hub_url)
refused("PullThroughCacheRuleAlreadyExistsException", ecr.create_pull_through_cache_rule, **rule, upstreamRegistryUrl=hub_url)
assert "denied" in ecr.validate_pull_through_cache_rule(**rule)["failure"]
registry("GET", "/v2/hub/library/app/manifests/v1").expect(424, "UNAVAILABLE")
ecr.update_pull_through_cache_rule(**rule, credentialArn=secret)
assert ecr.validate_pull_through_cache_rule(**rule)["isValid"]
registry("GET", "/v2/hub/library/app/manifests/none").expect(404, "MANIFEST_UNKNOWN")
assert ecr.describe_repositories()["repositories"] == []

# Filling the cache needs a permission of its own, and giving a rule a secret needs the right to read it.
actions = ["GetAuthorizationToken", "BatchGetImage", "GetDownloadUrlForLayer", "UpdatePullThroughCacheRule"]
reader = user("reader", allow([f"ecr:{action}" for action in actions]))("ecr")
Registry.of(reader)("GET", "/v2/hub/library/app/manifests/v1").expect(403, "DENIED")
denied("secretsmanager:GetSecretValue", reader.update_pull_through_cache_rule, **rule, credentialArn=secret)

requests.clear()
tokens.clear()
with concurrent.futures.ThreadPoolExecutor(4) as pool:
    list(pool.map(lambda _: registry.pull("hub/library/app", index, "v1"), range(4)))
assert len(requests) == len(set(requests)) == 7, requests
assert len(tokens) <= 1, tokens
registry("GET", "/v2/hub/library/app/manifests/tampered").expect(200)
registry("GET", f"/v2/hub/library/app/blobs/{digest(b'tampered')}").expect(400, "DIGEST_INVALID")

# A client that has the layers asks only for the manifest. The cache fetches them all the same.
unasked = Image(b"unasked")
upstream.push("library/app", unasked, "unasked")
registry("GET", "/v2/hub/library/app/manifests/unasked").expect(200)
layers, deadline = {"repositoryName": "hub/library/app", "layerDigests": [digest(blob) for blob in unasked.blobs]}, time.time() + 60
while any(layer["layerAvailability"] != "AVAILABLE" for layer in ecr.batch_check_layer_availability(**layers)["layers"]):
    assert time.time() < deadline, "the layers are not fetched"
    time.sleep(0.1)

for _ in range(2):
    registry("GET", "/v2/hub/library/app/manifests/limited").expect(424, "UNAVAILABLE")
assert requests.count("/v2/library/app/manifests/limited") == 1, requests

hub.shutdown()
hub.server_close()
registry.pull("hub/library/app", unasked, "unasked")
Registry.of(reader).pull("hub/library/app", index, "v1")
registry("GET", "/v2/hub/library/app/manifests/v2").expect(424, "UNAVAILABLE")
ecr.delete_pull_through_cache_rule(**rule)
registry.pull("hub/library/app", index, "v1")

ecr.create_pull_through_cache_rule(
    ecrRepositoryPrefix="direct", upstreamRegistryUrl=f"http://{upstream.host}", upstreamRepositoryPrefix="library", credentialArn=secret
)
registry.pull("direct/app", index, "v1")
assert [one["ecrRepositoryPrefix"] for one in ecr.describe_pull_through_cache_rules()["pullThroughCacheRules"]] == ["direct"]
