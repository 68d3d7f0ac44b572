"""Priorities and placement strategies through tags, flags and files, and the warnings of dry runs, on two hosts."""

import json
import os
import subprocess
import tempfile

from berth import client, definition, refused, until

TAG = "berth:priority"
ecs, iam = client(), client("iam")


def berth(words, caller=None, succeeds=True):
    done = subprocess.run([os.environ["BERTH"], *words.split()], env=os.environ | (caller or {}), capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == succeeds, done
    return done.stdout + done.stderr


def apply(document, flags="", **more):
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(document, file)
        file.flush()
        return berth(f"apply -f {file.name} {flags}", **more)


def project(name, service=None, **settings):
    return {"name": name, "x-berth": settings, "services": {"web": {"image": "app", "restart": "always", **(service or {})}}}


def service(name):
    return ecs.describe_services(services=[name], include=["TAGS"])["services"][0]


def priority(name):
    return next((tag["value"] for tag in service(name).get("tags", []) if tag["key"] == TAG), None)


def hosts(name):
    """The description of a Fargate task does not name its host."""
    tasks = set(ecs.list_tasks(serviceName=name)["taskArns"])
    instances = ecs.list_container_instances()["containerInstanceArns"]
    return [arn for arn in instances if tasks & set(ecs.list_tasks(containerInstance=arn)["taskArns"])]


def denied(name, **statement):
    """Returns the credentials of a new user who may do everything else."""
    everything = {"Effect": "Allow", "Action": "*", "Resource": "*"}
    policy = {"Version": "2012-10-17", "Statement": [everything, everything | {"Effect": "Deny", **statement}]}
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="own", PolicyDocument=json.dumps(policy))
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return {"BERTH_ACCESS_KEY_ID": key["AccessKeyId"], "BERTH_SECRET_ACCESS_KEY": key["SecretAccessKey"]}


def flags_and_tags():
    ecs.register_task_definition(**definition("api"))
    berth("service create api -t api --priority -7 --wait")
    assert "Priority: -7" in " ".join(berth("service describe api").split())
    ecs.register_task_definition(**definition("api"))
    berth("service update api -t api:2 --wait")
    berth("service update api --priority 9")
    berth("service rollback api --wait")
    assert service("api")["taskDefinition"].endswith(":1") and priority("api") == "9"
    for call, request in [
        (ecs.tag_resource, {"resourceArn": service("api")["serviceArn"]}),
        (ecs.tag_resource, {"resourceArn": ecs.list_tasks(serviceName="api")["taskArns"][0]}),
        (ecs.create_service, {"serviceName": "other", "taskDefinition": "api", "desiredCount": 0}),
        (ecs.run_task, {"taskDefinition": "api"}),
    ]:
        assert TAG in refused("InvalidParameterException", call, tags=[{"key": TAG, "value": "high"}], **request)["Error"]["Message"]


def express():
    berth("up site --image app --min 2 --priority 3 --placement-strategy binpack=memory --detach")
    until("both tasks are placed", lambda: len(ecs.list_tasks(serviceName="site")["taskArns"]) == 2)
    assert len(hosts("site")) == 1
    berth("up site --set A=1 --detach")
    assert service("site")["placementStrategy"] and priority("site") == "3"
    berth("up site --placement-strategy default --priority 4 --detach")
    assert not service("site")["placementStrategy"] and priority("site") == "4"


def policy_about_the_tag():
    team = denied("team", Action="ecs:TagResource", Condition={"ForAnyValue:StringEquals": {"aws:TagKeys": TAG}})
    for words in ("service update api", "service create new -t api", "up site --detach", "up new --image app --detach"):
        assert "ecs:TagResource" in berth(f"{words} --priority 1000", team, succeeds=False)
    berth("service create new -t api -n 0 --expires 1h", team)


def files():
    # An apply that described the cluster's other services would be denied.
    caller = denied("shop", Action="ecs:DescribeServices", Resource=service("api")["serviceArn"])
    deployments = set()
    for settings, expected in [
        ({"expires": "1h", "placement_strategy": "binpack=memory"}, "preview"),
        ({"expires": "2h"}, "preview"),
        ({"expires": "2h", "priority": 0}, "0"),
        ({"expires": "2h"}, "preview"),
        ({}, None),
        ({"priority": 5}, "5"),
        ({}, None),
        ({"priority": 6}, "6"),
    ]:
        apply(project("shop", **settings), caller=caller)
        assert '"update"' not in apply(project("shop", **settings), "-o json", caller=caller), settings
        shown = service("shop-web")
        assert priority("shop-web") == expected, settings
        assert bool(shown["placementStrategy"]) == ("placement_strategy" in settings), settings
        deployments.add(shown["deployments"][0]["id"])
    assert len(deployments) == 1 and shown["availabilityZoneRebalancing"] == "ENABLED", shown
    berth("service update shop-web --priority 0")
    assert '"update"' in apply(project("shop", priority=6), "-o json") and priority("shop-web") == "6"

    plain = {"serviceName": "plain", "taskDefinition": "api", "desiredCount": 0}
    tagged = {"tags": [{"key": TAG, "value": "2"}]}
    for settings, expected in [({"priority": 1}, "1"), (tagged, "2"), ({}, None)]:
        apply({"name": "list", "services": [plain | settings]}, caller=caller)
        assert priority("plain") == expected, settings
    assert TAG in apply({"name": "list", "services": [plain | tagged | {"priority": 1}]}, succeeds=False)
    assert "does not belong" in apply({"name": "another", "services": [plain]}, succeeds=False)
    apply({"name": "list", "services": [plain | {"serviceName": "renamed"}]}, "--prune", caller=caller)
    assert service("plain")["status"] != "ACTIVE"


def dry_runs():
    for name in ("api", "site", "shop-web"):
        berth(f"service delete {name} --force")
    host = ecs.describe_container_instances(containerInstances=ecs.list_container_instances()["containerInstanceArns"])["containerInstances"][0]
    (memory_mib,) = (it["integerValue"] for it in host["registeredResources"] if it["name"] == "MEMORY")
    large = {"mem_reservation": f"{memory_mib * 6 // 10}m"}
    previews = project("branch", large | {"scale": 2}, expires="1h")
    apply(previews, "--wait")
    assert "would" not in apply(project("small"), "--dry-run")
    assert "second-web would lack 1 of 1 task" in apply(project("second", large, expires="1h"), "--dry-run")
    production = project("production", large)
    assert "1 task of branch-web would be stopped to make room for production-web" in apply(production, "--dry-run")
    assert "warning" not in apply(production, "--dry-run", caller=denied("blind", Action="berth:WhatIf"))
    assert service("branch-web")["runningCount"] == 2
    apply(production, "--wait --timeout 2m")
    assert service("branch-web")["runningCount"] == 1
    berth("service delete production-web --force")
    until("the preview returns", lambda: service("branch-web")["runningCount"] == 2)


flags_and_tags()
express()
policy_about_the_tag()
files()
dry_runs()
