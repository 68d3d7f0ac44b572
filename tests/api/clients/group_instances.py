"""The instances of an Auto Scaling group, and deleting a group that is in use."""

import json
import os
import subprocess
import sys

from berth import client, definition, until
from group import asg, describe, ec2, fails, invalid, template

WEB = {"AutoScalingGroupName": "web"}
ecs = client("ecs")


def aws(line):
    program = [sys.executable, os.path.join(os.path.dirname(sys.executable), "aws"), "autoscaling"]
    done = subprocess.run([*program, *line.split()], capture_output=True, text=True, check=False)
    assert done.returncode == 0, (line, done.stderr)
    return json.loads(done.stdout or "null")


def settled(count, without=()):
    """The instances, once exactly this many exist, all of them in service."""

    def instances():
        found = describe("web")["Instances"]
        states = {instance["LifecycleState"] for instance in found}
        ids = [instance["InstanceId"] for instance in found]
        return len(ids) == count and states == {"InService"} and not set(ids) & set(without) and ids

    return until(f"{count} instances are in service", instances)


def refresh(**request):
    started = asg.start_instance_refresh(**WEB, **request)["InstanceRefreshId"]

    def ended():
        (found,) = asg.describe_instance_refreshes(**WEB, InstanceRefreshIds=[started])["InstanceRefreshes"]
        return "EndTime" in found and found

    return until("the refresh ends", ended)


template("hosts")
aws("create-auto-scaling-group --auto-scaling-group-name web --launch-template LaunchTemplateName=hosts,Version=1 --min-size 1 --max-size 3"
    " --desired-capacity 2 --availability-zones a b --health-check-grace-period 3600 --default-instance-warmup 0")
first, second = settled(2)
listed = aws("describe-auto-scaling-instances --page-size 1")["AutoScalingInstances"]
assert sorted(item["AvailabilityZone"] for item in listed) == ["a", "b"], listed
assert {(item["HealthStatus"], item["InstanceType"], item["LaunchTemplate"]["Version"]) for item in listed} == {("HEALTHY", "small", "1")}
fails("ScalingActivityInProgress", "cooldown", asg.set_desired_capacity, **WEB, DesiredCapacity=3, HonorCooldown=True)
fails("ResourceInUse", first, asg.delete_auto_scaling_group, **WEB)

# A protected instance survives a scale-in.
invalid("not part of Auto Scaling group", asg.set_instance_protection, **WEB, InstanceIds=["i-0"], ProtectedFromScaleIn=True)
asg.set_instance_protection(**WEB, InstanceIds=[first], ProtectedFromScaleIn=True)
asg.set_desired_capacity(**WEB, DesiredCapacity=1)
assert settled(1) == [first]

# A refresh skips what it is told to skip, and one at a time runs.
ec2.create_launch_template_version(LaunchTemplateName="hosts", LaunchTemplateData={"InstanceType": "medium"})
NEW = {"LaunchTemplate": {"LaunchTemplateName": "hosts", "Version": "2"}}
invalid("AutoRollback is not supported", asg.start_instance_refresh, **WEB, Preferences={"AutoRollback": True})
fails("ActiveInstanceRefreshNotFound", "web", asg.cancel_instance_refresh, **WEB)
waiting = asg.start_instance_refresh(**WEB)["InstanceRefreshId"]
fails("InstanceRefreshInProgress", waiting, asg.start_instance_refresh, **WEB)
assert asg.cancel_instance_refresh(**WEB)["InstanceRefreshId"] == waiting
assert refresh(Preferences={"ScaleInProtectedInstances": "Ignore"})["Status"] == "Successful"
assert refresh(Preferences={"ScaleInProtectedInstances": "Refresh", "SkipMatching": True})["Status"] == "Successful"
assert settled(1) == [first]
done = refresh(DesiredConfiguration=NEW, Preferences={"ScaleInProtectedInstances": "Refresh", "SkipMatching": True})
assert (done["Status"], done["PercentageComplete"], done["InstancesToUpdate"]) == ("Successful", 100, 0), done
(third,) = settled(1, without=[first])
assert describe("web")["Instances"][0]["InstanceType"] == "medium"
assert [item["Status"] for item in asg.describe_instance_refreshes(**WEB)["InstanceRefreshes"]] == ["Successful"] * 3 + ["Cancelled"]

# Unhealthy and terminated instances are replaced.
invalid("grace period", asg.set_instance_health, InstanceId=third, HealthStatus="Unhealthy")
asg.set_instance_health(InstanceId=third, HealthStatus="Unhealthy", ShouldRespectGracePeriod=False)
(fourth,) = settled(1, without=[third])
terminate = asg.terminate_instance_in_auto_scaling_group
invalid("min size", terminate, InstanceId=fourth, ShouldDecrementDesiredCapacity=True)
activity = terminate(InstanceId=fourth, ShouldDecrementDesiredCapacity=False)["Activity"]
assert activity["Description"] == f"Terminating EC2 instance: {fourth}", activity
(last,) = settled(1, without=[fourth])
pages = asg.get_paginator("describe_scaling_activities").paginate(**WEB, PaginationConfig={"PageSize": 2})
activities = [item for page in pages for item in page["Activities"]]
assert [item["StatusCode"] for item in activities] == ["Successful"] * 9, activities
assert activities == sorted(activities, key=lambda item: item["StartTime"], reverse=True)
for name, value in [("Status", "Failed"), ("StartTimeLowerBound", "2200-01-01T00:00:00"), ("StartTimeUpperBound", "2000-01-01T00:00:00+08:00")]:
    assert asg.describe_scaling_activities(**WEB, Filters=[{"Name": name, "Values": [value]}])["Activities"] == []

# Whatever would remove the host of a protected task fails at once, and names the task.
ecs.register_task_definition(**definition("app"))
ecs.create_service(serviceName="app", taskDefinition="app", desiredCount=1)


def running():
    arns = ecs.list_tasks()["taskArns"]
    return arns and [task["taskArn"] for task in ecs.describe_tasks(tasks=arns)["tasks"] if task["lastStatus"] == "RUNNING"]


tasks = until("the task runs", running)
assert not ecs.update_task_protection(cluster="default", tasks=tasks, protectionEnabled=True)["failures"]
task = tasks[0].split("/")[-1]
invalid(task, terminate, InstanceId=last, ShouldDecrementDesiredCapacity=False)
invalid(task, asg.update_auto_scaling_group, **WEB, MinSize=0, MaxSize=0)
invalid(task, asg.start_instance_refresh, **WEB)
invalid(task, asg.delete_auto_scaling_group, **WEB, ForceDelete=True)
ecs.update_task_protection(cluster="default", tasks=tasks, protectionEnabled=False)
ecs.delete_service(service="app", force=True)

# So does deleting the group of a capacity provider, with a code that Terraform does not retry.
ecs.create_capacity_provider(name="owner", autoScalingGroupProvider={"autoScalingGroupArn": describe("web")["AutoScalingGroupARN"]})
invalid("capacity provider owner", asg.delete_auto_scaling_group, **WEB, ForceDelete=True)
ecs.delete_capacity_provider(capacityProvider="owner")
asg.set_instance_protection(**WEB, InstanceIds=[last], ProtectedFromScaleIn=True)
asg.suspend_processes(**WEB)
asg.delete_auto_scaling_group(**WEB, ForceDelete=True)
until("the group is gone", lambda: describe("web") is None)
assert asg.describe_auto_scaling_instances()["AutoScalingInstances"] == []
