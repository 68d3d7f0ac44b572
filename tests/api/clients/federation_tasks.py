"""Tasks with boto3 and no key call a second installation, which stands in for AWS and verifies the token and the trust policy.

It knows the issuer only from a folder behind an HTTPS server, which stands in for a bucket. WORK has that server's certificate.
"""

import atexit
import functools
import http.server
import json
import os
import ssl
import subprocess
import threading
import urllib.parse
from pathlib import Path
from typing import Any

import boto3

from berth import client, refused, until

WORK, HOME_URL = Path(os.environ["WORK"]), os.environ["AWS_ENDPOINT_URL"]
ISSUER, STS, OTHER_URL = "https://127.0.0.1/shop", "http://127.0.0.1:7502", f"http://{urllib.parse.urlsplit(HOME_URL).hostname}:7502"
ACCOUNT = "111122223333"
AWS_ROLE = f"arn:aws:iam::{ACCOUNT}:role/reader"
APPLICATION = """
import os, boto3
print(boto3.client("sts").get_caller_identity()["Arn"])
print(boto3.client("secretsmanager").get_secret_value(SecretId="greeting")["SecretString"])
print("cached:", boto3.Session().get_credentials().access_key == boto3.Session().get_credentials().access_key)
os.environ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"] += "/berth"
print(boto3.Session().client("sts", endpoint_url=os.environ["HOME_URL"]).get_caller_identity()["Arn"])
"""
# What a task whose role has no policy must not do to act as the role `web`.
WITHOUT_POLICY = """
import os, boto3
sts, ecs = (boto3.client(name, endpoint_url=os.environ["HOME_URL"]) for name in ("sts", "ecs"))
for call in (
    lambda: sts.assume_role(RoleArn="arn:aws:iam::000000000000:role/web", RoleSessionName="plain"),
    lambda: sts.get_web_identity_token(Audience=["sts.amazonaws.com"], SigningAlgorithm="RS256"),
    lambda: ecs.run_task(taskDefinition="web"),
):
    try:
        call()
    except sts.exceptions.ClientError as error:
        print(error)
"""
ecs, iam = client(), client("iam")


def berth(*arguments: str, status: int | None = 0, **environment: str) -> str:
    done = subprocess.run([os.environ["BERTH"], *arguments], env=os.environ | environment, capture_output=True, text=True, check=False)
    assert status in (None, done.returncode), done
    return done.stdout if status == 0 else done.stdout + done.stderr


def start_bucket() -> None:
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(WORK / "bucket"))
    server, tls = http.server.ThreadingHTTPServer(("127.0.0.1", 443), handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(WORK / "bucket.pem")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def start_other() -> tuple[subprocess.Popen[bytes], dict[str, Any]]:
    """Starts the second installation, and returns its controller and the settings of its administrator's clients."""
    home = str(WORK / "other")
    berth("init", "--account", ACCOUNT, "--endpoint", "127.0.0.1:7500", BERTH_HOME=home)
    flags = "--bootstrap --listen 127.0.0.1:7500 --ops-listen 127.0.0.1:7501 --aws-listen 0.0.0.0:7502".split()
    files = ["--identity", f"{home}/controller.json", "--data-dir", f"{home}/data", "--webhook-ca", str(WORK / "ca.pem")]
    controller = subprocess.Popen([os.environ["BERTH"] + "-controller", *flags, *files])
    atexit.register(controller.kill)
    until("the second installation serves", lambda: ":cluster/default" in berth("cluster", "list", "-o", "json", status=None, BERTH_HOME=home))
    variables = json.loads(berth("env", "--url", STS, "-o", "json", BERTH_HOME=home))
    return controller, {name.lower(): variables[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")} | {"endpoint_url": STS}


def create_role(name: str, service: str = "ecs-tasks.amazonaws.com") -> None:
    trust = {"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": service}}}
    iam.create_role(RoleName=name, AssumeRolePolicyDocument=json.dumps(trust), Tags=[{"Key": "berth:aws-role", "Value": AWS_ROLE}])
    iam.attach_role_policy(RoleName=name, PolicyArn="arn:aws:iam::aws:policy/AWSDenyAll")


def start_task(role: str, program: str = APPLICATION) -> str:
    variables = {"PYTHONPATH": "/sdk", "AWS_ENDPOINT_URL": OTHER_URL, "HOME_URL": HOME_URL, "AWS_EC2_METADATA_DISABLED": "true"}
    container = {
        "name": "app",
        "image": "berth-shop:1",
        "memory": 256,
        "command": ["python3", "-c", program],
        "environment": [{"name": name, "value": value} for name, value in variables.items()],
        "mountPoints": [{"sourceVolume": "sdk", "containerPath": "/sdk", "readOnly": True}],
    }
    volume = {"name": "sdk", "host": {"sourcePath": str(Path(boto3.__file__).parents[1])}}
    ecs.register_task_definition(family=role, taskRoleArn=role, containerDefinitions=[container], volumes=[volume])
    return ecs.run_task(taskDefinition=role)["tasks"][0]["taskArn"].rsplit("/", 1)[1]


def output_of(task: str) -> str:
    until("the task has stopped", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "STOPPED", 180)
    return berth("logs", task, status=None)


def check_fails(role: str, *causes: str) -> None:
    report = berth("federation", "check", role, "-o", "json", status=1)
    assert all(cause in report for cause in causes), report


def publish() -> None:
    berth("federation", "export", str(WORK / "bucket/shop"))


start_bucket()
other_controller, settings = start_other()
other_iam = client("iam", **settings)
create_role("web")
create_role("stranger")
create_role("rule", "events.amazonaws.com")
berth("federation", "enable", "--issuer", ISSUER)
check_fails("web", "404 Not Found", "no STS endpoint is set")
assert "not rotated" in berth("federation", "rotate", status=1)
berth("federation", "enable", "--sts-endpoint", STS)
publish()
check_fails("web", "InvalidIdentityToken")
check_fails("rule", "its own trust policy")

other_iam.create_open_id_connect_provider(Url=ISSUER, ClientIDList=["sts.amazonaws.com"])
other_iam.create_role(RoleName="reader", AssumeRolePolicyDocument=berth("federation", "trust-policy", "web"))
other_iam.attach_role_policy(RoleName="reader", PolicyArn="arn:aws:iam::aws:policy/SecretsManagerReadWrite")
client("secretsmanager", **settings).create_secret(Name="greeting", SecretString="hello from the other side")
berth("federation", "check", "web")

# The tasks run after a rotation, while the bucket and the verifier's cache still have the documents from before it.
berth("federation", "rotate")
web, stranger, plain = start_task("web"), start_task("stranger"), start_task("plain", WITHOUT_POLICY)
output = output_of(web)
for line in (f"{ACCOUNT}:assumed-role/reader/{web}", "hello from the other side", "cached: True", f"{'0' * 12}:assumed-role/web/{web}"):
    assert line in output, output
output, refusal = output_of(stranger), f"The role stranger cannot assume {AWS_ROLE}: {STS} responded with AccessDenied"
assert refusal in output and "assumed-role" not in output, output
trail, fetches = client("cloudtrail"), [{"AttributeKey": "EventName", "AttributeValue": "GetTaskCredentials"}]
until("the audit trail has the cause", lambda: refusal in str(trail.lookup_events(LookupAttributes=fetches)["Events"]))
check_fails("web", "lacks the next keys")
publish()
berth("federation", "check", "web")

# Others can neither use the role nor point a role at AWS.
output = output_of(plain)
for action in ("sts:AssumeRole", "sts:GetWebIdentityToken", "iam:PassRole"):
    assert f"not authorized to perform: {action}" in output, output
ecs.register_task_definition(family="job", containerDefinitions=[{"name": "app", "image": "berth-app:1", "memory": 32}])
for preset in (["deployer"], ["deployer", "--cluster", "default"], ["admin", "--cluster", "default"]):
    key = json.loads(berth("key", "create", "--role", *preset, "-o", "json"))
    keys = {"aws_access_key_id": key["accessKey"]["accessKeyId"], "aws_secret_access_key": key["secretAccessKey"]}
    if "--cluster" in preset:
        iam.tag_role(RoleName="web", Tags=[{"Key": "berth:deployer", "Value": "another-team"}])
    refused("AccessDenied", client("iam", **keys).tag_role, RoleName="web", Tags=[{"Key": "berth:aws-role", "Value": AWS_ROLE}])
    denial = refused("AccessDeniedException", client(**keys).run_task, taskDefinition="job", overrides={"taskRoleArn": "web"})
    assert "iam:PassRole" in denial["Error"]["Message"], denial

iam.tag_role(RoleName="web", Tags=[{"Key": "berth:aws-session-seconds", "Value": "7200"}])
check_fails("web", "exceeds the MaxSessionDuration")
other_controller.kill()
other_controller.wait()
check_fails("web", "cannot connect")
berth("federation", "disable")
check_fails("web", "federation is disabled")
