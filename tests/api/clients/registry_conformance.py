"""The conformance suite of the OCI Distribution Specification 1.1, with its optional checks of headers and cancellation."""

import os
import subprocess
import tempfile
from xml.etree import ElementTree

from berth import client
from oci import HOST

for name in ("conformance/repo1", "conformance/repo2"):
    client("ecr").create_repository(repositoryName=name)

with tempfile.TemporaryDirectory() as folder:
    settings = {
        "OCI_REGISTRY": HOST,
        "OCI_TLS": "disabled",
        "OCI_USERNAME": os.environ["AWS_ACCESS_KEY_ID"],
        "OCI_PASSWORD": os.environ["AWS_SECRET_ACCESS_KEY"],
        "OCI_API_BLOBS_DIGEST_HEADER": "true",
        "OCI_API_MANIFESTS_DIGEST_HEADER": "true",
        "OCI_API_BLOBS_UPLOAD_CANCEL": "true",
    }
    done = subprocess.run([os.environ["SUITE"]], cwd=folder, env=settings, capture_output=True, text=True, check=False)
    cases = list(ElementTree.parse(f"{folder}/results/junit.xml").iter("testcase"))
    failed = [case.get("name") for case in cases if case.get("status") in ("failed", "error")]
    assert done.returncode == 0 and not failed, (failed, done.stdout[-6000:], done.stderr[-2000:])
    assert sum(case.get("status") == "passed" for case in cases) > 500, done.stdout[-6000:]
