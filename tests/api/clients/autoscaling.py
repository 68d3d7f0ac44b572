"""A service that scales by itself, in the calls that Terraform's provider makes for aws_appautoscaling_target, _policy and _scheduled_action: what
is read after each is what was written, so that a second plan is empty."""

from datetime import datetime, timedelta, timezone

from berth import client, refused, until

ecs, scaling = client("ecs"), client("application-autoscaling")
RESOURCE = {"ServiceNamespace": "ecs", "ResourceId": "service/default/grows", "ScalableDimension": "ecs:service:DesiredCount"}

container = {"name": "app", "image": "berth-app:1", "cpu": 10, "memory": 32}
ecs.register_task_definition(family="grows", containerDefinitions=[container])


def desired():
    return ecs.describe_services(services=["grows"])["services"][0]["desiredCount"]


def target():
    found = scaling.describe_scalable_targets(ServiceNamespace="ecs", ResourceIds=[RESOURCE["ResourceId"]])
    return next(iter(found["ScalableTargets"]), None)


# aws_appautoscaling_target
refused("ValidationException", scaling.register_scalable_target, **RESOURCE, MinCapacity=1, MaxCapacity=4)
ecs.create_service(serviceName="grows", taskDefinition="grows", desiredCount=1)
refused("ValidationException", scaling.register_scalable_target, **RESOURCE, MinCapacity=1)
refused("ValidationException", scaling.register_scalable_target, **RESOURCE, MinCapacity=5, MaxCapacity=4)
wrong = {**RESOURCE, "ResourceId": "service/grows"}
refused("ValidationException", scaling.register_scalable_target, **wrong, MinCapacity=1, MaxCapacity=4)
arn = scaling.register_scalable_target(**RESOURCE, MinCapacity=1, MaxCapacity=4, Tags={"team": "a"})["ScalableTargetARN"]
read = target()
assert (read["MinCapacity"], read["MaxCapacity"], read["ScalableTargetARN"]) == (1, 4, arn), read
assert read["RoleARN"].endswith("AWSServiceRoleForApplicationAutoScaling_ECSService"), read
assert read["SuspendedState"] == {
    "DynamicScalingInSuspended": False,
    "DynamicScalingOutSuspended": False,
    "ScheduledScalingSuspended": False,
}, read
assert scaling.list_tags_for_resource(ResourceARN=arn)["Tags"] == {"team": "a"}
scaling.tag_resource(ResourceARN=arn, Tags={"cost": "1"})
scaling.untag_resource(ResourceARN=arn, TagKeys=["team"])
assert scaling.list_tags_for_resource(ResourceARN=arn)["Tags"] == {"cost": "1"}
refused("ResourceNotFoundException", scaling.list_tags_for_resource, ResourceARN=arn[:-1] + "x")
# What is not said stays as it is.
assert scaling.register_scalable_target(**RESOURCE, MaxCapacity=6)["ScalableTargetARN"] == arn
assert (target()["MinCapacity"], target()["MaxCapacity"]) == (1, 6), target()

# aws_appautoscaling_policy
cpu = {
    "TargetValue": 60.0,
    "PredefinedMetricSpecification": {"PredefinedMetricType": "ECSServiceAverageCPUUtilization"},
    "ScaleInCooldown": 60,
}
policy = {**RESOURCE, "PolicyName": "cpu", "PolicyType": "TargetTrackingScaling"}
put = scaling.put_scaling_policy(**policy, TargetTrackingScalingPolicyConfiguration=cpu)
assert [alarm["AlarmName"].split("-")[0] for alarm in put["Alarms"]] == ["TargetTracking"] * 2, put


def policies(**more):
    return scaling.describe_scaling_policies(ServiceNamespace="ecs", ResourceId=RESOURCE["ResourceId"], **more)["ScalingPolicies"]


[read] = policies(PolicyNames=["cpu"])
assert read["TargetTrackingScalingPolicyConfiguration"] == cpu, read
assert (read["PolicyARN"], read["Alarms"], read["PolicyType"]) == (put["PolicyARN"], put["Alarms"], "TargetTrackingScaling"), read
again = scaling.put_scaling_policy(**policy, TargetTrackingScalingPolicyConfiguration={**cpu, "TargetValue": 50.0})
assert again["PolicyARN"] == put["PolicyARN"], again
for wrong in [{**cpu, "TargetValue": 0.0}, {"TargetValue": 1.0}]:
    refused("ValidationException", scaling.put_scaling_policy, **policy, TargetTrackingScalingPolicyConfiguration=wrong)
requests = {"PredefinedMetricType": "ALBRequestCountPerTarget", "ResourceLabel": "app/none/1/targetgroup/none/1"}
wrong = {"TargetValue": 100.0, "PredefinedMetricSpecification": requests}
refused("ValidationException", scaling.put_scaling_policy, **policy, TargetTrackingScalingPolicyConfiguration=wrong)

# A metric of one's own, by itself and computed from others: three minutes of it are enough.
queue = {"MetricName": "Waiting", "Namespace": "Grows", "Statistic": "Average", "Dimensions": [{"Name": "Queue", "Value": "a"}]}
stat = {"Metric": {name: queue[name] for name in ["MetricName", "Namespace", "Dimensions"]}, "Stat": "Average"}
halves = [{"Id": "m", "MetricStat": stat, "ReturnData": False}, {"Id": "half", "Expression": "m / 2", "ReturnData": True}]
refused("ValidationException", scaling.put_scaling_policy, **{**policy, "PolicyName": "queue"},
        TargetTrackingScalingPolicyConfiguration={"TargetValue": 30.0, "CustomizedMetricSpecification": {"Metrics": halves[:1]}})
for customized in [queue, {"Metrics": halves}]:
    configuration = {"TargetValue": 30.0, "CustomizedMetricSpecification": customized}
    scaling.put_scaling_policy(**{**policy, "PolicyName": "queue"}, TargetTrackingScalingPolicyConfiguration=configuration)
    [read] = policies(PolicyNames=["queue"])
    assert read["TargetTrackingScalingPolicyConfiguration"] == configuration, read
now = datetime.now(timezone.utc)
waiting = [{**{name: queue[name] for name in ["MetricName", "Dimensions"]}, "Value": 120.0, "Timestamp": now - timedelta(minutes=ago)} for ago in range(5)]
client("cloudwatch").put_metric_data(Namespace="Grows", MetricData=waiting)
until("the queue is too long for one task", lambda: desired() == 2)
scaling.delete_scaling_policy(**RESOURCE, PolicyName="queue")

# aws_appautoscaling_scheduled_action
night = {**RESOURCE, "ScheduledActionName": "night", "Schedule": "cron(0 20 * * ? *)", "Timezone": "Europe/Berlin"}
end = datetime(2040, 1, 1, tzinfo=timezone.utc)
scaling.put_scheduled_action(**night, EndTime=end, ScalableTargetAction={"MinCapacity": 0, "MaxCapacity": 1})
[read] = scaling.describe_scheduled_actions(ServiceNamespace="ecs", ResourceId=RESOURCE["ResourceId"])["ScheduledActions"]
assert {name: read[name] for name in night} == night, read
assert (read["EndTime"], read["ScalableTargetAction"]) == (end, {"MinCapacity": 0, "MaxCapacity": 1}), read
for wrong in ["cron(0 20 * * ?)", "daily"]:
    refused("ValidationException", scaling.put_scheduled_action, **{**night, "Schedule": wrong})

# What the clock asks for happens, and is told.
start = datetime.now(timezone.utc).replace(microsecond=0)
soon = (start + timedelta(seconds=8)).strftime("at(%Y-%m-%dT%H:%M:%S)")
action = {**RESOURCE, "ScheduledActionName": "now", "Schedule": soon}
scaling.put_scheduled_action(**action, ScalableTargetAction={"MinCapacity": 3})


until("the time has come", lambda: desired() == 3)
[activity, *_] = scaling.describe_scaling_activities(ServiceNamespace="ecs", ResourceId=RESOURCE["ResourceId"])["ScalingActivities"]
assert activity["Description"] == "Setting desired count to 3." and activity["StatusCode"] == "Successful", activity
assert activity["StartTime"] >= start and "scheduled action name now" in activity["Cause"], activity

# As Terraform takes it away.
for name in ["night", "now"]:
    scaling.delete_scheduled_action(**RESOURCE, ScheduledActionName=name)
refused("ObjectNotFoundException", scaling.delete_scheduled_action, **RESOURCE, ScheduledActionName="now")
scaling.delete_scaling_policy(**RESOURCE, PolicyName="cpu")
refused("ObjectNotFoundException", scaling.delete_scaling_policy, **RESOURCE, PolicyName="cpu")
assert policies() == []
scaling.deregister_scalable_target(**RESOURCE)
refused("ObjectNotFoundException", scaling.deregister_scalable_target, **RESOURCE)
assert target() is None
ecs.delete_service(service="grows", force=True)
