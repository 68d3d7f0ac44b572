"""Environment files and FireLens files come from buckets, under the task's execution role."""

import json
import pathlib
import subprocess

from access import TASKS, admin, allow, role
from berth import definition, until

s3, ecs = admin("s3"), admin("ecs")
s3.create_bucket(Bucket="config")
for key, text in {"web/app.env": "FROM_OBJECT=object\n", "web/extra.conf": "[FILTER]\n", "db/extra.conf": "no"}.items():
    s3.put_object(Bucket="config", Key=key, Body=text.encode())
for key in ["app.env", "old.env"]:
    admin("ssm").put_parameter(Name=f"/s3/config/web/{key}", Value="FROM_OBJECT=parameter\nFROM_PARAMETER=" + key, Type="String")
execution = role("execution", TASKS, allow("s3:GetObject", "arn:aws:s3:::config/web/*"))


def run(router_file):
    """The task, once it runs or has stopped."""
    files = [{"type": "s3", "value": f"arn:aws:s3:::config/web/{key}"} for key in ["app.env", "old.env"]]
    task = definition("web", executionRoleArn=execution, container={"environmentFiles": files, "logConfiguration": {"logDriver": "awsfirelens"}})
    options = {"config-file-type": "s3", "config-file-value": f"arn:aws:s3:::config/{router_file}"}
    router = {"name": "router", "firelensConfiguration": {"type": "fluentbit", "options": options}}
    router["environment"] = [{"name": "LISTEN_AT", "value": "/var/run/fluent.sock"}]
    task["containerDefinitions"] += definition("", container=router)["containerDefinitions"]
    ecs.register_task_definition(**task)
    [started] = ecs.run_task(taskDefinition="web")["tasks"]

    def settled():
        [task] = ecs.describe_tasks(tasks=[started["taskArn"]])["tasks"]
        return task["lastStatus"] in ("RUNNING", "STOPPED") and task

    return until("the task runs or stops", settled, 120)


task = run("web/extra.conf")
assert task["lastStatus"] == "RUNNING", task
ids = {container["name"]: container["runtimeId"] for container in task["containers"]}
main, router = json.loads(subprocess.run(["docker", "inspect", ids["main"], ids["router"]], capture_output=True, check=True).stdout)
assert {"FROM_OBJECT=object", "FROM_PARAMETER=old.env"} <= set(main["Config"]["Env"]), main["Config"]["Env"]
mounts = {mount["Destination"]: pathlib.Path(mount["Source"]) for mount in router["Mounts"]}
assert mounts["/fluent-bit/etc/external.conf"].read_text() == "[FILTER]\n"
assert "@INCLUDE /fluent-bit/etc/external.conf" in mounts["/fluent-bit/etc/fluent-bit.conf"].read_text()

task = run("db/extra.conf")
assert "unable to download firelens s3 config file: AccessDeniedException" in task["stoppedReason"], task
