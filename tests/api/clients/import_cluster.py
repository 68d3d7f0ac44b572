"""`berth import` reads the shop under the manual's policy, and `berth apply` recreates it in another region and cluster."""

import json
import os
import socketserver
import sys
import tempfile
import threading
from functools import cache
from pathlib import Path

import boto3
import import_source
from command_line import berth

import_source.create(0)
ecs, scaling = boto3.client("ecs"), boto3.client("application-autoscaling")
volumes = [{"name": "data", "host": {"sourcePath": "/srv/data"}}, {"name": "engine", "host": {"sourcePath": "/var/run/docker.sock"}}]
ecs.register_task_definition(family="files", volumes=volumes, containerDefinitions=[{"name": "files", "image": "files", "memory": 32}])
ecs.create_service(cluster="shop", serviceName="files", taskDefinition="files", desiredCount=2)
ecs.create_service(cluster="shop", serviceName="daemon", taskDefinition="files", schedulingStrategy="DAEMON")
scaled = {"ServiceNamespace": "ecs", "ScalableDimension": "ecs:service:DesiredCount", "ResourceId": "service/shop/files"}
scaling.register_scalable_target(MinCapacity=2, MaxCapacity=3, **scaled)
forecast = {"MetricSpecifications": [{"TargetValue": 50, "PredefinedMetricPairSpecification": {"PredefinedMetricType": "ECSServiceCPUUtilization"}}]}
scaling.put_scaling_policy(PolicyName="forecast", PolicyType="PredictiveScaling", PredictiveScalingPolicyConfiguration=forecast, **scaled)
source = cache(boto3.Session(*import_source.reader().values()).client)
target = cache(boto3.Session(region_name="eu-west-1").client)
calls: list[str] = []


class Aws(socketserver.StreamRequestHandler):
    """Makes the calls of `aws` in this process, because starting the real one 100 times takes minutes."""

    def handle(self) -> None:
        service, operation, *_, request = json.loads(self.rfile.readline())
        calls.append(operation)
        response = getattr(source(service), operation.replace("-", "_"))(**json.loads(request))
        self.wfile.write(json.dumps(response, default=lambda time: time.isoformat()).encode())


folder = tempfile.TemporaryDirectory()
os.chdir(folder.name)
os.environ["PATH"] = folder.name
assert "no `aws` command" in berth("import shop", 2)
Path("aws").write_text(f"""#!{sys.executable} -S
import json, socket, sys
peer = socket.socket(socket.AF_UNIX)
peer.connect("socket")
peer.sendall(json.dumps(sys.argv[1:]).encode() + b"\\n")
print(peer.makefile().read() or sys.exit("the call failed"))
""")
Path("aws").chmod(0o755)
threading.Thread(target=socketserver.UnixStreamServer("socket", Aws).serve_forever, daemon=True).start()

assert "no ECS cluster" in berth("import absent", 1) and not Path("absent").exists()
report = berth("import shop")
for note in ("secret shop/db: its value is not copied", "rule 5: refuses requests", "actions of sqs", "tasks: a rule with the source sg-"):
    assert note in report, report
assert "set DesiredCount to 2, MinCapacity to 2" in report and "volume engine" not in report, report
assert "is not supported" not in report, report
assert not {"get-secret-value", "get-parameter"} & set(calls)
assert "is not empty" in berth("import shop", 2)

apply = "apply -f shop --region eu-west-1 --cluster copy"
target("ecs").create_cluster(clusterName="copy")
assert "parameter /shop/user" in berth(apply, 1) and not target("cloudformation").describe_stacks()["Stacks"]
assert import_source.PASSWORD not in berth("import shop --force --secret-values")
files = list(Path("shop").iterdir())
assert [file.name for file in files if import_source.PASSWORD in file.read_text()] == ["secret-values.json"]
assert {file.stat().st_mode & 0o777 for file in files} == {0o600}

# Regions share their roles, and a role that exists is left alone.
assert "shop-task" in berth(apply, 5)
roles = Path("shop/roles.json")
roles.write_text(json.dumps({**json.loads(roles.read_text().replace('"shop-task"', '"copy-task"')), "Metadata": {"Large": "x" * 60_000}}))
berth(apply)
target("secretsmanager").put_secret_value(SecretId="shop/db", SecretString="rotated")
assert "No changes" in berth(apply)

web, db = target("ecs").describe_services(cluster="copy", services=["web", "db"])["services"]
container = target("ecs").describe_task_definition(taskDefinition=web["taskDefinition"])["taskDefinition"]["containerDefinitions"][0]
assert {"name": "VERSION", "value": "${as.is}"} in container["environment"] and "us-east-1" not in str([container, web, db])
assert target("servicediscovery").get_service(Id=db["serviceRegistries"][0]["registryArn"].split("/")[1])["Service"]["Name"] == "db"
policies = {it["PolicyName"]: it for it in target("application-autoscaling").describe_scaling_policies(ServiceNamespace="ecs")["ScalingPolicies"]}
assert web["loadBalancers"][0]["targetGroupArn"].split(":")[-1] in str(policies["requests"])
(alarm,) = (it for it in target("cloudwatch").describe_alarms()["MetricAlarms"] if it["AlarmActions"] == [policies["burst"]["PolicyARN"]])
assert {"Name": "ClusterName", "Value": "copy"} in alarm["Dimensions"]
assert target("application-autoscaling").describe_scheduled_actions(ServiceNamespace="ecs")["ScheduledActions"][0]["StartTime"].year >= 2089
(group,) = target("ec2").describe_security_groups(GroupIds=web["networkConfiguration"]["awsvpcConfiguration"]["securityGroups"])["SecurityGroups"]
assert sum(len(rule["UserIdGroupPairs"]) for rule in group["IpPermissions"]) == 2
assert "forecast" in policies and "7::/64" in str(target("ec2").describe_subnets()) and "::/0" in str(target("ec2").describe_route_tables())

# Services do not start without their data.
held, daemon = target("ecs").describe_services(cluster="copy", services=["files", "daemon"])["services"]
(limits,) = target("application-autoscaling").describe_scalable_targets(ServiceNamespace="ecs", ResourceIds=["service/copy/files"])["ScalableTargets"]
assert held["desiredCount"] == limits["MinCapacity"] == 0 and all(limits["SuspendedState"].values()) and daemon["placementConstraints"]

# A later import is applied over the first.
ecs.delete_service(cluster="shop", service="queue")
berth("import shop --force")
roles.write_text(roles.read_text().replace('"shop-task"', '"copy-task"'))
assert "which the stack shop-service-queue uses" in berth(apply, 1)
assert "must start with a letter" in berth(f"{apply} --name 7", 2)
plan = berth(f"{apply} --prune")
assert "- stack shop-service-queue" in plan and "~ stack shop-discovery" in plan and "= stack shop-service-web" in plan, plan

berth(f"{apply} --delete")
assert not target("cloudformation").describe_stacks()["Stacks"]
assert target("secretsmanager").get_secret_value(SecretId="shop/db")["SecretString"] == "rotated"
assert target("logs").describe_log_groups(logGroupNamePrefix="/ecs/shop")["logGroups"][0]["retentionInDays"] == 14
