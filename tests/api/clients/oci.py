"""What the tests of the registry share: a plain HTTP client of the OCI Distribution API, and small images."""

import base64
import hashlib
import http.client
import json
import os
import urllib.parse

IMAGE = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
HOST = urllib.parse.urlsplit(os.environ["AWS_ENDPOINT_URL"]).netloc


def digest(content):
    return "sha256:" + hashlib.sha256(content).hexdigest()


def descriptor(media_type, content, **more):
    return {"mediaType": media_type, "digest": digest(content), "size": len(content)} | more


class Image:
    """An image with one layer."""

    def __init__(self, layer, architecture="amd64"):
        self.platform = {"os": "linux", "architecture": architecture}
        config = json.dumps(self.platform | {"rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}).encode()
        self.blobs = [config, layer]
        self.children = []
        self.describe(
            IMAGE,
            config=descriptor("application/vnd.oci.image.config.v1+json", config),
            layers=[descriptor("application/vnd.oci.image.layer.v1.tar", layer)],
        )

    def describe(self, media_type, **fields):
        self.media_type = media_type
        self.manifest = json.dumps({"schemaVersion": 2, "mediaType": media_type} | fields).encode()
        self.digest = digest(self.manifest)


class Index(Image):
    """An image for two platforms."""

    def __init__(self, name):
        self.blobs = []
        self.children = [Image(f"{name} {architecture}".encode(), architecture) for architecture in ("amd64", "arm64")]
        self.describe(INDEX, manifests=[descriptor(IMAGE, child.manifest, platform=child.platform) for child in self.children])


class Response:
    def __init__(self, response):
        self.status, self.headers, self.body = response.status, response.headers, response.read()

    def expect(self, status, code=None):
        assert self.status == status, (self.status, self.body)
        if code:
            [error] = json.loads(self.body)["errors"]
            assert error["code"] == code and error["message"], error
        return self


class Registry:
    def __init__(self, user, password, host=HOST):
        self.host = host
        self.authorization = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()

    @classmethod
    def of(cls, ecr):
        [data] = ecr.get_authorization_token()["authorizationData"]
        return cls(*base64.b64decode(data["authorizationToken"]).decode().split(":"))

    def __call__(self, method, path, body=None, **headers):
        connection = http.client.HTTPConnection(self.host, timeout=60)
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            connection.request(method, path, body, {"authorization": self.authorization, "accept": f"{IMAGE}, {INDEX}"} | headers)
            return Response(connection.getresponse())
        finally:
            connection.close()

    def begin(self, name):
        return self("POST", f"/v2/{name}/blobs/uploads/").expect(202).headers["location"]

    def push_blob(self, name, blob):
        """Uploads a blob unless the registry has it, as Docker does."""
        if self("HEAD", f"/v2/{name}/blobs/{digest(blob)}").status != 200:
            upload = self.begin(name)
            self("PUT", f"{upload}{'&' if '?' in upload else '?'}digest={digest(blob)}", blob).expect(201)

    def put_manifest(self, name, image, tag=None):
        return self("PUT", f"/v2/{name}/manifests/{tag or image.digest}", image.manifest, content_type=image.media_type)

    def push(self, name, image, tag=None):
        for child in image.children:
            self.push(name, child)
        for blob in image.blobs:
            self.push_blob(name, blob)
        self.put_manifest(name, image, tag).expect(201)

    def pull(self, name, image, tag=None):
        """Checks that every byte of the image comes back."""
        response = self("GET", f"/v2/{name}/manifests/{tag or image.digest}").expect(200)
        assert (response.body, response.headers["content-type"]) == (image.manifest, image.media_type)
        for child in image.children:
            self.pull(name, child)
        for blob in image.blobs:
            assert self("GET", f"/v2/{name}/blobs/{digest(blob)}").expect(200).body == blob


def keep(count):
    """A lifecycle policy that keeps the newest images."""
    selection = {"tagStatus": "any", "countType": "imageCountMoreThan", "countNumber": count}
    return json.dumps({"rules": [{"rulePriority": 1, "selection": selection, "action": {"type": "expire"}}]}, indent=3)
