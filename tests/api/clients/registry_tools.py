"""The first steps of every ECS guide, with the AWS CLI, Docker and skopeo, against an endpoint with TLS."""

import io
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile

from oci import HOST, INDEX, Index, descriptor, digest

AWS = [sys.executable, os.path.join(os.path.dirname(sys.executable), "aws"), "ecr"]


def run(*command, given=b""):
    done = subprocess.run(command, input=given, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def with_docker(folder, uri, password):
    docker = ["docker", "--config", str(folder / "docker")]
    archive, content = io.BytesIO(), os.urandom(3 << 20)
    with tarfile.open(fileobj=archive, mode="w") as tar:
        entry = tarfile.TarInfo("data")
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
    run(*docker, "login", "--username", "AWS", "--password-stdin", HOST, given=password)
    image_id = run(*docker, "import", "-", f"{uri}:v1", given=archive.getvalue()).strip()
    try:
        run(*docker, "push", f"{uri}:v1")
        run(*docker, "tag", f"{uri}:v1", f"{HOST}/copy:v1")
        assert b"Mounted from web" in run(*docker, "push", f"{HOST}/copy:v1")
        run(*docker, "rmi", f"{uri}:v1", f"{HOST}/copy:v1")
        assert b"Pull complete" in run(*docker, "pull", f"{uri}:v1")
        assert run(*docker, "inspect", "--format", "{{.Id}}", f"{uri}:v1").strip() == image_id
    finally:
        subprocess.run([*docker, "rmi", "--force", image_id], capture_output=True, timeout=120, check=False)


def with_skopeo(folder, uri, password):
    index, layout = Index("skopeo"), folder / "layout"
    (layout / "blobs/sha256").mkdir(parents=True)
    blobs = [index.manifest] + [blob for child in index.children for blob in (child.manifest, *child.blobs)]
    for blob in blobs:
        (layout / "blobs" / digest(blob).replace(":", "/")).write_bytes(blob)
    (layout / "oci-layout").write_text('{"imageLayoutVersion": "1.0.0"}')
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [descriptor(INDEX, index.manifest)]}))
    (folder / "ca").mkdir()
    shutil.copy(os.environ["AWS_CA_BUNDLE"], folder / "ca/ca.crt")
    os.environ["REGISTRY_AUTH_FILE"] = str(folder / "auth.json")
    trust = str(folder / "ca")
    run("skopeo", "login", "--cert-dir", trust, "--username", "AWS", "--password-stdin", HOST, given=password)
    copy = ["skopeo", "copy", "--all", "--preserve-digests"]
    run(*copy, "--dest-cert-dir", trust, f"oci:{layout}", f"docker://{uri}:multi")
    assert json.loads(run("skopeo", "list-tags", "--cert-dir", trust, f"docker://{uri}"))["Tags"] == ["multi", "v1"]
    run(*copy, "--src-cert-dir", trust, f"docker://{uri}@{index.digest}", f"dir:{folder / 'back'}")
    assert set(blobs) <= {file.read_bytes() for file in (folder / "back").iterdir()}
    run("skopeo", "delete", "--cert-dir", trust, f"docker://{uri}:multi")


with tempfile.TemporaryDirectory() as scratch:
    repository = json.loads(run(*AWS, "create-repository", "--repository-name", "web"))["repository"]
    run(*AWS, "create-repository", "--repository-name", "copy")
    login = run(*AWS, "get-login-password")
    with_docker(pathlib.Path(scratch), repository["repositoryUri"], login)
    with_skopeo(pathlib.Path(scratch), repository["repositoryUri"], login)
    tags = run(*AWS, "describe-images", "--repository-name", "web", "--query", "imageDetails[].imageTags[]")
    assert json.loads(tags) == ["v1"], tags
