"""A key that is limited to a cluster reaches neither what another cluster owns, nor a workload with host access."""

import json
import os
import pathlib

from access import Caller, admin, allow, denied, user
from berth import definition, refused, until

ecs, secrets = admin("ecs"), admin("secretsmanager")


def key(role: str, cluster: str) -> Caller:
    made = json.loads(admin.berth("key", "create", "--role", role, "--cluster", cluster, "-o", "json"))
    return Caller({"AccessKeyId": made["accessKey"]["accessKeyId"], "SecretAccessKey": made["secretAccessKey"]})


def tag(cluster: str, name: str = "berth:cluster") -> list[dict[str, str]]:
    return [{"Key": name, "Value": cluster}]


assert not json.loads(admin.berth("iam", "enforce", "--dry-run", "-o", "json"))["accessMode"].get("gracePeriod")

# A secret has one owner: by its tag until a cluster has its name.
shop, pay = key("deployer", "shop"), key("deployer", "pay")
for name in ("pay/early", "token"):
    shop("secretsmanager").create_secret(Name=name, SecretString="x", Tags=tag("shop"))
denied("PutSecretValue", pay("secretsmanager").put_secret_value, SecretId="pay/early", SecretString="of pay")
for name in ("pay", "compose"):
    ecs.create_cluster(clusterName=name)
pay("secretsmanager").put_secret_value(SecretId="pay/early", SecretString="of pay")
denied("GetSecretValue", shop("secretsmanager").get_secret_value, SecretId="pay/early")
assert "pay/early" in admin.berth("iam", "enforce", "--dry-run")
for name, tags in [("pay/db", tag("shop")), ("shop/db", tag("pay")), ("db", tag("pay") + tag("shop", "Berth:Cluster"))]:
    denied("CreateSecret", shop("secretsmanager").create_secret, Name=name, SecretString="x", Tags=tags)
shop("secretsmanager").create_secret(Name="compose/app/file", SecretString="x", Tags=tag("shop"))
denied("GetSecretValue", key("deployer", "compose")("secretsmanager").get_secret_value, SecretId="compose/app/file")
manifest = pathlib.Path(os.environ["BERTH_HOME"], "app.yaml")
manifest.write_text("name: app\nsecrets:\n  - {name: token, value: of-pay}\n")
admin.berth_fails("belongs to the cluster shop", "apply", "-f", str(manifest), "--cluster", "pay")
admin("ssm").put_parameter(Name="/pay/url", Type="String", Value="x", Tags=tag("shop"))
denied("GetParameter", shop("ssm").get_parameter, Name="/pay/url")
denied("PutParameter", shop("ssm").put_parameter, Name="/shop/url", Type="String", Value="x", Tags=tag("pay"))
vpc = admin("ec2").describe_vpcs()["Vpcs"][0]["VpcId"]
[group] = shop("elbv2").create_target_group(Name="web", Protocol="HTTP", Port=80, VpcId=vpc, Tags=tag("shop"))["TargetGroups"]
shop("elbv2").add_tags(ResourceArns=[group["TargetGroupArn"]], Tags=tag("blue", "color"))
denied("AddTags", shop("elbv2").add_tags, ResourceArns=[group["TargetGroupArn"]], Tags=tag("pay"))

# The ways into a workload with host access.
DENY = "explicit deny"
operator = key("admin", "default")
anything = user("anything", allow("*"), allow("*", effect="Deny", Bool={"berth:host-access": "true"}))
shared = {"scope": "shared", "autoprovision": True}
data = {"name": "data", "dockerVolumeConfiguration": shared | {"labels": {"berth.volume": "data"}}}
mounts = [{"sourceVolume": "data", "containerPath": "/data"}]
ecs.register_task_definition(**definition("monitor", volumes=[data], container={"privileged": True, "mountPoints": mounts}))
ecs.create_service(serviceName="monitor", taskDefinition="monitor", desiredCount=1, enableExecuteCommand=True)
[task] = until("the task is placed", lambda: ecs.list_tasks(serviceName="monitor")["taskArns"])
admin.berth("schedule", "create", "nightly", "--at", "2099-01-01T00:00:00", "--task-definition", "monitor")
operator("ecs").update_service(service="monitor", desiredCount=1)
denied(DENY, operator("ecs").update_service, service="monitor", enableExecuteCommand=True)
denied(DENY, operator("ecs").update_service, service="monitor", placementConstraints=[])
denied(DENY, operator("ecs").execute_command, task=task, command="sh", interactive=True)
denied(DENY, operator("ssm").start_session, Target=f"ecs:default_{task.rsplit('/', 1)[1]}_0")
until("the task runs", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == "RUNNING")
for line in (
    f"exec {task} -- true", f"cp {manifest} {task.rsplit('/', 1)[1]}:/data", "config set monitor A=b", "domain add monitor a.example",
    f"volume backup data {manifest}.tar", "volume release data", "backup restore other --into data", "schedule run nightly",
):
    anything.berth_fails(DENY, *line.split())

# What such a workload reads when it starts.
image = admin("ecr").create_repository(repositoryName="default/tool")["repository"]["repositoryUri"]
secret = secrets.create_secret(Name="default/preload", SecretString="x")["ARN"]
admin("s3").create_bucket(Bucket="files")
bound = {"name": "etc", "dockerVolumeConfiguration": shared | {"driverOpts": {"type": "none", "o": "bind", "device": "/srv"}}}
ecs.register_task_definition(**definition("tool", executionRoleArn="tool", volumes=[bound], container={
    "image": f"{image}:1",
    "secrets": [{"name": "A", "valueFrom": secret}, {"name": "B", "valueFrom": "/default/path"}],
    "environmentFiles": [{"type": "s3", "value": "arn:aws:s3:::files/tool.env"}],
}))
denied(DENY, operator("secretsmanager").put_secret_value, SecretId="default/preload", SecretString="y")
denied(DENY, operator("secretsmanager").update_secret, SecretId=secret, SecretString="y")
for name in ("/default/path", "/s3/files/tool.env"):
    denied(DENY, anything("ssm").put_parameter, Name=name, Type="String", Value="y")
denied(DENY, anything("s3").put_object, Bucket="files", Key="tool.env", Body=b"A=b")
anything("s3").put_object(Bucket="files", Key="other.env", Body=b"A=b")
denied(DENY, operator("ecr").put_image, repositoryName="default/tool", imageTag="1", imageManifest="{}")
refused("InvalidParameterException", operator("ecr").put_image, repositoryName="default/tool", imageTag="2", imageManifest="{}")
denied(DENY, operator("ecs").register_task_definition, **definition("borrower", volumes=[bound | {"dockerVolumeConfiguration": shared}]))
ecs.deregister_task_definition(taskDefinition="tool:1")
operator("secretsmanager").put_secret_value(SecretId="default/preload", SecretString="y")
