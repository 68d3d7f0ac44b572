"""Cluster quotas, as an administrator sets them with the CLI and a team meets them."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

from berth import client, definition, until

ecs = client()


def berth(words: str, key: dict | None = None, succeeds: bool = True) -> str:
    caller = {"BERTH_ACCESS_KEY_ID": key["accessKeyId"], "BERTH_SECRET_ACCESS_KEY": key["secretAccessKey"]} if key else {}
    done = subprocess.run([os.environ["BERTH"], *words.split()], env=os.environ | caller, capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == succeeds, done
    return done.stdout if succeeds else done.stderr


def quota(words: str = "", key: dict | None = None) -> dict:
    return json.loads(berth(f"cluster quota {words} -o json", key))["quota"]


def new_key(words: str) -> dict:
    made = json.loads(berth(f"key create {words} -o json"))
    return made | made.get("accessKey", {})


def service() -> dict:
    return ecs.describe_services(services=["web"])["services"][0]


ecs.register_task_definition(**definition("web"))
assert quota("--tasks 3 --memory 4096")["limits"] == {"tasks": 3, "memoryMib": 4096}
assert "whole number" in berth("cluster quota --cpu 1.5", succeeds=False)
for role in ("--role admin --cluster default", "--role deployer"):
    team = new_key(role)
    assert "administrator" in berth("cluster quota --tasks none", team, succeeds=False)
    assert quota(key=team)["limits"]["tasks"] == 3

with ThreadPoolExecutor(8) as pool:
    replies = list(pool.map(lambda _: ecs.run_task(taskDefinition="web", count=2), range(8)))
tasks = [task for reply in replies for task in reply["tasks"]]
assert len(tasks) == 3 and {it["reason"] for reply in replies for it in reply["failures"]} == {"QUOTA:TASKS"}, replies
assert quota()["used"] == {"cpuUnits": 3 * 256, "memoryMib": 3 * 64, "tasks": 3}

assert "512 over" in berth("cluster quota --tasks none --cpu 256")
reply = ecs.start_task(taskDefinition="web", containerInstances=[tasks[0]["containerInstanceArn"]])
assert [it["reason"] for it in reply["failures"]] == ["QUOTA:CPU"], reply
assert "berth cluster quota" in berth("run web --detach", succeeds=False)
queued = json.loads(berth("run web --detach --queue -o json"))["tasks"][0]["taskArn"]
ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=1)
until("an event names the quota", lambda: any("quota of 256 CPU units" in it["message"] for it in service()["events"]))
for subject in ("service explain web", f"task explain {queued}"):
    assert "(768 in use, 256 more needed)" in json.loads(berth(f"{subject} -o json"))["summary"]
assert quota()["used"]["tasks"] == 3

quota("--cpu 1024")
ecs.stop_task(task=tasks[0]["taskArn"])
until("the service starts", lambda: service()["runningCount"] == 1)
until("the queued task starts", lambda: ecs.describe_tasks(tasks=[queued])["tasks"][0]["lastStatus"] == "RUNNING")

# Recreating a cluster does not remove its quota.
ecs.create_cluster(clusterName="shop")
quota("shop --tasks 0")
ecs.delete_cluster(cluster="shop")
assert quota("shop")["limits"] == {"tasks": 0}
ecs.create_cluster(clusterName="shop")
assert quota("shop")["limits"] == {"tasks": 0}
