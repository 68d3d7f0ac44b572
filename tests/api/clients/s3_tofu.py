"""OpenTofu's S3 backend with its lock file."""

import json
import os
import pathlib
import subprocess
import tempfile

from berth import client, until

CONFIGURATION = """
terraform {
  backend "s3" {
    bucket       = "state"
    key          = "prod/main.tfstate"
    encrypt      = true
    use_lockfile = true
  }
}

resource "terraform_data" "slow" {
  input = "stored"
  provisioner "local-exec" {
    command = "touch applying; timeout 240 sh -c 'until [ -e go ]; do sleep 0.1; done'"
  }
}
"""

s3 = client("s3")
scratch = tempfile.TemporaryDirectory()
folder = pathlib.Path(scratch.name)


def start(line):
    environment = os.environ | {"TF_INPUT": "0", "TF_CLI_CONFIG_FILE": os.devnull, "HOME": str(folder)}
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen([os.environ["TOFU"], *line.split(), "-no-color"], cwd=folder, env=environment, text=True, **pipes)


def finish(run, status=0):
    output, _ = run.communicate()
    assert run.returncode == status, output
    return output


def keys():
    return [one["Key"] for one in s3.list_objects_v2(Bucket="state").get("Contents", [])]


s3.create_bucket(Bucket="state")
(folder / "main.tf").write_text(CONFIGURATION)
finish(start("init"))

first = start("apply -auto-approve")
try:
    until("the first run applies", lambda: (folder / "applying").exists() or first.poll() is not None, 200)
    assert "prod/main.tfstate.tflock" in keys(), finish(first)
    second = finish(start("plan"), 1)
    assert "Error acquiring the state lock" in second and "OperationTypeApply" in second, second
finally:
    (folder / "go").touch()
finish(first)

assert keys() == ["prod/main.tfstate"]
state = json.load(s3.get_object(Bucket="state", Key="prod/main.tfstate")["Body"])
assert [resource["name"] for resource in state["resources"]] == ["slow"]
assert "No changes" in finish(start("plan -detailed-exitcode"))
