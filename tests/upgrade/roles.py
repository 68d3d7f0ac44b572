"""Roles of an earlier version keep their rights across an upgrade, until they are enforced.

    roles.py before|after FOLDER ENDPOINT BERTH

`before` runs against the earlier version and `after` against this one. FOLDER has the identity files in `keys`.
"""

import json
import subprocess
import sys
import time
from pathlib import Path

import boto3
from botocore.exceptions import ClientError

phase, folder, endpoint, berth = sys.argv[1], Path(sys.argv[2]), sys.argv[3], sys.argv[4]
key = json.loads((folder / "keys/admin.json").read_text())["admin_key"]
admin = [key["access_key_id"], key["secret_access_key"], None]


def client(service, keys):
    return boto3.session.Session(*keys, region_name="us-east-1").client(service, endpoint_url=endpoint)


def policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def enforce(*arguments):
    return subprocess.run([berth, "iam", "enforce", *arguments], capture_output=True, text=True, check=False)


if phase == "before":
    iam, trust = client("iam", admin), policy(Action="sts:AssumeRole", Principal={"AWS": "000000000000"})
    role = iam.create_role(RoleName="pipeline", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.put_role_policy(RoleName="pipeline", PolicyName="own", PolicyDocument=policy(Action="ecs:ListClusters", Resource="*"))
    made = client("sts", admin).assume_role(RoleArn=role, RoleSessionName="old")["Credentials"]
    (folder / "session.json").write_text(json.dumps([made["AccessKeyId"], made["SecretAccessKey"], made["SessionToken"]]))
    sys.exit()

ecs = client("ecs", json.loads((folder / "session.json").read_text()))
ecs.list_services()
deadline = time.monotonic() + 60
while "ecs:ListServices" not in (listed := enforce("--dry-run")).stdout:
    assert time.monotonic() < deadline, listed
    time.sleep(0.2)
print(listed.stdout)
assert enforce().returncode != 0
ecs.list_services()
assert enforce("--force").returncode == 0
ecs.list_clusters()
try:
    ecs.list_services()
    sys.exit("the role is not enforced")
except ClientError as error:
    assert error.response["Error"]["Code"] == "AccessDeniedException", error
