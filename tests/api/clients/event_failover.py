"""Sends events that start tasks until the leader has been killed, which the file KILLED signals, and then some more."""

import collections
import json
import os
import pathlib
import time

import boto3
import botocore.config
import botocore.exceptions
from access import allow, arn, document
from berth import definition, until

# Elections can happen at any time. Only PutEvents must not be retried, since the test counts events.
patient = botocore.config.Config(retries={"mode": "standard", "total_max_attempts": 15})
ecs, events, iam, logs = (boto3.client(name, config=patient) for name in ("ecs", "events", "iam", "logs"))
sender = boto3.client("events", config=botocore.config.Config(retries={"total_max_attempts": 1}))


def create(call, **request):
    """A retry may find what its first attempt created."""
    try:
        call(**request)
    except botocore.exceptions.ClientError as error:
        if "AlreadyExists" not in error.response["Error"]["Code"]:
            raise


def logged(stream):
    pages = logs.get_paginator("filter_log_events").paginate(logGroupName="seen")
    return [json.loads(event["message"]) for page in pages for event in page["events"] if event["logStreamName"] == stream]


trust = document({"Effect": "Allow", "Principal": {"Service": "events.amazonaws.com"}, "Action": "sts:AssumeRole"})
create(iam.create_role, RoleName="starter", AssumeRolePolicyDocument=trust)
iam.put_role_policy(RoleName="starter", PolicyName="own", PolicyDocument=document(allow("ecs:RunTask")))
create(logs.create_log_group, logGroupName="seen")
job = ecs.register_task_definition(**definition("job", container={"image": "sim/exit:0", "memory": 8}))["taskDefinition"]
log = {"Id": "log", "Arn": arn("logs", "log-group:seen")}
events.put_rule(Name="stopped", EventPattern='{"detail-type": ["ECS Task State Change"], "detail": {"lastStatus": ["STOPPED"]}}')
events.put_targets(Rule="stopped", Targets=[log])
task = {
    "Id": "task",
    "Arn": arn("ecs", "cluster/default"),
    "RoleArn": arn("iam", "role/starter"),
    "EcsParameters": {"TaskDefinitionArn": job["taskDefinitionArn"]},
    "InputTransformer": {
        "InputPathsMap": {"id": "$.id"},
        "InputTemplate": '{"containerOverrides": [{"name": "main", "command": [<id>]}]}',
    },
}
events.put_rule(Name="start", EventPattern='{"source": ["shop"]}')
events.put_targets(Rule="start", Targets=[log, task])

accepted, after_the_kill = set(), 0
while after_the_kill < 3:
    is_killed = pathlib.Path(os.environ["KILLED"]).exists()
    try:
        entries = sender.put_events(Entries=[{"Source": "shop", "DetailType": "order", "Detail": "{}"}] * 3)["Entries"]
        accepted |= {entry["EventId"] for entry in entries}
        after_the_kill += is_killed
    except botocore.exceptions.ClientError:
        pass
    time.sleep(0.02 if len(accepted) < 100 else 1)


def settled():
    sent = collections.Counter(event["id"] for event in logged("start"))
    ran = collections.Counter(event["detail"]["overrides"]["containerOverrides"][0]["command"][0] for event in logged("stopped"))
    assert set(sent.values()) | set(ran.values()) <= {1}, (sent, ran)
    pages = ecs.get_paginator("list_tasks").paginate(desiredStatus="STOPPED")
    return accepted <= set(sent) and sent == ran and len(ran) == sum(len(page["taskArns"]) for page in pages)


until("each event has one task, and each task one event", settled, seconds=180)
