"""The policy of `berth iam suggest` allows the calls that a role made, and no others."""

import json
import os
import subprocess

from berth import client, definition, refused

ecs, iam, ssm, secrets = client(), client("iam"), client("ssm"), client("secretsmanager")
DENIED = "AccessDeniedException"


def berth(*words):
    return subprocess.run([os.environ["BERTH"], *words], capture_output=True, text=True, check=False)


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


trust = document({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}, "Action": "sts:AssumeRole"})
role = iam.create_role(RoleName="job", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
broad = document({"Effect": "Allow", "Action": "*", "Resource": "*"}, {"Effect": "Deny", "Action": "ecs:DeleteCluster", "Resource": "*"})
iam.put_role_policy(RoleName="job", PolicyName="own", PolicyDocument=broad)
assert berth("iam", "suggest", "job").returncode != 0, "it has made no calls yet"

for name in ("mine", "other"):
    ecs.create_cluster(clusterName=name)
    ecs.register_task_definition(**definition(name))
    secrets.create_secret(Name=name, SecretString="x")
    ssm.put_parameter(Name=f"/{name}", Value="x", Type="String")

keys = client("sts").assume_role(RoleArn=role, RoleSessionName="run")["Credentials"]
keys = {"aws_access_key_id": keys["AccessKeyId"], "aws_secret_access_key": keys["SecretAccessKey"], "aws_session_token": keys["SessionToken"]}
its_ecs, its_ssm, its_secrets = (client(name, **keys) for name in ("ecs", "ssm", "secretsmanager"))


def work():
    its_secrets.get_secret_value(SecretId="mine")
    its_ssm.get_parameter(Name="/mine")
    its_ssm.put_parameter(Name="/result", Value="x", Type="String", Overwrite=True)
    its_ecs.list_clusters()
    its_ecs.describe_clusters(clusters=["mine"])
    task = its_ecs.run_task(taskDefinition="mine")["tasks"][0]["taskArn"]
    its_ecs.stop_task(task=task)


work()
refused(DENIED, its_ecs.delete_cluster, cluster="other")
# Asking for a wildcard does not earn one.
refused("InvalidParameterException", its_ecs.describe_clusters, clusters=["*"])
refused("ResourceNotFoundException", its_secrets.get_secret_value, SecretId="*")

suggested = berth("iam", "suggest", "job")
assert suggested.returncode == 0 and "--include-denied" in suggested.stderr, suggested
actions = sorted(action for statement in json.loads(suggested.stdout)["Statement"] for action in statement["Action"])
expected = "ecs:DescribeClusters ecs:ListClusters ecs:RunTask ecs:StopTask secretsmanager:GetSecretValue ssm:GetParameter ssm:PutParameter"
assert actions == expected.split(), suggested.stdout
assert "ecs:DeleteCluster" in berth("iam", "suggest", "job", "--include-denied").stdout
iam.put_role_policy(RoleName="job", PolicyName="own", PolicyDocument=suggested.stdout)

# The same calls work again, with a new task and a new revision.
ecs.register_task_definition(**definition("mine"))
work()
refused(DENIED, its_secrets.get_secret_value, SecretId="other")
refused(DENIED, its_secrets.put_secret_value, SecretId="mine", SecretString="y")
refused(DENIED, its_ssm.get_parameter, Name="/other")
refused(DENIED, its_ssm.get_parameter, Name="/result")
refused(DENIED, its_ssm.put_parameter, Name="/mine", Value="y", Type="String", Overwrite=True)
refused(DENIED, its_ecs.describe_clusters, clusters=["other"])
refused(DENIED, its_ecs.run_task, taskDefinition="other")
refused(DENIED, its_ecs.list_services)
refused(DENIED, client("cloudtrail", **keys).lookup_events)

# Denied reads are events too, with the action and the resource.
[event] = json.loads(berth("audit", "--denied", "--user", "job", "--resource", "/other", "--action", "GetParameter", "-o", "json").stdout)
assert (event["errorCode"], event["readOnly"], event["requestParameters"]) == (DENIED, True, {"name": "/other"}), event
assert "ssm:GetParameter" in event["errorMessage"] and event["additionalEventData"]["notAllowed"][0]["verdict"] == "Denied", event
assert len(json.loads(berth("audit", "--denied", "--user", "job", "-o", "json").stdout)) == 10
