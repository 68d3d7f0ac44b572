"""Settings that only tune cost or timing are validated, stored and read back, and requests that AWS accepts are accepted."""

import json
from datetime import UTC, datetime
from typing import Any

import boto3
from berth import client, definition, until
from group import asg, describe, ec2, fails, invalid, template

ecs, scaling, names, stacks = (client(name) for name in ("ecs", "application-autoscaling", "servicediscovery", "cloudformation"))
BAD = "InvalidParameterException"


def monitoring(seconds: int, name: str = "CPUUtilization") -> dict[str, Any]:
    return {"metricConfigurations": [{"metricNames": [name], "resolutionSeconds": seconds}]}


def revision() -> dict[str, Any]:
    arn = ecs.list_service_deployments(service="tide")["serviceDeployments"][0]["targetServiceRevisionArn"]
    return ecs.describe_service_revisions(serviceRevisionArns=[arn])["serviceRevisions"][0]


def forecast(metric: str) -> dict[str, Any]:
    pair = {"TargetValue": 50.0, "PredefinedMetricPairSpecification": {"PredefinedMetricType": metric}}
    return {"Mode": "ForecastAndScale", "SchedulingBufferTime": 60, "MetricSpecifications": [pair]}


# A registry with A records takes a container without a port, and Fargate needs no association with the cluster.
subnet = ec2.create_subnet(VpcId=ec2.create_vpc(CidrBlock="10.7.0.0/16")["Vpc"]["VpcId"], CidrBlock="10.7.0.0/24")["Subnet"]
operation = names.create_private_dns_namespace(Name="sea.internal", Vpc=subnet["VpcId"])["OperationId"]
space = names.get_operation(OperationId=operation)["Operation"]["Targets"]["NAMESPACE"]
registries = {}
for kind in ("A", "SRV"):
    made = names.create_service(Name=kind.lower(), NamespaceId=space, DnsConfig={"DnsRecords": [{"Type": kind, "TTL": 5}]})
    registries[kind] = [{"registryArn": made["Service"]["Arn"], "containerName": "main"}]
ecs.register_task_definition(**definition("tide", networkMode="awsvpc", cpu="256", memory="512"))
SERVICE = {
    "serviceName": "tide",
    "taskDefinition": "tide",
    "desiredCount": 0,
    "capacityProviderStrategy": [{"capacityProvider": "FARGATE_SPOT", "weight": 1}],
    "networkConfiguration": {"awsvpcConfiguration": {"subnets": [subnet["SubnetId"]]}},
    "deploymentConfiguration": {"bakeTimeInMinutes": 5},
}
assert not ecs.create_cluster(clusterName="bare", configuration={"managedStorageConfiguration": {}})["cluster"].get("capacityProviders")
ecs.create_service(**SERVICE, cluster="bare")
fails(BAD, "needs a port", ecs.create_service, **SERVICE, serviceRegistries=registries["SRV"])
fails(BAD, "20 or 60", ecs.create_service, **SERVICE, monitoring=monitoring(30))
fails(BAD, "metricNames", ecs.create_service, **SERVICE, monitoring=monitoring(20, "Other"))
service = ecs.create_service(**SERVICE, serviceRegistries=registries["A"], monitoring=monitoring(20))["service"]
assert service["serviceRegistries"] == registries["A"] and service["deploymentConfiguration"]["bakeTimeInMinutes"] == 5, service
for change, expected in [({"forceNewDeployment": True}, monitoring(20)), ({"monitoring": monitoring(60)}, monitoring(60)), ({"monitoring": {}}, None)]:
    ecs.update_service(service="tide", **change)
    assert revision().get("monitoring") == expected, (change, revision())

template("tide")
GROUP, RESERVED = {"AutoScalingGroupName": "tide"}, {"CapacityReservationPreference": "capacity-reservations-first"}
asg.create_auto_scaling_group(**GROUP, LaunchTemplate={"LaunchTemplateName": "tide"}, MinSize=0, MaxSize=2, CapacityReservationSpecification=RESERVED)
assert describe("tide")["CapacityReservationSpecification"] == RESERVED
invalid("ascending", asg.start_instance_refresh, **GROUP, Preferences={"CheckpointPercentages": [70, 30, 100]})
invalid("last value", asg.start_instance_refresh, **GROUP, Preferences={"CheckpointPercentages": [30]})
asg.start_instance_refresh(**GROUP, Preferences={"CheckpointPercentages": [30, 100], "BakeTime": 60})
assert asg.describe_instance_refreshes(**GROUP)["InstanceRefreshes"][0]["Preferences"]["CheckpointPercentages"] == [30, 100]
invalid("PoolState", asg.put_warm_pool, **GROUP, PoolState="Cold")
asg.put_warm_pool(**GROUP, MinSize=1, MaxGroupPreparedCapacity=2)
asg.put_warm_pool(**GROUP, MaxGroupPreparedCapacity=-1)
assert asg.describe_warm_pool(**GROUP)["WarmPoolConfiguration"] == {"MinSize": 1, "PoolState": "Stopped"}
asg.delete_warm_pool(**GROUP)
invalid("No warm pool found", asg.delete_warm_pool, **GROUP)

TARGET = {"ServiceNamespace": "ecs", "ResourceId": "service/default/tide", "ScalableDimension": "ecs:service:DesiredCount"}
scaling.register_scalable_target(**TARGET, MinCapacity=0, MaxCapacity=2)
AHEAD, TASKS, HOSTS = {"PolicyType": "PredictiveScaling"}, forecast("ECSServiceCPUUtilization"), forecast("ASGCPUUtilization")
fails("ValidationException", "require each other", scaling.put_scaling_policy, **TARGET, **AHEAD, PolicyName="a")
invalid("Mode must be", asg.put_scaling_policy, **GROUP, **AHEAD, PolicyName="a", PredictiveScalingConfiguration=HOSTS | {"Mode": "Guess"})
TYPES = {
    "AWS::ApplicationAutoScaling::ScalingPolicy": TARGET | AHEAD | {"PolicyName": "a", "PredictiveScalingPolicyConfiguration": TASKS},
    "AWS::AutoScaling::ScalingPolicy": GROUP | AHEAD | {"PredictiveScalingConfiguration": HOSTS},
}
resources = {kind.replace(":", ""): {"Type": kind, "Properties": properties} for kind, properties in TYPES.items()}
stacks.create_stack(StackName="tuning", TemplateBody=json.dumps({"Resources": resources}))
until("the stack is created", lambda: stacks.describe_stacks(StackName="tuning")["Stacks"][0]["StackStatus"] == "CREATE_COMPLETE")
events = stacks.describe_stack_events(StackName="tuning")["StackEvents"]
assert {event["ResourceType"] for event in events if "without effect" in event.get("ResourceStatusReason", "")} == set(TYPES), events
assert scaling.describe_scaling_policies(**TARGET)["ScalingPolicies"][0]["PredictiveScalingPolicyConfiguration"] == TASKS
assert asg.describe_policies(**GROUP)["ScalingPolicies"][0]["PredictiveScalingConfiguration"] == HOSTS

# Each of these members applies only to another kind of policy.
STEPS = {"AdjustmentType": "ChangeInCapacity", "StepAdjustments": [{"MetricIntervalLowerBound": 0, "ScalingAdjustment": 1}]}
asg.put_scaling_policy(**GROUP, **STEPS, PolicyName="steps", PolicyType="StepScaling", Cooldown=60, MinAdjustmentMagnitude=2)

# The pinned botocore lacks these members, so they are added to the request's body and read from the response's.
STORAGE = {"volumeType": "gp3", "iops": 4000, "throughputMiBps": 250}
raw, bodies = boto3.client("ecs"), []
raw.meta.events.register("before-call", lambda params, **_: params.update(body=params["body"].replace(b"{}", json.dumps(STORAGE).encode())))
raw.meta.events.register("after-call", lambda http_response, **_: bodies.append(json.loads(http_response.content)))
launch = {"ec2InstanceProfileArn": "profile", "networkConfiguration": {"subnets": [subnet["SubnetId"]]}, "storageConfiguration": {}}
raw.create_capacity_provider(name="fast", cluster="bare", managedInstancesProvider={"infrastructureRoleArn": "role", "instanceLaunchTemplate": launch})
assert bodies[0]["capacityProvider"]["managedInstancesProvider"]["instanceLaunchTemplate"]["storageConfiguration"] == STORAGE, bodies

for call in (ec2.describe_vpc_classic_link, ec2.describe_vpc_classic_link_dns_support):
    fails("UnsupportedOperation", "not available", call)

MIXED = {"LaunchTemplateSpecification": {"LaunchTemplateName": "tide"}}
NEEDS = [{"InstanceRequirements": {"VCpuCount": {"Min": 0}, "MemoryMiB": {"Min": 1}, "InstanceGenerations": ["current"]}}]
asg.create_auto_scaling_group(AutoScalingGroupName="any", MinSize=0, MaxSize=1, MixedInstancesPolicy={"LaunchTemplate": MIXED | {"Overrides": NEEDS}})
assert describe("any")["MixedInstancesPolicy"]["LaunchTemplate"]["Overrides"] == NEEDS
HUGE = {"InstanceRequirements": {"VCpuCount": {"Min": 999}, "MemoryMiB": {"Min": 1}}}
for text, overrides in [("No shape", [HUGE]), ("cannot mix", [*NEEDS, {"InstanceType": "small"}])]:
    invalid(text, asg.update_auto_scaling_group, AutoScalingGroupName="any", MixedInstancesPolicy={"LaunchTemplate": MIXED | {"Overrides": overrides}})

# botocore accepts any name for the elements of a list, but the SDK for Go drops those with another than the model's.
ec2.meta.events.register("after-call", lambda http_response, **_: bodies.append(http_response.text))
ec2.describe_launch_template_versions(LaunchTemplateId=template("guarded", NetworkInterfaces=[{"Groups": ["sg-1"]}]))
assert "<groupSet><groupId>sg-1</groupId></groupSet>" in bodies[-1], bodies[-1]

s3, DATE, TAG = client("s3"), datetime(2100, 1, 1, tzinfo=UTC), {"Key": "z", "Value": "1"}
s3.create_bucket(Bucket="logs")
COLD = {"Status": "Enabled", "Filter": {"Prefix": ""}, "Transitions": [{"Days": 0, "StorageClass": "GLACIER"}]}
RULES = [
    COLD | {"NoncurrentVersionTransitions": [{"NoncurrentDays": 30, "StorageClass": "STANDARD_IA", "NewerNoncurrentVersions": 2}]},
    COLD | {"Filter": {"Tag": TAG}, "Transitions": [{"Date": DATE, "StorageClass": "GLACIER"}], "Expiration": {"Date": DATE}},
    COLD | {"Filter": {"ObjectSizeLessThan": 9}},
    COLD | {"Filter": {"And": {"Prefix": "a/", "Tags": [TAG, TAG | {"Key": "a"}], "ObjectSizeGreaterThan": 1}}},
]
s3.put_bucket_lifecycle_configuration(Bucket="logs", LifecycleConfiguration={"Rules": RULES}, TransitionDefaultMinimumObjectSize="varies_by_storage_class")
for code, text, wrong in [
    ("InvalidArgument", "StorageClass", {"Transitions": [{"Days": 1, "StorageClass": "TAPE"}]}),
    ("InvalidArgument", "midnight", {"Expiration": {"Date": DATE.replace(hour=1)}}),
    ("InvalidArgument", "ObjectSize", {"Filter": {"ObjectSizeLessThan": -1}}),
    ("InvalidArgument", "with tags", {"Filter": {"Tag": TAG}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}),
    ("MalformedXML", "one condition", {"Filter": {"Tag": TAG, "Prefix": "a/"}}),
]:
    fails(code, text, s3.put_bucket_lifecycle_configuration, Bucket="logs", LifecycleConfiguration={"Rules": [COLD | wrong]})
stored = s3.get_bucket_lifecycle_configuration(Bucket="logs")
assert (stored["Rules"], stored["TransitionDefaultMinimumObjectSize"]) == (RULES, "varies_by_storage_class"), stored

rule = {"Status": "Enabled", "TagFilters": [TAG], "ObjectSizeGreaterThan": "1", "ExpirationDate": "2100-01-01T00:00:00Z"}
resources = {
    "Bucket": {"Type": "AWS::S3::Bucket", "Properties": {"BucketName": "tagged", "LifecycleConfiguration": {"Rules": [rule]}}},
    "Certificate": {"Type": "AWS::CertificateManager::Certificate", "Properties": {"DomainName": "a.test", "ValidationMethod": "EMAIL"}},
}
stacks.create_stack(StackName="mail", TemplateBody=json.dumps({"Resources": resources}))
until("the stack is created", lambda: stacks.describe_stacks(StackName="mail")["Stacks"][0]["StackStatus"] == "CREATE_COMPLETE")
assert "No approval email" in str(stacks.describe_stack_events(StackName="mail"))
[rule] = s3.get_bucket_lifecycle_configuration(Bucket="tagged")["Rules"]
assert rule == {"Status": "Enabled", "Filter": {"And": {"Tags": [TAG], "ObjectSizeGreaterThan": 1}}, "Expiration": {"Date": DATE}}, rule
