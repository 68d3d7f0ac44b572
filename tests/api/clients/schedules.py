"""EventBridge Scheduler with boto3, and the runs of schedules and rules with `berth schedule`."""

import datetime
import json

from access import TASKS, Caller, admin, allow, arn, denied, role, user
from berth import client, definition, refused, until

scheduler, ecs, events, sns = (client(name) for name in ("scheduler", "ecs", "events", "sns"))
SERVICES = {"Service": ["scheduler.amazonaws.com", "events.amazonaws.com"]}
STARTER = role("starter", SERVICES, allow(["ecs:RunTask", "ecs:TagResource", "ecs:CreateCluster", "events:PutEvents", "sns:Publish"]))
CLUSTER, OFF = arn("ecs", "cluster/default"), {"Mode": "OFF"}


def register(family, image, **container):
    return ecs.register_task_definition(**definition(family, container={"image": image, **container}))["taskDefinition"]["taskDefinitionArn"]


def task(definition_arn, **more):
    return {"Arn": CLUSTER, "RoleArn": STARTER, "EcsParameters": {"TaskDefinitionArn": definition_arn}} | more


def history(name):
    return json.loads(admin.berth("schedule", "history", name, "-o", "json"))


def ended(name, count=1):
    """The first runs, once they have ended."""

    def runs():
        first = history(name).get("runs", [])[::-1][:count]
        return len(first) == count and all("endedAt" in run for run in first) and first

    return until(f"{count} runs of {name} have ended", runs)


def manage():
    group = scheduler.create_schedule_group(Name="night", Tags=[{"Key": "a", "Value": "1"}, {"Key": "b c", "Value": "2"}])["ScheduleGroupArn"]
    refused("ConflictException", scheduler.create_schedule_group, Name="night")
    scheduler.tag_resource(ResourceArn=group, Tags=[{"Key": "d", "Value": "3"}])
    scheduler.untag_resource(ResourceArn=group, TagKeys=["a", "b c"])
    assert scheduler.list_tags_for_resource(ResourceArn=group)["Tags"] == [{"Key": "d", "Value": "3"}]
    assert [one["Name"] for one in scheduler.list_schedule_groups()["ScheduleGroups"]] == ["default", "night"]
    start = datetime.datetime(2099, 7, 1, tzinfo=datetime.UTC)
    request = {
        "GroupName": "night",
        "ScheduleExpression": "cron(0 6 * * ? *)",
        "ScheduleExpressionTimezone": "Europe/Berlin",
        "StartDate": start,
        "Description": "",
        "FlexibleTimeWindow": {"Mode": "FLEXIBLE", "MaximumWindowInMinutes": 5},
        "Target": task(OK, RetryPolicy={"MaximumEventAgeInSeconds": 60, "MaximumRetryAttempts": 0}),
    }
    request["Target"]["EcsParameters"] |= {"TaskCount": 2, "Tags": [{"key": "team", "value": "a"}]}
    for name in ("a", "a", "b"):
        scheduler.create_schedule(Name=name, ClientToken="same", **request)
    refused("ConflictException", scheduler.create_schedule, Name="a", **request)
    assert request.items() <= scheduler.get_schedule(Name="a", GroupName="night").items()
    assert history("night/a")["job"]["nextRunAt"] == "2099-07-01T04:00:00Z"
    # The controller's --time-zones gives Paris the rules of Tokyo.
    scheduler.update_schedule(Name="b", **request | {"ScheduleExpressionTimezone": "Europe/Paris"})
    assert history("night/b")["job"]["nextRunAt"] == "2099-07-01T21:00:00Z"
    scheduler.update_schedule(Name="b", State="DISABLED", **request)
    pages = scheduler.get_paginator("list_schedules").paginate(GroupName="night", PaginationConfig={"PageSize": 1})
    assert [[one["State"] for one in page["Schedules"]] for page in pages] == [["ENABLED"], ["DISABLED"]]
    for changes, text in (
        ({"ScheduleExpression": "rate(1 week)"}, "not a valid rate"),
        ({"EndDate": start}, "EndDate must be after"),
        ({"Target": task(OK, Input="[]")}, "JSON object"),
        ({"Target": task(OK, DeadLetterConfig={"Arn": arn("sqs", "queue")})}, "no SQS"),
        ({"Target": task(OK, RoleArn=role("task", TASKS))}, "trust policy"),
        ({"Target": {"Arn": arn("lambda", "function:f"), "RoleArn": STARTER}}, "is not supported"),
        ({"Target": {"Arn": "arn:aws:scheduler:::aws-sdk:ecs:dance", "RoleArn": STARTER}}, "does not serve"),
    ):
        error = refused("ValidationException", scheduler.update_schedule, Name="a", **request | changes)["Error"]
        assert text in error["Message"], error
    denied("iam:PassRole", user("planner", allow("scheduler:*"))("scheduler").create_schedule, Name="c", **request)
    scheduler.delete_schedule(Name="b", GroupName="night")
    scheduler.delete_schedule_group(Name="night")
    missing = refused("ResourceNotFoundException", scheduler.get_schedule, Name="a", GroupName="night")
    assert missing["ResponseMetadata"]["HTTPStatusCode"] == 404


def fire():
    """A one-time schedule whose time has just passed fires at once."""
    now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S")
    command = json.dumps({"containerOverrides": [{"name": "main", "command": ["<aws.scheduler.scheduled-time>"]}]})
    topic = sns.create_topic(Name="alerts")["TopicArn"]
    events.put_rule(Name="orders", EventPattern='{"source": ["shop"], "detail": {"a": [1]}}')
    events.put_targets(Rule="orders", Targets=[{"Id": "task", **task(register("ordered", "sim/exit:0"))}])
    bus = {"Arn": arn("events", "event-bus/default"), "EventBridgeParameters": {"Source": "shop", "DetailType": "order"}}
    rows = {
        "ok": (task(OK, Input=command), "SUCCEEDED", 0, ""),
        "fails": (task(FAILS), "FAILED", 3, "exited with code 3"),
        "unpulled": (task(register("unpulled", "sim/start-fail")), "FAILED", None, "Error"),
        "huge": (task(register("huge", "a", memory=10_000_000), RetryPolicy={"MaximumRetryAttempts": 1}), "NO_CAPACITY", None, "MiB"),
        "denied": (task(OK, RoleArn=role("powerless", SERVICES)), "DENIED", None, "ecs:RunTask"),
        "topic": ({"Arn": topic}, "SUCCEEDED", None, ""),
        "bus": (bus | {"Input": '{"a": 1}'}, "SUCCEEDED", None, ""),
        "call": ({"Arn": "arn:aws:scheduler:::aws-sdk:ecs:createCluster", "Input": '{"ClusterName": "made"}'}, "SUCCEEDED", None, ""),
    }
    once = {"FlexibleTimeWindow": OFF, "ActionAfterCompletion": "DELETE"}
    for name, (target, *_) in rows.items():
        scheduler.create_schedule(Name=name, ScheduleExpression=f"at({now})", Target={"RoleArn": STARTER} | target, **once)
    scheduler.create_schedule(Name="late", ScheduleExpression="at(2020-01-01T00:00:00)", Target=task(OK), **once)
    events.put_rule(Name="tick", ScheduleExpression="cron(* * * * * ? *)", State="DISABLED")
    events.put_targets(Rule="tick", Targets=[{"Id": "task", **task(OK)}])
    events.enable_rule(Name="tick")
    assert ended("rule:tick")[0]["status"] == "SUCCEEDED"
    events.disable_rule(Name="tick")
    for name, (_, status, exit_code, reason) in rows.items():
        [run] = ended(name)
        assert (run["status"], run.get("exitCode")) == (status, exit_code) and reason in run.get("reason", ""), (name, run)
    assert ended("late")[0]["status"] == "MISSED"
    [started] = ecs.describe_tasks(tasks=ended("ok")[0]["taskArns"])["tasks"]
    assert started["overrides"]["containerOverrides"][0]["command"] == [f"{now}Z"], started
    assert ecs.describe_clusters(clusters=["made"])["clusters"]
    until("the event has started a task", lambda: ecs.list_tasks(family="ordered", desiredStatus="STOPPED")["taskArns"])
    until("the schedules have deleted themselves", lambda: not scheduler.list_schedules()["Schedules"])
    assert admin.berth("schedule", "list", "-o", "name") == "rule:tick\n"


def use_the_cli():
    register("endless", "endless")
    rarely = ("--every", "1000d")
    for name in ("skip", "replace"):
        admin.berth("schedule", "create", name, "-t", "endless", "--overlap", name, *rarely)
        admin.berth("schedule", "run", name)
        until("it runs", lambda name=name: history(name)["runs"][0]["status"] == "RUNNING")
    admin.berth_fails("OVERLAP: Run 1 was still active", "schedule", "run", "skip", "--wait")
    admin.berth("schedule", "run", "replace")
    assert ended("replace")[0]["status"] == "REPLACED"
    admin.berth("schedule", "update", "replace", "--run-timeout", "1s")
    assert ended("replace", 2)[1]["status"] == "TIMED_OUT"
    admin.berth_fails("already exists", "schedule", "create", "skip", "-t", "ok", *rarely)
    admin.berth_fails("no fire time in the future", "schedule", "create", "past", "-t", "ok", "--at", "2020-01-01T00:00:00")

    key = json.loads(admin.berth("key", "create", "--role", "deployer", "--cluster", "default", "-o", "json"))
    deployer = Caller({"AccessKeyId": key["accessKey"]["accessKeyId"], "SecretAccessKey": key["secretAccessKey"]})
    deployer.berth("schedule", "create", "again", "-t", "fails", "--reruns", "1", *rarely)
    deployer.berth_fails("exited with code 3", "schedule", "run", "again", "--wait")
    assert ended("again")[0]["attempts"] == 2
    ecs.register_task_definition(**definition("mighty", taskRoleArn=STARTER))
    deployer.berth_fails("iam:PassRole", "schedule", "create", "mighty", "-t", "mighty", *rarely)
    admin.berth("schedule", "create", "theirs", "-C", "made", "-t", "ok", *rarely)
    deployer.berth_fails("not authorized", "schedule", "create", "theirs", "--replace", "-t", "ok", *rarely)
    deployer.berth("schedule", "delete", "again")


OK, FAILS = register("ok", "sim/exit:0"), register("fails", "sim/exit:3")
manage()
fire()
use_the_cli()
