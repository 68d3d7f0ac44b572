"""Auto Scaling groups without instances: validation, what Terraform reads back, tags, lists, permissions and the audit trail."""

from concurrent.futures import ThreadPoolExecutor

from access import allow, denied, iam, role, user
from berth import client, until
from group import asg, describe, fails, invalid, template

TEMPLATE = template("hosts")
LAUNCH = {"LaunchTemplateName": "hosts"}
ECHOED = {"LaunchTemplateId": TEMPLATE, "LaunchTemplateName": "hosts", "Version": "$Default"}
WEB = {"AutoScalingGroupName": "web"}
BASE = WEB | {"LaunchTemplate": LAUNCH, "MinSize": 0, "MaxSize": 2, "AvailabilityZones": ["a"]}


def subnet(zone):
    return "subnet-be27be" + zone.encode().hex()


def tag(key, value="", group="web", **more):
    return {"ResourceId": group, "ResourceType": "auto-scaling-group", "Key": key, "Value": value, "PropagateAtLaunch": False} | more


def mixed(*overrides, **more):
    return {"LaunchTemplate": {"LaunchTemplateSpecification": LAUNCH, "Overrides": list(overrides)}} | more


def has(expected):
    group = describe("web")
    assert {key: group.get(key) for key in expected} == expected, group


def names(**request):
    pages = asg.get_paginator("describe_auto_scaling_groups").paginate(**request, PaginationConfig={"PageSize": 1})
    return [group["AutoScalingGroupName"] for page in pages for group in page["AutoScalingGroups"]]


# Requests that are rejected leave nothing behind.
for text, change in [
    ("without spaces and colons", {"AutoScalingGroupName": "a:b"}),
    ("Max bound, 2, must be greater", {"MinSize": 3}),
    ("MinSize must be from 0", {"MinSize": -1}),
    ("MaxSize must be from 0", {"MaxSize": 10**9}),
    ("Desired capacity:3 must be between", {"DesiredCapacity": 3}),
    ("either LaunchTemplate or MixedInstancesPolicy", {"LaunchTemplate": None}),
    ("not both", {"MixedInstancesPolicy": mixed()}),
    ("template other does not exist", {"LaunchTemplate": {"LaunchTemplateName": "other"}}),
    ("has no version 7", {"LaunchTemplate": LAUNCH | {"Version": "7"}}),
    ("medium", {"LaunchTemplate": None, "MixedInstancesPolicy": mixed({"InstanceType": "enormous"})}),
    ("WeightedCapacity", {"LaunchTemplate": None, "MixedInstancesPolicy": mixed({"InstanceType": "small", "WeightedCapacity": "0"})}),
    ("InstanceRequirements", {"LaunchTemplate": None, "MixedInstancesPolicy": mixed({"InstanceRequirements": {"VCpuCount": {"Min": 999}, "MemoryMiB": {"Min": 1}}})}),
    ("do not match", {"VPCZoneIdentifier": subnet("b")}),
    ("zone 'a'b' is not valid", {"AvailabilityZones": ["a'b"]}),
    ("MaxInstanceLifetime must be from 86400", {"MaxInstanceLifetime": 60}),
    ("TerminationPolicies must be one of", {"TerminationPolicies": ["Random"]}),
    ("HealthCheckType must be one of", {"HealthCheckType": "PING"}),
    ("DesiredCapacityType", {"DesiredCapacityType": "vcpu"}),
    ("MaxHealthyPercentage must be from 100 to 110", {"InstanceMaintenancePolicy": {"MinHealthyPercentage": 10, "MaxHealthyPercentage": 200}}),
    ("The drivers are: test", {"Tags": [tag("berth:driver", "other")]}),
    ("berth:idle is not a setting", {"Tags": [tag("berth:idle", "5")]}),
    ("reserved", {"Tags": [tag("aws:name")]}),
    ("target group ARN is not valid", {"TargetGroupARNs": ["a b"]}),
]:
    invalid(text, asg.create_auto_scaling_group, **{key: value for key, value in (BASE | change).items() if value is not None})
assert names() == []
invalid("not found", asg.update_auto_scaling_group, **WEB, MaxSize=1)
invalid("not found", asg.describe_scaling_activities, **WEB)

# AWS's defaults, and every setting as it was given.
asg.create_auto_scaling_group(**BASE)
fails("AlreadyExists", "web", asg.create_auto_scaling_group, **BASE)
has(
    {"LaunchTemplate": ECHOED, "DesiredCapacity": 0, "DefaultCooldown": 300, "HealthCheckType": "EC2", "HealthCheckGracePeriod": 0}
    | {"TerminationPolicies": ["Default"], "VPCZoneIdentifier": "", "Instances": [], "TargetGroupARNs": [], "MaxInstanceLifetime": None}
)
settings = {
    "VPCZoneIdentifier": f"{subnet('c')},{subnet('b')}",
    "DefaultCooldown": 10,
    "DefaultInstanceWarmup": 0,
    "HealthCheckType": "ELB",
    "HealthCheckGracePeriod": 30,
    "TerminationPolicies": ["OldestLaunchTemplate", "Default"],
    "NewInstancesProtectedFromScaleIn": True,
    "MaxInstanceLifetime": 86400,
    "CapacityRebalance": True,
    "DesiredCapacityType": "units",
    "InstanceMaintenancePolicy": {"MinHealthyPercentage": 100, "MaxHealthyPercentage": 150},
    "DeletionProtection": "prevent-all-deletion",
}
asg.update_auto_scaling_group(**WEB, **settings, MixedInstancesPolicy=mixed({"InstanceType": "t3.medium"}, {"InstanceType": "large"}))
asg.update_auto_scaling_group(**WEB, MixedInstancesPolicy={"InstancesDistribution": {"OnDemandBaseCapacity": 1}})
has(settings | {"AvailabilityZones": ["b", "c"], "LaunchTemplate": None})
policy = describe("web")["MixedInstancesPolicy"]
assert policy["LaunchTemplate"] == {"LaunchTemplateSpecification": ECHOED, "Overrides": [{"InstanceType": "t3.medium"}, {"InstanceType": "large"}]}
assert policy["InstancesDistribution"]["OnDemandBaseCapacity"] == 1 and policy["InstancesDistribution"]["SpotInstancePools"] == 2, policy
invalid("DeletionProtection", asg.delete_auto_scaling_group, **WEB)
cleared = {"DefaultInstanceWarmup": -1, "InstanceMaintenancePolicy": {"MinHealthyPercentage": -1, "MaxHealthyPercentage": -1}, "MaxInstanceLifetime": 0}
asg.update_auto_scaling_group(**WEB, **cleared, LaunchTemplate=LAUNCH | {"Version": "$Latest"}, DeletionProtection="none")
has(dict.fromkeys([*cleared, "MixedInstancesPolicy"]) | {"LaunchTemplate": ECHOED | {"Version": "$Latest"}, "AvailabilityZones": ["b", "c"]})

# Processes, metrics and sizes. Nothing is launched while Launch is suspended.
asg.suspend_processes(**WEB)
asg.resume_processes(**WEB, ScalingProcesses=["Terminate"])
assert len(describe("web")["SuspendedProcesses"]) == 8
invalid("must be one of Launch", asg.suspend_processes, **WEB, ScalingProcesses=["Everything"])
asg.enable_metrics_collection(**WEB, Granularity="1Minute", Metrics=["GroupMinSize", "GroupMaxSize"])
asg.disable_metrics_collection(**WEB, Metrics=["GroupMinSize"])
asg.update_auto_scaling_group(**WEB, MinSize=1)
has({"EnabledMetrics": [{"Metric": "GroupMaxSize", "Granularity": "1Minute"}], "DesiredCapacity": 1})
invalid("must be between", asg.set_desired_capacity, **WEB, DesiredCapacity=0)
asg.set_desired_capacity(**WEB, DesiredCapacity=2, HonorCooldown=True)
has({"DesiredCapacity": 2, "Instances": []})
for call, field in [
    (asg.describe_lifecycle_hooks, "LifecycleHooks"),
    (asg.describe_warm_pool, "Instances"),
    (asg.describe_traffic_sources, "TrafficSources"),
    (asg.describe_load_balancers, "LoadBalancers"),
    (asg.describe_load_balancer_target_groups, "LoadBalancerTargetGroups"),
]:
    assert call(**WEB)[field] == []
    invalid("not found", call, AutoScalingGroupName="other")
assert asg.describe_notification_configurations(AutoScalingGroupNames=["web"])["NotificationConfigurations"] == []
fails("InvalidAction", "PutLifecycleHook", asg.put_lifecycle_hook, **WEB, LifecycleHookName="drain")

# Tags, filters and pages. Terraform writes tags in parallel.
ODD = "a&<b>"
asg.create_auto_scaling_group(**BASE | {"AutoScalingGroupName": ODD, "Tags": [tag("team", "<x>, y", ODD, PropagateAtLaunch=True)]})
with ThreadPoolExecutor(8) as pool:
    list(pool.map(lambda number: asg.create_or_update_tags(Tags=[tag(f"key{number}")]), range(8)))
assert len(describe("web")["Tags"]) == 8
fails("LimitExceeded", "at most 50 tags", asg.create_or_update_tags, Tags=[tag(f"key{number}") for number in range(51)])
invalid("must be a number", asg.create_or_update_tags, Tags=[tag("new", group=ODD), tag("berth:idle-seconds", "soon")])
asg.delete_tags(Tags=[tag(f"key{number}") for number in range(8)])
asg.create_or_update_tags(Tags=[tag("team", "a"), tag("berth:driver", "test")])
assert describe(ODD)["Tags"] == [tag("team", "<x>, y", ODD, PropagateAtLaunch=True)]
assert names() == names(Filters=[{"Name": "tag-key", "Values": ["team"]}]) == [ODD, "web"]
assert names(Filters=[{"Name": "tag:team", "Values": ["a", "b"]}]) == names(AutoScalingGroupNames=["web", "other"]) == ["web"]
pages = asg.get_paginator("describe_tags").paginate(Filters=[{"Name": "propagate-at-launch", "Values": ["false"]}], PaginationConfig={"PageSize": 1})
assert [item["Key"] for page in pages for item in page["Tags"]] == ["berth:driver", "team"]
invalid("name of a filter", asg.describe_auto_scaling_groups, Filters=[{"Name": "colour", "Values": ["red"]}])
fails("InvalidNextToken", "", asg.describe_auto_scaling_groups, NextToken="nonsense")
assert asg.describe_account_limits()["NumberOfAutoScalingGroups"] == 2

# Permissions: by name, by tag, and for the template and its instance profile.
host_role = role("host", {"Service": "ec2.amazonaws.com"})
iam.create_instance_profile(InstanceProfileName="host")
iam.add_role_to_instance_profile(InstanceProfileName="host", RoleName="host")
template("with-role", IamInstanceProfile={"Name": "host"})
own = allow("autoscaling:*", "arn:aws:autoscaling:*:*:autoScalingGroup:*:autoScalingGroupName/own-*")
run = allow("ec2:RunInstances")
request = BASE | {"AutoScalingGroupName": "own-1", "LaunchTemplate": {"LaunchTemplateName": "with-role"}}
denied("ec2:RunInstances", user("bare", own)("autoscaling").create_auto_scaling_group, **request)
runner = user("runner", own, run)("autoscaling")
denied("iam:PassRole", runner.create_auto_scaling_group, **request)
runner.create_auto_scaling_group(**request | {"LaunchTemplate": LAUNCH})
change = {"MixedInstancesPolicy": {"LaunchTemplate": {"LaunchTemplateSpecification": request["LaunchTemplate"]}}}
denied("iam:PassRole", runner.update_auto_scaling_group, AutoScalingGroupName="own-1", **change)
denied("iam:PassRole", runner.start_instance_refresh, AutoScalingGroupName="own-1", DesiredConfiguration=change)
denied("autoscaling:CreateOrUpdateTags", runner.create_or_update_tags, Tags=[tag("a", group="own-1"), tag("a")])
passing = allow("iam:PassRole", host_role, StringEquals={"iam:PassedToService": "ec2.amazonaws.com"})
user("owner", own, run, passing)("autoscaling").update_auto_scaling_group(AutoScalingGroupName="own-1", **change)
team = user("team", allow("autoscaling:*", StringEquals={"autoscaling:ResourceTag/team": "a"}))("autoscaling")
denied("autoscaling:DeleteAutoScalingGroup", team.delete_auto_scaling_group, AutoScalingGroupName=ODD)
deployer = user("deployer")("autoscaling")
iam.attach_user_policy(UserName="deployer", PolicyArn="arn:aws:iam::aws:policy/berth/BerthDeployer")
assert len(deployer.describe_auto_scaling_groups()["AutoScalingGroups"]) == 3
denied("autoscaling:SetDesiredCapacity", deployer.set_desired_capacity, **WEB, DesiredCapacity=1)

arn = describe("web")["AutoScalingGroupARN"]
team.delete_auto_scaling_group(**WEB)
assert describe("web") is None
trail, lookup = client("cloudtrail"), [{"AttributeKey": "ResourceName", "AttributeValue": arn}]


def deletions():
    return [event for event in trail.lookup_events(LookupAttributes=lookup)["Events"] if event["Username"] == "team"]


(event,) = until("the deletion is in the audit trail", deletions)
assert (event["EventSource"], event["EventName"]) == ("autoscaling.amazonaws.com", "DeleteAutoScalingGroup"), event
assert event["Resources"][0]["ResourceType"] == "AWS::AutoScaling::AutoScalingGroup", event
