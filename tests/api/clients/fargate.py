"""A service of Fargate over three hosts, by the AWS CLI alone: a definition as AWS's manual has them, with a sidecar, a secret, logs and a
health check; and its next revision.
"""

import json

from berth import until
from cli import aws

aws("ssm", "put-parameter", "--name", "/prod/token", "--type", "SecureString", "--value", "open sesame")
logs = {
    "logDriver": "awslogs",
    "options": {"awslogs-group": "/ecs/shop", "awslogs-create-group": "true", "awslogs-region": "us-east-1", "awslogs-stream-prefix": "ecs"},
}


def register(greeting):
    shop = {
        "name": "shop",
        "image": "berth-shell:1",
        "essential": True,
        "entryPoint": ["sh", "-c"],
        "command": [f'echo "{greeting} with ${{#TOKEN}} letters" && exec /berth-app'],
        "portMappings": [{"containerPort": 8080, "protocol": "tcp"}],
        "secrets": [{"name": "TOKEN", "valueFrom": "/prod/token"}],
        "logConfiguration": logs,
        "dependsOn": [{"containerName": "sidecar", "condition": "START"}],
        "healthCheck": {"command": ["CMD-SHELL", "wget -q -O /dev/null http://127.0.0.1:8080/healthz || exit 1"], "interval": 5, "retries": 3},
    }
    sidecar = {"name": "sidecar", "image": "berth-shell:1", "essential": False, "command": ["sleep", "3600"], "logConfiguration": logs}
    containers = json.dumps([shop, sidecar])
    role = "arn:aws:iam::000000000000:role/ecsTaskExecutionRole"
    words = ["--family", "shop", "--requires-compatibilities", "FARGATE", "--network-mode", "awsvpc", "--cpu", "256", "--memory", "512"]
    return aws("ecs", "register-task-definition", *words, "--execution-role-arn", role, "--container-definitions", containers)


def tasks():
    arns = aws("ecs", "list-tasks", "--service-name", "shop")["taskArns"]
    return aws("ecs", "describe-tasks", "--tasks", *arns)["tasks"]


register("first")
subnets = aws("ec2", "describe-subnets", "--query", "Subnets[].SubnetId")
groups = aws("ec2", "describe-security-groups", "--group-names", "default", "--query", "SecurityGroups[].GroupId")
network = json.dumps({"awsvpcConfiguration": {"subnets": subnets, "securityGroups": groups, "assignPublicIp": "ENABLED"}})
service = ["--service-name", "shop", "--task-definition", "shop", "--desired-count", "3", "--launch-type", "FARGATE"]
aws("ecs", "create-service", *service, "--network-configuration", network)
aws("ecs", "wait", "services-stable", "--services", "shop")
zones = {task["availabilityZone"] for task in tasks()}
assert len(subnets) == 3 and len(zones) == 3, (subnets, zones)
assert all(task["launchType"] == "FARGATE" and "containerInstanceArn" not in task for task in tasks()), tasks()

register("second")
aws("ecs", "update-service", "--service", "shop", "--task-definition", "shop")
aws("ecs", "wait", "services-stable", "--services", "shop")
assert {task["taskDefinitionArn"].rsplit("/")[-1] for task in tasks()} == {"shop:2"}, tasks()
assert {task["healthStatus"] for task in tasks()} <= {"HEALTHY", "UNKNOWN"}, tasks()


def logged():
    said = aws("logs", "filter-log-events", "--log-group-name", "/ecs/shop", "--filter-pattern", "letters")["events"]
    return said if len(said) >= 6 else None


said = until("the lines of all six tasks are stored", logged)
assert sorted(event["message"] for event in said) == ["first with 11 letters"] * 3 + ["second with 11 letters"] * 3, said
