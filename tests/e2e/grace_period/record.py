"""Records tests/fixtures/level-21 with the binaries of feature level 21:   record.py BINARIES OUTPUT

No test runs this. It documents the fixture: two services whose tasks can start only under the access rules of that level.
"""

import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
from typing import Any

import boto3

BINARIES, OUTPUT = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
ALL = {"Effect": "Allow", "Action": "*", "Resource": "*"}
CONTROLLER = """berth-controller --identity home/controller.json --data-dir controller --bootstrap --listen 127.0.0.1:19400
    --aws-listen 127.0.0.1:19402 --ops-listen 127.0.0.1:0 --election-timeout 1s --log warn"""


def role(name: str, service: str, *statements: dict[str, Any]) -> str:
    iam, trust = boto3.client("iam"), {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": f"{service}.amazonaws.com"}}
    made = iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps({"Statement": trust}))
    if statements:
        iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=json.dumps({"Statement": statements}))
    return str(made["Role"]["Arn"])


def create() -> None:
    boto3.client("ecs").create_cluster(clusterName="default")
    secret = boto3.client("secretsmanager").create_secret(Name="db", SecretString="password")["ARN"]
    container = {"Name": "main", "Image": "berth-shell:1", "Memory": 16, "StopTimeout": 2, "Command": ["sleep", "600"],
                 "Secrets": [{"Name": "DB", "ValueFrom": secret}]}
    inert = ALL | {"Effect": "Deny", "Condition": {"Bool": {"aws:ViaAWSService": "false"}}}
    resources: dict[str, Any] = {}
    for name, statements in [("empty", []), ("denied", [ALL, inert])]:
        definition = {"Family": name, "ExecutionRoleArn": role(name, "ecs-tasks", *statements), "ContainerDefinitions": [container]}
        resources[name] = {"Type": "AWS::ECS::TaskDefinition", "Properties": definition}
        service = {"ServiceName": name, "TaskDefinition": {"Ref": name}, "DesiredCount": 0}
        resources[f"{name}Service"] = {"Type": "AWS::ECS::Service", "Properties": service}
    stacks = boto3.client("cloudformation")
    stacks.create_stack(StackName="shop", TemplateBody=json.dumps({"Resources": resources}), RoleARN=role("stacks", "cloudformation", ALL))
    stacks.get_waiter("stack_create_complete").wait(StackName="shop", WaiterConfig={"Delay": 1})


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    os.environ.update(PATH=f"{BINARIES}:{os.environ['PATH']}", BERTH_HOME=os.path.abspath("home"))
    subprocess.run(["berth", "init", "--endpoint", "127.0.0.1:19400"], check=True)
    admin = json.loads(pathlib.Path("home", "admin.json").read_text())["admin_key"]
    os.environ.update(AWS_ENDPOINT_URL="http://127.0.0.1:19402", AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true",
                      AWS_ACCESS_KEY_ID=admin["access_key_id"], AWS_SECRET_ACCESS_KEY=admin["secret_access_key"])
    with subprocess.Popen(CONTROLLER.split()) as controller:
        try:
            time.sleep(15)
            create()
        finally:
            controller.terminate()
    (OUTPUT / "recorded-at").write_text(f"{int(time.time())}\n")
    subprocess.run(["tar", "--sparse", "-czf", OUTPUT / "stored.tar.gz", "home", "controller"], check=True)
