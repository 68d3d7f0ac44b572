"""Two teams on one cluster, with real containers. Neither can read, change, enter or borrow what the other has."""

import json
import os
import subprocess
import sys
import tempfile

from access import TASKS, Caller, admin, allow, arn, denied, document, role, user
from berth import refused, until

ecs = admin("ecs")
FETCH = "wget -qO- ${AWS_CONTAINER_CREDENTIALS_FULL_URI:-http://169.254.170.2$AWS_CONTAINER_CREDENTIALS_RELATIVE_URI}"


def box(family, script="echo ready; trap exit TERM; sleep 600 & wait", secret=None, container=(), **more):
    own = {"name": "main", "image": "berth-shell:1", "memory": 16, "stopTimeout": 2, "command": ["sh", "-c", script]} | dict(container)
    return {"family": family, "containerDefinitions": [own | ({"secrets": [{"name": "S", "valueFrom": secret}]} if secret else {})], **more}


def file_of(secret):
    return {"environmentFiles": [{"type": "s3", "value": secret}]}


def volume(name):
    return [{"name": name, "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": True, "labels": {"berth.volume": name}}}]


def stopped(caller, family, **more):
    task = caller("ecs").run_task(taskDefinition=family, **more)["tasks"][0]["taskArn"]
    return until("the task stops", lambda: next((it for it in ecs.describe_tasks(tasks=[task])["tasks"] if it["lastStatus"] == "STOPPED"), None))


def running(service):
    def found():
        tasks = ecs.list_tasks(serviceName=service)["taskArns"]
        return next((it for it in tasks and ecs.describe_tasks(tasks=tasks)["tasks"] if it["lastStatus"] == "RUNNING"), None)

    return until(f"{service} runs", found)


def credentials(task):
    return Caller(json.loads(admin.berth("exec", "--force", task["taskArn"], "--", "sh", "-c", FETCH)))


class Team:
    def __init__(self, name):
        self.name, self.service = name, f"{name}-web"
        secrets, services = arn("secretsmanager", f"secret:{name}/*"), arn("ecs", f"service/default/{name}-*")
        self.secret = admin("secretsmanager").create_secret(Name=f"{name}/db", SecretString=f"password of {name}")["ARN"]
        self.task_role = role(f"{name}-task", TASKS, allow("secretsmanager:GetSecretValue", secrets),
                              allow("cloudwatch:PutMetricData", StringEquals={"cloudwatch:namespace": name}))
        self.execution_role = role(f"{name}-execution", TASKS, allow("secretsmanager:GetSecretValue", secrets))
        # The policy of docs/security/threat-model.md.
        self.user = user(
            name,
            allow(["ecs:*", "berth:*"], [services, arn("ecs", f"task-definition/{name}-*"), arn("ecs", f"service-*/default/{name}-*")]),
            allow(["ecs:*", "berth:ReadLogs", "berth:OpenConduit", "ssm:StartSession"], ArnLike={"ecs:service": services}),
            allow(["ecs:DescribeTasks", "ecs:StopTask", "ecs:ExecuteCommand", "berth:ReadLogs", "berth:OpenConduit", "ssm:StartSession"],
                  ArnLike={"ecs:task-definition": arn("ecs", f"task-definition/{name}-*")}),
            allow(["ecs:ListClusters", "ecs:DescribeClusters", "ecs:ListServices", "ecs:ListTasks", "ecs:ListTaskDefinitions",
                   "elasticloadbalancing:DescribeLoadBalancers", "application-autoscaling:DescribeScalableTargets",
                   "application-autoscaling:DescribeScalingPolicies"]),
            allow("iam:PassRole", arn("iam", f"role/{name}-*")),
            allow("secretsmanager:*", secrets),
            allow("*", effect="Deny", Bool={"berth:host-access": "true"}),
            allow("*", effect="Deny", **{"ForAnyValue:StringNotLike": {"berth:shared-volumes": f"{name}-*"}}),
        )
        self.user("ecs").register_task_definition(
            **box(self.service, secret=self.secret, taskRoleArn=self.task_role, executionRoleArn=self.execution_role))
        self.user("ecs").create_service(serviceName=self.service, taskDefinition=self.service, desiredCount=1, enableExecuteCommand=True)


a, b = Team("a"), Team("b")
ecs.register_task_definition(**box("legacy", taskRoleArn="legacy"))
ecs.create_service(serviceName="legacy", taskDefinition="legacy", desiredCount=1)
a.task, b.task = running(a.service), running(b.service)

for we, they in ((a, b), (b, a)):
    own, ours, theirs = we.user("ecs"), we.task["taskArn"], they.task["taskArn"]
    # What is ours works.
    assert we.user.berth("exec", ours, "--", "sh", "-c", "echo $S").strip() == f"password of {we.name}"
    until("the log is read", lambda we=we, ours=ours: "ready" in we.user.berth("logs", ours))
    own.update_service(service=we.service, desiredCount=1)
    # Reading.
    denied(they.service, own.describe_services, services=[they.service])
    denied(theirs, own.describe_tasks, tasks=[theirs.rsplit("/", 1)[1]])
    denied(they.service, own.describe_task_definition, taskDefinition=they.service)
    denied(they.secret, we.user("secretsmanager").get_secret_value, SecretId=f"{they.name}/db")
    we.user.berth_fails("not authorized", "logs", theirs)
    we.user.berth_fails("not authorized", "events")
    # Changing.
    denied("ecs:UpdateService", own.update_service, service=they.service, desiredCount=0)
    denied("ecs:DeleteService", own.delete_service, service=they.service, force=True)
    denied("ecs:StopTask", own.stop_task, task=theirs)
    denied("ecs:TagResource", own.tag_resource, resourceArn=theirs, tags=[{"key": "team", "value": we.name}])
    denied("ecs:RegisterTaskDefinition", own.register_task_definition, **box(they.service))
    denied("ecs:DeregisterTaskDefinition", own.deregister_task_definition, taskDefinition=f"{they.service}:1")
    # Entering.
    denied("ecs:ExecuteCommand", own.execute_command, task=theirs, command="sh", interactive=True)
    target = f"ecs:default_{theirs.rsplit('/', 1)[1]}_{they.task['containers'][0]['runtimeId']}"
    denied("ssm:StartSession", we.user("ssm").start_session, Target=target)
    we.user.berth_fails("not authorized", "exec", theirs, "--", "true")
    we.user.berth_fails("berth:ForceExec", "exec", "--force", ours, "--", "true")
    session = they.user("ecs").execute_command(task=theirs, command="sh", interactive=True)["session"]["sessionId"]
    denied("another principal", we.user("ssm").resume_session, SessionId=session)
    they.user("ssm").terminate_session(SessionId=session)
    # Borrowing roles, secrets, the host and volumes.
    job = f"{we.name}-job"
    denied("iam:PassRole", own.register_task_definition, **box(job, taskRoleArn=they.task_role))
    denied("iam:PassRole", own.register_task_definition, **box(job, executionRoleArn=f"{they.name}-execution"))
    denied("iam:PassRole", own.run_task, taskDefinition=we.service, overrides={"taskRoleArn": they.task_role})
    denied("iam:PassRole", own.update_service, service=we.service, taskDefinition=they.service)
    denied("iam:PassRole", own.create_service, serviceName=job, taskDefinition=they.service, desiredCount=0)
    denied("ecs:RunTask", own.run_task, taskDefinition=they.service)
    denied("no execution role", own.register_task_definition, **box(job, container=file_of(they.secret)))
    denied("explicit deny", own.register_task_definition, **box(job, container={"privileged": True}))
    denied("explicit deny", own.register_task_definition, **box(job, volumes=[{"name": "etc", "host": {"sourcePath": "/etc"}}]))
    denied("explicit deny", own.register_task_definition, **box(job, volumes=volume(f"{we.name}-db") + volume(f"{they.name}-db")))
    own.register_task_definition(**box(job, volumes=volume(f"{we.name}-db")))

# A team deploys its files, but a priority that would stop the other team's tasks takes a permission on the cluster.
with tempfile.NamedTemporaryFile("w", suffix=".json") as manifest:
    json.dump({"name": "a", "taskDefinitions": [box("a-batch")], "services": [{"serviceName": "a-batch", "taskDefinition": "a-batch", "desiredCount": 0}]}, manifest)
    manifest.flush()
    a.user.berth("apply", "-f", manifest.name, "--wait")
own, batch = a.user("ecs"), arn("ecs", "service/default/a-batch")


def priority(value):
    return [{"key": "berth:priority", "value": str(value)}]


denied("berth:RaisePriority", own.create_service, serviceName="a-high", taskDefinition="a-batch", desiredCount=0, tags=priority(1))
denied("berth:RaisePriority", own.tag_resource, resourceArn=batch, tags=priority(1))
a.user.berth_fails("berth:RaisePriority", "service", "update", "a-batch", "--priority", "1")
ecs.tag_resource(resourceArn=batch, tags=priority(50))
for kept_or_lower in (50, 20, -5, 0):
    own.tag_resource(resourceArn=batch, tags=priority(kept_or_lower))
admin("iam").put_user_policy(UserName="a", PolicyName="ceiling", PolicyDocument=document(
    allow("berth:RaisePriority", arn("ecs", "cluster/default"), NumericLessThanEquals={"berth:priority": "10"})))
own.tag_resource(resourceArn=batch, tags=priority(10))
denied("berth:RaisePriority", own.tag_resource, resourceArn=batch, tags=priority(11))

# Our execution role cannot fetch their secret.
a.user("ecs").register_task_definition(**box("a-job", "true", secret=b.secret, executionRoleArn=a.execution_role))
reason = stopped(a.user, "a-job")["stoppedReason"]
assert reason.startswith("ResourceInitializationError: unable to pull secrets") and "AccessDeniedException: User: " in reason, reason
assert "assumed-role/a-execution/" in reason, reason
# Without an execution role, a task gets what its launcher may read.
settings = a.user("secretsmanager").create_secret(Name="a/settings", SecretString="CODE=42")["ARN"]
a.user("ecs").register_task_definition(**box("a-job", "exit $CODE", container=file_of(settings)))
denied("no execution role", a.user("ecs").run_task, taskDefinition="a-job", overrides={"containerOverrides": [{"name": "main"} | file_of(b.secret)]})
assert stopped(a.user, "a-job")["containers"][0]["exitCode"] == 42

# Such a task loses a secret that has since become somebody else's.
made = json.loads(admin.berth("key", "create", "--role", "deployer", "--cluster", "default", "-o", "json"))
deployer = Caller({"AccessKeyId": made["accessKey"]["accessKeyId"], "SecretAccessKey": made["secretAccessKey"]})
for family, name in (("claimed", "pay/db"), ("recreated", "token")):
    deployer("secretsmanager").create_secret(Name=name, SecretString="A=b", Tags=[{"Key": "berth:cluster", "Value": "default"}])
    deployer("ecs").register_task_definition(**box(family, "true", container=file_of(arn("secretsmanager", f"secret:{name}"))))
assert stopped(deployer, "claimed")["containers"][0]["exitCode"] == 0
ecs.create_cluster(clusterName="pay")
deployer("secretsmanager").delete_secret(SecretId="token", ForceDeleteWithoutRecovery=True)
admin("secretsmanager").create_secret(Name="token", SecretString="A=c")
for family in ("claimed", "recreated"):
    assert "no longer belongs" in stopped(admin, family)["stoppedReason"]

# A team manages its own one-off tasks.
a.user("ecs").register_task_definition(**box("a-once", "echo finished"))
assert "finished" in a.user.berth("run", "a-once")
once = a.user("ecs").run_task(taskDefinition=a.service)["tasks"][0]["taskArn"]
denied("ecs:StopTask", b.user("ecs").stop_task, task=once)
a.user("ecs").stop_task(task=once)

# A role without a policy gets no default rights through a stack, a rule or a schedule, or by losing its policy.
services = {"Service": [f"{name}.amazonaws.com" for name in ("cloudformation", "events", "scheduler")]}
starter, cluster = role("starter", services, allow(["ecs:*", "iam:PassRole"])), arn("ecs", "cluster/default")
empty = {name: role(name, TASKS) for name in ("by-stack", "by-rule", "by-schedule", "by-administrator")}
reader = ecs.register_task_definition(**box("reader", "true", secret=b.secret, executionRoleArn=empty["by-administrator"]))
target = {"Arn": cluster, "RoleArn": starter, "EcsParameters": {"TaskDefinitionArn": reader["taskDefinition"]["taskDefinitionArn"]}}
container = {"Name": "main", "Image": "berth-shell:1", "Memory": 16, "StopTimeout": 2, "Command": ["sleep", "600"]}
properties = {"Family": "stacked", "TaskRoleArn": empty["by-stack"], "ContainerDefinitions": [container]}
template = {"Resources": {"D": {"Type": "AWS::ECS::TaskDefinition", "Properties": properties}}}
admin("cloudformation").create_stack(StackName="s", TemplateBody=json.dumps(template), RoleARN=starter)
admin("events").put_rule(Name="r", EventPattern='{"source": ["test"]}')
admin("events").put_targets(Rule="r", Targets=[target | {"Id": "t", "Input": json.dumps({"executionRoleArn": empty["by-rule"]})}])
admin("events").put_events(Entries=[{"Source": "test", "DetailType": "t", "Detail": "{}"}])
admin("scheduler").create_schedule(Name="s", ScheduleExpression="at(2099-01-01T00:00:00)", FlexibleTimeWindow={"Mode": "OFF"},
                                   Target=target | {"Input": json.dumps({"executionRoleArn": empty["by-schedule"]})})
admin.berth("schedule", "run", "s")
assert stopped(admin, "reader")["containers"][0]["exitCode"] == 0
for name in ("by-rule", "by-schedule"):
    until(f"{name} is denied", lambda name=name: f"role {name}, which has no default rights" in str(
        ecs.describe_tasks(tasks=ecs.list_tasks(family="reader", desiredStatus="STOPPED")["taskArns"])))
until("the stack registers", lambda: ecs.list_task_definitions(familyPrefix="stacked")["taskDefinitionArns"])
ecs.create_service(serviceName="stacked", taskDefinition="stacked", desiredCount=1)
denied("no default rights", credentials(running("stacked"))("ecs").stop_task, task=b.task["taskArn"])
ecs.delete_service(service="stacked", force=True)
ecs.register_task_definition(**box("orphan", "true", secret=b.secret, executionRoleArn=role("gone", TASKS, allow("ecs:ListTasks"))))
admin("iam").delete_role_policy(RoleName="gone", PolicyName="own")
admin("iam").delete_role(RoleName="gone")
assert "its last policy was removed" in stopped(admin, "orphan")["stoppedReason"]

# An application can do what its task role allows, and nothing else.
inside = credentials(a.task)
assert inside("secretsmanager").get_secret_value(SecretId="a/db")["SecretString"] == "password of a"
inside("cloudwatch").put_metric_data(Namespace="a", MetricData=[{"MetricName": "m", "Value": 1}])
denied("cloudwatch:PutMetricData", inside("cloudwatch").put_metric_data, Namespace="b", MetricData=[{"MetricName": "m", "Value": 1}])
denied(b.secret, inside("secretsmanager").get_secret_value, SecretId="b/db")
denied("ecs:ListTasks", inside("ecs").list_tasks)

# A task whose role has no policy keeps the default rights, but reaches no other role, no other secret and not the host.
legacy = credentials(running("legacy"))
ecs.register_task_definition(**box("secretive", container=file_of(b.secret)))
ecs.register_task_definition(**box("monitor", container={"privileged": True}))
legacy("ecs").update_service(service=b.service, desiredCount=1)
assert stopped(legacy, "legacy", overrides={"containerOverrides": [{"name": "main", "command": ["true"]}]})["containers"][0]["exitCode"] == 0
denied("other roles", legacy("ecs").run_task, taskDefinition=b.service)
denied("other roles", legacy("ecs").update_service, service=b.service, taskDefinition="legacy")
denied("secrets that its own", legacy("ecs").run_task, taskDefinition="secretive")
denied("access to the host", legacy("ecs").run_task, taskDefinition="monitor")
denied(b.secret, legacy("secretsmanager").get_secret_value, SecretId="b/db")

# The Session Manager channel acts as the assumed role, needs only ECS's action, and ends when the role loses it.
support = role("support", {"AWS": arn("iam", "user/a")}, allow(["ecs:ExecuteCommand", "ecs:DescribeTasks"]))
environment = a.user.assume(support).environment() | {"PATH": f"{os.environ['PLUGIN']}:{os.environ['PATH']}"}
command = ["ecs", "execute-command", "--interactive", "--task", b.task["taskArn"], "--command", "sh -c 'echo $S; sleep 600'"]
shell = subprocess.Popen([sys.executable, "-m", "awscli", *command], env=environment, text=True,
                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
assert any("password of b" in line for line in shell.stdout)
admin("iam").delete_role_policy(RoleName="support", PolicyName="own")
shell.wait(timeout=60)
assert "not authorized" in (rest := shell.stdout.read()), rest

for service in (a.service, b.service, "legacy"):
    ecs.delete_service(service=service, force=True)
until("the task has ended", lambda: ecs.describe_tasks(tasks=[a.task["taskArn"]])["tasks"][0]["lastStatus"] == "STOPPED")
refused("ExpiredTokenException", inside("secretsmanager").get_secret_value, SecretId="a/db")
