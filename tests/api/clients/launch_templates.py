"""Launch templates, images and instance types, and a group that is launched from one and scaled by policies and schedules."""

import base64
import gzip
import json
from datetime import datetime, timedelta, timezone

from access import allow, iam, user
from berth import client, until
from group import asg, describe, ec2, fails, invalid, template

ssm, cloudwatch = client("ssm"), client("cloudwatch")
PUBLIC = "/aws/service/ecs/optimized-ami/amazon-linux-2023/recommended"
SCRIPT = "#!/bin/bash\nPASSWORD=hunter2\ncat <<EOF >> /etc/ecs/ecs.config\nECS_CLUSTER=shop\nECS_INSTANCE_ATTRIBUTES={\"disk\": \"ssd\"}\nEOF\n"
USER_DATA = base64.b64encode(gzip.compress(SCRIPT.encode())).decode()
WEB, GROUP = {"LaunchTemplateName": "web"}, {"AutoScalingGroupName": "web"}
UNSUPPORTED = {"ElasticGpuSpecifications", "ElasticInferenceAccelerators", "Operator", "SecondaryInterfaces", "MultiAvailabilityZoneConfiguration"}


def filled(shape):
    """A value for every field that botocore knows."""
    if shape.type_name == "structure":
        return {name: filled(member) for name, member in shape.members.items() if name not in UNSUPPORTED}
    if shape.type_name == "list":
        return [filled(shape.member)]
    return {"string": "<a&b>", "boolean": False, "integer": 1, "double": 0.5, "timestamp": datetime(2040, 1, 1, tzinfo=timezone.utc)}[shape.type_name]


def versions(**request):
    pages = ec2.get_paginator("describe_launch_template_versions").paginate(**request, PaginationConfig={"PageSize": 1})
    return [version for page in pages for version in page["LaunchTemplateVersions"]]


def images(owner, **filters):
    return ec2.describe_images(Owners=[owner], Filters=[{"Name": name, "Values": [value]} for name, value in filters.items()])["Images"]


def tags(resource):
    return {tag["Key"]: tag["Value"] for tag in resource["Tags"]}


def sizes():
    return [describe("web")[field] for field in ("MinSize", "DesiredCapacity", "MaxSize")]


# Every field reads back as it was given. A new version replaces the top-level fields that it has.
template("first")
everything = filled(ec2.meta.service_model.shape_for("RequestLaunchTemplateData")) | {"UserData": USER_DATA}
del everything["InstanceType"]
request = {"LaunchTemplateName": "all", "ClientToken": "once", "LaunchTemplateData": everything}
made = ec2.create_launch_template(**request)["LaunchTemplate"]
assert ec2.create_launch_template(**request)["LaunchTemplate"] == made
ALL = {"LaunchTemplateId": made["LaunchTemplateId"]}
change = {"SecurityGroupIds": ["sg-1", "sg-2"], "BlockDeviceMappings": [{"DeviceName": "/dev/sdb", "NoDevice": ""}]}
ec2.create_launch_template_version(**ALL, SourceVersion="$Latest", LaunchTemplateData=change)
assert [version["LaunchTemplateData"] for version in versions(**ALL)] == [everything | change, everything], versions(**ALL)
assert ec2.modify_launch_template(**ALL, DefaultVersion="2")["LaunchTemplate"]["DefaultVersionNumber"] == 2
assert sorted(version["VersionNumber"] for version in versions(Versions=["$Default", "$Latest"])) == [1, 2]
result = ec2.delete_launch_template_versions(**ALL, Versions=["1", "2", "3"])
assert [len(result[f"{how}DeletedLaunchTemplateVersions"]) for how in ("Successfully", "Unsuccessfully")] == [1, 2], result
ec2.create_tags(Resources=[made["LaunchTemplateId"]], Tags=[{"Key": "team", "Value": "a, b (c)"}, {"Key": "old", "Value": ""}])
ec2.delete_tags(Resources=[made["LaunchTemplateId"]], Tags=[{"Key": "old"}])
(found,) = ec2.describe_launch_templates(Filters=[{"Name": "tag:team", "Values": ["a*"]}])["LaunchTemplates"]
assert tags(found) == {"team": "a, b (c)"}, found

# Terraform and the CDK recognise these codes.
fails("IdempotentParameterMismatch", "", ec2.create_launch_template, **request | {"VersionDescription": "other"})
fails("InvalidLaunchTemplateName.AlreadyExistsException", "", ec2.create_launch_template, **request | {"ClientToken": "twice"})
fails("InvalidLaunchTemplateId.VersionNotFound", "", ec2.describe_launch_template_versions, **ALL, Versions=["1"])
fails("InvalidUserData.Malformed", "BASE64", ec2.create_launch_template_version, **ALL, LaunchTemplateData={"UserData": SCRIPT})
ec2.delete_launch_template(**ALL)
fails("InvalidLaunchTemplateId.NotFound", "", ec2.describe_launch_templates, LaunchTemplateIds=[made["LaunchTemplateId"]])
fails("InvalidLaunchTemplateName.NotFoundException", "", ec2.describe_launch_templates, LaunchTemplateNames=["all"])

# The usual lookups of the ECS-optimised image agree, and an empty fleet has subnets.
image_id = ssm.get_parameter(Name=f"{PUBLIC}/image_id")["Parameter"]["Value"]
assert json.loads(ssm.get_parameters(Names=[PUBLIC])["Parameters"][0]["Value"])["image_id"] == image_id
assert image_id in [parameter["Value"] for parameter in ssm.get_parameters_by_path(Path=PUBLIC)["Parameters"]]
assert [image["ImageId"] for image in images("amazon", name="al2023-ami-ecs-hvm-*", architecture="x86_64")] == [image_id]
assert len(images("591542846629", name="amzn2-ami-ecs-hvm-*-x86_64-ebs")) == 1
(two,) = images("self", name="two")
(kind,) = ec2.describe_instance_types(InstanceTypes=["t3.medium"])["InstanceTypes"]
assert (kind["MemoryInfo"]["SizeInMiB"], kind["BurstablePerformanceSupported"]) == (4096, True), kind
(kind,) = ec2.describe_instance_types(Filters=[{"Name": "vcpu-info.default-vcpus", "Values": ["4"]}])["InstanceTypes"]
assert kind["InstanceType"] == "large", kind
subnets = ec2.describe_subnets()["Subnets"]
assert [subnet["AvailabilityZone"] for subnet in subnets] == ["us-east-1a", "us-east-1b", "us-east-1c"], subnets

# A group launches what its template says, and the template cannot be deleted or broken under it.
ecs = client()
ecs.create_cluster(clusterName="shop")
ssm.put_parameter(Name="/golden", Type="String", Value=two["ImageId"])
data = {"InstanceType": "t3.medium", "ImageId": "resolve:ssm:/golden", "UserData": USER_DATA}
template("web", **data, TagSpecifications=[{"ResourceType": "instance", "Tags": [{"Key": "Name", "Value": "host"}]}])
assert [versions(**WEB, ResolveAlias=flag)[0]["LaunchTemplateData"]["ImageId"] for flag in (False, True)] == [data["ImageId"], two["ImageId"]]
asg.create_auto_scaling_group(**GROUP, LaunchTemplate=WEB | {"Version": "$Latest"}, MinSize=0, MaxSize=2, VPCZoneIdentifier=subnets[1]["SubnetId"])
fails("DependencyViolation", "group web", ec2.delete_launch_template, **WEB)
fails("InvalidParameterValue", "could no longer launch", ec2.create_launch_template_version, **WEB, LaunchTemplateData={"InstanceType": "huge"})

simple = {"PolicyName": "one", "AdjustmentType": "ExactCapacity", "ScalingAdjustment": 1, "Cooldown": 0}
arn = asg.put_scaling_policy(**GROUP, **simple)["PolicyARN"]
alarm = {"Namespace": "Shop", "MetricName": "none", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1}
cloudwatch.put_metric_alarm(AlarmName="silent", **alarm, ComparisonOperator="LessThanThreshold", TreatMissingData="breaching", AlarmActions=[arn])
until("the host joins", lambda: ecs.list_container_instances(cluster="shop", filter="attribute:disk == ssd")["containerInstanceArns"])
until("its machine is in service", lambda: [it["LifecycleState"] for it in asg.describe_auto_scaling_instances()["AutoScalingInstances"]] == ["InService"])
(reservation,) = ec2.describe_instances(Filters=[{"Name": "tag:aws:autoscaling:groupName", "Values": ["web"]}])["Reservations"]
(instance,) = reservation["Instances"]
assert (instance["InstanceType"], instance["ImageId"], instance["SubnetId"]) == ("t3.medium", two["ImageId"], subnets[1]["SubnetId"]), instance
assert tags(instance)["Name"] == "host" and ec2.describe_subnets()["Subnets"] == subnets, instance
assert "Alarm silent" in asg.describe_scaling_activities(**GROUP)["Activities"][-1]["Cause"]

# Policies read back as Terraform expects.
steps = [{"MetricIntervalLowerBound": 0.0, "ScalingAdjustment": 2}]
step = {"PolicyName": "step", "PolicyType": "StepScaling", "AdjustmentType": "ExactCapacity", "StepAdjustments": steps}
cpu = {"PredefinedMetricSpecification": {"PredefinedMetricType": "ASGAverageCPUUtilization"}, "TargetValue": 50.0, "DisableScaleIn": True}
tracking = {"PolicyName": "track", "PolicyType": "TargetTrackingScaling", "TargetTrackingConfiguration": cpu, "Enabled": False}
for policy in (simple, step, tracking):
    put = asg.put_scaling_policy(**GROUP, **policy)["PolicyARN"]
    (read,) = asg.describe_policies(**GROUP, PolicyNames=[policy["PolicyName"]])["ScalingPolicies"]
    assert read | policy == read and read["PolicyARN"] == put, read
assert [alarm["AlarmName"] for alarm in asg.describe_policies(PolicyNames=[arn])["ScalingPolicies"][0]["Alarms"]] == ["silent"]
asg.delete_policy(PolicyName=arn)
invalid("not found", asg.delete_policy, **GROUP, PolicyName="one")
asg.execute_policy(**GROUP, PolicyName="step", MetricValue=60, BreachThreshold=50)
assert sizes() == [0, 2, 2]

# Scheduled actions.
night = {"ScheduledActionName": "night", "Recurrence": "0 20 * * MON-FRI", "TimeZone": "Europe/Berlin", "MaxSize": 9}
night["StartTime"] = datetime(2090, 1, 1, tzinfo=timezone.utc)
batch = [night, night | {"ScheduledActionName": "bad", "Recurrence": "daily"}]
(failed,) = asg.batch_put_scheduled_update_group_action(**GROUP, ScheduledUpdateGroupActions=batch)["FailedScheduledUpdateGroupActions"]
assert (failed["ScheduledActionName"], failed["ErrorCode"]) == ("bad", "ValidationError"), failed
soon = datetime.now(timezone.utc) + timedelta(seconds=1)
asg.put_scheduled_update_group_action(**GROUP, ScheduledActionName="soon", StartTime=soon, MinSize=1, MaxSize=3)
until("the action has run", lambda: sizes() == [1, 2, 3])
(read,) = asg.describe_scheduled_actions(**GROUP)["ScheduledUpdateGroupActions"]
assert read | night == read, read
assert len(asg.batch_delete_scheduled_action(**GROUP, ScheduledActionNames=["night", "soon"])["FailedScheduledActions"]) == 1

# User data is hidden from viewers and from the audit trail. A parameter in ImageId needs its own permission.
viewer = user("viewer")("ec2")
iam.attach_user_policy(UserName="viewer", PolicyArn="arn:aws:iam::aws:policy/berth/BerthViewer")
assert len(viewer.describe_launch_templates()["LaunchTemplates"]) == 2
fails("UnauthorizedOperation", "ec2:DescribeLaunchTemplateVersions", viewer.describe_launch_template_versions, **WEB)
author = user("author", allow("ec2:CreateLaunchTemplate*"), allow("ssm:GetParameter", "arn:aws:ssm:*::parameter/aws/service/*"))
fails("UnauthorizedOperation", "ssm:GetParameters", author("ec2").create_launch_template_version, **WEB, LaunchTemplateData=data)
author("ssm").get_parameter(Name=PUBLIC)
author("ec2").create_launch_template(LaunchTemplateName="last", LaunchTemplateData=data | {"ImageId": f"resolve:ssm:{PUBLIC}/image_id"})
lookup = client("cloudtrail").get_paginator("lookup_events")


def trail():
    text = "\n".join(event["CloudTrailEvent"] for page in lookup.paginate() for event in page["Events"])
    return text if '"last"' in text else None


text = until("the last template is in the audit trail", trail)
assert "t3.medium" in text and USER_DATA[:24] not in text and "hunter2" not in text
