"""What a key with each role can and cannot do, with the real CLI. The agents are in the cluster `default`."""

import json
import os
import pathlib
import subprocess
import tempfile

from berth import client, definition, refused, until

iam, ecs = client("iam"), client("ecs")
folder = pathlib.Path(tempfile.mkdtemp(dir=os.environ["BERTH_HOME"]))
ports = iter(os.environ["PORTS"].split())
ADMIN = {}


def run(key, line):
    command = [os.path.join(os.environ["BERTH_BIN_DIR"], "berth"), *line.split()]
    return subprocess.run(command, env={**os.environ, **key}, cwd=folder, input="", capture_output=True, text=True, check=False)


def can(key, line):
    done = run(key, line)
    assert done.returncode == 0, (line, done.stdout, done.stderr)
    return done.stdout


def cannot(key, line, reason="is not authorized"):
    done = run(key, line)
    assert done.returncode == 1 and reason in done.stdout + done.stderr, (line, done.returncode, done.stdout, done.stderr)


def create(flags):
    made = json.loads(can(ADMIN, f"key create -o json {flags}"))
    return {"BERTH_ACCESS_KEY_ID": made["accessKey"]["accessKeyId"], "BERTH_SECRET_ACCESS_KEY": made["secretAccessKey"]}


def aws(name, key):
    return client(name, aws_access_key_id=key["BERTH_ACCESS_KEY_ID"], aws_secret_access_key=key["BERTH_SECRET_ACCESS_KEY"])


def write(name, document):
    (folder / name).write_text(json.dumps(document))
    return name


def cannot_become_administrator(key):
    name, own = key["BERTH_ACCESS_KEY_ID"], aws("iam", key)
    for line in ("key create", "key create --role viewer", f"key enable {name}", "backup save backup.berth"):
        cannot(key, line)
    refused("AccessDenied", own.attach_user_policy, UserName=name, PolicyArn="arn:aws:iam::aws:policy/AdministratorAccess")
    refused("AccessDenied", own.tag_user, UserName=name, Tags=[{"Key": "berth:cluster", "Value": "other"}])
    refused("AccessDenied", own.tag_role, RoleName="root", Tags=[{"Key": "berth:deployer", "Value": "default"}])
    refused("AccessDenied", own.create_access_key)
    refused("AccessDenied", aws("sts", key).assume_role, RoleArn=ROLES["root"], RoleSessionName="me")
    for family in ("root", "privileged", "mounted"):
        cannot(key, f"run {family} --detach")
        cannot(key, f"task-definition register -f {family}.json")


trust = {"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com", "AWS": "000000000000"}}}
ROLES = {}
for role, attached, tags in [("root", "AdministratorAccess", []), ("app", "CloudWatchAgentServerPolicy", [{"Key": "berth:deployer", "Value": "default"}])]:
    ROLES[role] = iam.create_role(RoleName=role, AssumeRolePolicyDocument=json.dumps(trust), Tags=tags)["Role"]["Arn"]
    iam.attach_role_policy(RoleName=role, PolicyArn=f"arn:aws:iam::aws:policy/{attached}")
for document in [
    definition("root", taskRoleArn=ROLES["root"]),
    definition("privileged", container={"privileged": True}),
    definition("mounted", volumes=[{"name": "host", "host": {"sourcePath": "/srv"}}]),
]:
    can(ADMIN, f"task-definition register -f {write(document['family'] + '.json', document)}")
can(ADMIN, "cluster create other")
can(ADMIN, "secret create private s3cret")
can(ADMIN, "parameter put /private s3cret")

# A deployer, of all clusters and of one.
for name, flags in [("all", ""), ("one", "--cluster default")]:
    key = deployer = create(f"--role deployer {flags}")
    web = definition(name, taskRoleArn=ROLES["app"], tags=[{"key": "a", "value": "b"}], container={"portMappings": [{"containerPort": 8080}]})
    can(key, f"task-definition register -f {write('web.json', web)}")
    can(key, f"service create {name} -t {name} --wait")
    can(key, "task-definition register -f web.json")
    can(key, f"service update {name} -t {name} --wait")
    can(key, f"service rollback {name} --wait")
    can(key, f"service create {name}-exposed -t {name} -n 0 --port 8080 --expose {next(ports)}")
    can(key, f"service delete {name}-exposed --force")
    can(key, f"logs service/{name}")
    can(key, f"run {name} --detach")
    for version in (1, 2):
        can(key, f"up {name}-up --image berth-app:{version} --port 8080 --detach")
        service = {"image": f"berth-app:{version}", "ports": [f"{next(ports)}:8080"], "secrets": ["token"], "volumes": ["data:/data"]}
        (folder / "token").write_text(f"s3cret-{version}")
        project = {"name": name, "services": {f"{name}-app": service}, "secrets": {"token": {"file": "token"}}, "volumes": {"data": {}}}
        can(key, f"apply -f {write('compose.yaml', project)}")
    [task, *_] = ecs.list_tasks(serviceName=name)["taskArns"]
    cannot(key, f"exec {task} -- true")
    cannot_become_administrator(key)

# The limit to a cluster also covers what is tagged for another.
can(ADMIN, f"-C other service create theirs -t all -n 0 --port 8080 --expose {next(ports)}")
can(deployer, "secret create default/own value")
for line in ("-C other service list", "-C other service scale theirs 1", "-C other up x --image a -d", "load-balancer delete theirs", "secret get private"):
    cannot(deployer, line)
can(deployer, "iam simulate ecs:UpdateService")
cannot(deployer, "iam simulate ecs:ExecuteCommand", "no identity-based policy allows the ecs:ExecuteCommand action")
cannot(deployer, "iam simulate --as role/root ecs:RunTask")
cannot(ADMIN, f"-C other iam simulate --as {deployer['BERTH_ACCESS_KEY_ID']} ecs:UpdateService", "denied")

for flags in ("", "--cluster default"):
    viewer = create(f"--role viewer {flags}")
    for line in ("ps", "service list", "service describe one", "service explain one", "instance list", "events", "logs service/one", "volume list", "secret list"):
        can(viewer, line)
    for line in ("secret get private", "secret get default/own", "parameter get /private", f"exec {task} -- true", "service scale one 2", "run one --detach"):
        cannot(viewer, line)
    cannot_become_administrator(viewer)
cannot(viewer, "-C other ps")

operator = create("--role admin --cluster default")
assert "is not authorized" not in run(operator, f"exec {task} -- true").stderr
can(operator, "service scale one 2")
cannot(operator, "-C other ps")
cannot_become_administrator(operator)

# Listing, expiry and deletion.
expiring = create("--role deployer --cluster default --expires 90d12h")
assert all(text in can(expiring, "whoami") for text in ("deployer (default)", "in 90d", "BerthClusterDeployer"))
[row] = [line for line in can(ADMIN, "key list").splitlines() if expiring["BERTH_ACCESS_KEY_ID"] in line]
assert "deployer (default)" in row and "in 90d" in row, row
assert json.loads(can(create("--cluster default"), "whoami -o json"))["administrator"], "without --role, the cluster is ignored"
brief = create("--expires 1s")
until("the key has expired", lambda: run(brief, "ps").returncode == 3)
refused("UnrecognizedClientException", aws("ecs", brief).list_clusters)
can(ADMIN, f"key delete {expiring['BERTH_ACCESS_KEY_ID']}")
refused("NoSuchEntity", iam.get_user, UserName=expiring["BERTH_ACCESS_KEY_ID"])

# IAM can be delegated: to users under one path, and only with a boundary.
BOUNDARY = "arn:aws:iam::aws:policy/ReadOnlyAccess"
bounded = {"Condition": {"ArnEquals": {"iam:PermissionsBoundary": BOUNDARY}}}
statements = [
    {"Effect": "Allow", "Action": ["iam:CreateUser", "iam:AttachUserPolicy", "iam:Put*"], "Resource": "arn:aws:iam::*:user/team/*", **bounded},
    {"Effect": "Allow", "Action": ["iam:*AccessKey*", "iam:UpdateUser"], "Resource": "arn:aws:iam::*:user/${aws:username}"},
]
iam.create_user(UserName="lead")
iam.put_user_policy(UserName="lead", PolicyName="delegate", PolicyDocument=json.dumps({"Version": "2012-10-17", "Statement": statements}))
pair = iam.create_access_key(UserName="lead")["AccessKey"]
lead = aws("iam", {"BERTH_ACCESS_KEY_ID": pair["AccessKeyId"], "BERTH_SECRET_ACCESS_KEY": pair["SecretAccessKey"]})
refused("AccessDenied", lead.create_user, UserName="bo", Path="/team/")
refused("AccessDenied", lead.create_user, UserName="bo", PermissionsBoundary=BOUNDARY)
lead.create_user(UserName="bo", Path="/team/", PermissionsBoundary=BOUNDARY)
lead.attach_user_policy(UserName="bo", PolicyArn="arn:aws:iam::aws:policy/AdministratorAccess")
refused("AccessDenied", lead.put_user_permissions_boundary, UserName="bo", PermissionsBoundary="arn:aws:iam::aws:policy/AdministratorAccess")
refused("AccessDenied", lead.create_access_key, UserName="bo")
refused("AccessDenied", lead.update_user, UserName="lead", NewPath="/team/")
assert lead.create_access_key()["AccessKey"]["UserName"] == "lead"
