"""Each `rejected` line of the table of `berth check` has a request here, which both the check and the API must reject."""

import json
import os
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import botocore.exceptions
from berth import client, definition
from group import asg, ec2, template

ecs, elb, s3, sns, events, zones, guard = (client(name) for name in ("ecs", "elbv2", "s3", "sns", "events", "route53", "guardduty"))
LAMBDA, SQS = "arn:aws:lambda:us-east-1:000000000000:function:f", "arn:aws:sqs:us-east-1:000000000000:q"
KEY, ROLE = "arn:aws:kms:us-east-1:000000000000:key/k", "arn:aws:iam::000000000000:role/r"
Call = Callable[[], object]


def nested(path: str, value: object) -> Any:
    for step in reversed(path.split(".")):
        value = {step.split(",")[0]: value}
    return value


def request(call: Callable[..., object], **base: object) -> Callable[..., Call]:
    """Returns a function that adds to the base request, and does not send it yet."""
    return lambda **more: partial(call, **base | more)


template("hosts")
LAUNCH, GROUP = {"LaunchTemplateName": "hosts"}, {"AutoScalingGroupName": "hosts"}
asg.create_auto_scaling_group(**GROUP, LaunchTemplate=LAUNCH, MinSize=0, MaxSize=1)
mounts = {"mountPoints": [{"sourceVolume": "v", "containerPath": "/v"}]}
ecs.register_task_definition(**definition("disk", container=mounts, volumes=[{"name": "v", "configuredAtLaunch": True}]))
ecs.register_task_definition(**definition("web", container={"portMappings": [{"name": "web", "containerPort": 80}]}))
names = client("servicediscovery")
SPACE = names.get_operation(OperationId=names.create_http_namespace(Name="names")["OperationId"])["Operation"]["Targets"]["NAMESPACE"]
s3.create_bucket(Bucket="files")
events.put_rule(Name="rule", ScheduleExpression="rate(1 day)")
TOPIC = sns.create_topic(Name="topic")["TopicArn"]
ZONE = zones.create_hosted_zone(Name="example.test", CallerReference="1")["HostedZone"]["Id"]
ACL = ec2.create_network_acl(VpcId=ec2.create_vpc(CidrBlock="10.8.0.0/16")["Vpc"]["VpcId"])["NetworkAcl"]["NetworkAclId"]
BALANCER = elb.create_load_balancer(Name="front")["LoadBalancers"][0]["LoadBalancerArn"]
FIXED = {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200"}, "Order": 2}
COGNITO = [{"Type": "authenticate-cognito", "Order": 1}, FIXED]
LISTENER = elb.create_listener(LoadBalancerArn=BALANCER, Protocol="HTTP", Port=80, DefaultActions=[FIXED])["Listeners"][0]["ListenerArn"]

certificate = request(client("acm").request_certificate, DomainName="example.test")
group = request(asg.update_auto_scaling_group, **GROUP)
service = request(ecs.create_service, serviceName="web", taskDefinition="web", desiredCount=0)
detector = request(guard.create_detector, Enable=True)
entry = request(ec2.create_network_acl_entry, NetworkAclId=ACL, RuleNumber=1, Egress=False, Protocol="-1", RuleAction="allow", CidrBlock="0.0.0.0/0")
schedule = request(client("scheduler").create_schedule, Name="s", ScheduleExpression="rate(1 day)", FlexibleTimeWindow={"Mode": "OFF"})
versioning = partial(s3.put_bucket_versioning, Bucket="files", VersioningConfiguration={"Status": "Enabled"})


def cluster(path: str, value: object) -> Call:
    return partial(ecs.create_cluster, clusterName="c", configuration=nested(path, value))


def exec_log(**more: object) -> Call:
    return cluster("executeCommandConfiguration", {"logging": "OVERRIDE", "logConfiguration": {"cloudWatchLogGroupName": "g"} | more})


def volume(**more: object) -> Call:
    return service(taskDefinition="disk", volumeConfigurations=[{"name": "v", "managedEBSVolume": {"roleArn": ROLE, "sizeInGiB": 1} | more}])


def target(**more: object) -> Call:
    return partial(events.put_targets, Rule="rule", Targets=[{"Id": "t", "Arn": TOPIC} | more])


def record(**more: object) -> Call:
    one = {"Name": "a.example.test", "Type": "A", "TTL": 5, "ResourceRecords": [{"Value": "10.0.0.1"}]} | more
    return partial(zones.change_resource_record_sets, HostedZoneId=ZONE, ChangeBatch={"Changes": [{"Action": "CREATE", "ResourceRecordSet": one}]})


NETWORK = {"TargetValue": 1, "PredefinedMetricSpecification": {"PredefinedMetricType": "ASGAverageNetworkIn"}}
TABLE = {"ServiceNamespace": "dynamodb", "ResourceId": "table/t", "ScalableDimension": "dynamodb:table:ReadCapacityUnits"}
KMS = {"Rules": [nested("ApplyServerSideEncryptionByDefault.SSEAlgorithm", "aws:kms")]}
CONNECT = {"enabled": True, "namespace": "names", "services": [{"portName": "web", "ingressPortOverride": 81}]}
ENTRIES = [("action", "ACLs", entry(RuleAction="deny")), ("cidr_block", "ACLs", entry(CidrBlock="10.0.0.0/8")), ("protocol", "ACLs", entry(Protocol="6"))]
# For each type: a text of the line, a text of the API's error, and the request.
CASES: dict[str, list[tuple[str, str, Call]]] = {
    "aws_acm_certificate": [
        ("EMAIL", "EMAIL", certificate(ValidationMethod="EMAIL")),
        ("transparency", "transparency", certificate(Options={"CertificateTransparencyLoggingPreference": "DISABLED"})),
    ],
    "aws_appautoscaling_target": [("namespace", "ecs", partial(client("application-autoscaling").register_scalable_target, **TABLE))],
    "aws_autoscaling_group": [
        ("distribution", "Distribution", group(AvailabilityZoneDistribution={"CapacityDistributionStrategy": "balanced-only"})),
        ("capacity_type", "CapacityType", group(DesiredCapacityType="vcpu")),
        ("rollback", "AutoRollback", partial(asg.start_instance_refresh, **GROUP, Preferences={"AutoRollback": True})),
        ("lambda", "Lambda", group(TerminationPolicies=[LAMBDA])),
    ],
    "aws_autoscaling_policy": [
        ("metric", "MetricType", partial(asg.put_scaling_policy, **GROUP, PolicyName="p", PolicyType="TargetTrackingScaling", TargetTrackingConfiguration=NETWORK))
    ],
    "aws_cloudwatch_event_target": [
        ("lambda", "not supported", target(Arn=LAMBDA)),
        ("sqs", "not supported", target(Arn=SQS)),
        ("dead_letter", "DeadLetter", target(DeadLetterConfig={"Arn": SQS})),
    ],
    "aws_cloudwatch_metric_alarm": [("threshold", "ThresholdMetricId", partial(client("cloudwatch").put_metric_alarm, AlarmName="a", ThresholdMetricId="m"))],
    "aws_codedeploy_app": [("platform", "Platform", partial(client("codedeploy").create_application, applicationName="a", computePlatform="Server"))],
    "aws_ecr_repository": [("KMS", "KMS", partial(client("ecr").create_repository, repositoryName="web", encryptionConfiguration={"encryptionType": "KMS"}))],
    "aws_ecs_cluster": [
        ("command_configuration.kms", "KMS", cluster("executeCommandConfiguration.kmsKeyId", KEY)),
        ("encryption_enabled", "KMS", exec_log(cloudWatchEncryptionEnabled=True)),
        ("s3_bucket", "s3BucketName", exec_log(s3BucketName="files")),
        ("fargate", "managedStorage", cluster("managedStorageConfiguration.fargateEphemeralStorageKmsKeyId", KEY)),
        ("storage_configuration.kms", "managedStorage", cluster("managedStorageConfiguration.kmsKeyId", KEY)),
    ],
    "aws_ecs_service": [
        ("lambda", "Lambda", service(deploymentConfiguration={"lifecycleHooks": [{"hookTargetArn": LAMBDA, "lifecycleStages": ["PRE_SCALE_UP"]}]})),
        ("ingress_port", "ingressPort", service(serviceConnectConfiguration=CONNECT)),
        ("encrypted", "encrypted", volume(encrypted=True)),
        ("kms", "kmsKeyId", volume(kmsKeyId=KEY)),
        ("snapshot", "snapshotId", volume(snapshotId="snap-1")),
        ("lattice", "Lattice", service(vpcLatticeConfigurations=[{"roleArn": ROLE, "targetGroupArn": "g", "portName": "web"}])),
    ],
    "aws_guardduty_detector": [
        ("s3_logs", "S3", detector(DataSources=nested("S3Logs.Enable", True))),
        ("malware", "malware", detector(DataSources=nested("MalwareProtection.ScanEc2InstanceWithFindings.EbsVolumes", True))),
    ],
    "aws_guardduty_detector_feature": [
        (name, name, detector(Features=[{"Name": name, "Status": "ENABLED"}])) for name in ("EBS_MALWARE_PROTECTION", "S3_DATA_EVENTS")
    ],
    "aws_lb": [("gateway", "gateway", partial(elb.create_load_balancer, Name="g", Type="gateway"))],
    "aws_lb_listener": [("cognito", "cognito", partial(elb.modify_listener, ListenerArn=LISTENER, DefaultActions=COGNITO))],
    "aws_lb_listener_rule": [
        ("cognito", "cognito", partial(elb.create_rule, ListenerArn=LISTENER, Priority=1, Conditions=[{"Field": "path-pattern", "Values": ["/"]}], Actions=COGNITO))
    ],
    "aws_lb_target_group": [("lambda", "lambda", partial(elb.create_target_group, Name="f", TargetType="lambda", Protocol="HTTP", Port=80))],
    "aws_network_acl": ENTRIES,
    "aws_network_acl_rule": ENTRIES,
    "aws_route53_record": [
        ("failover", "failover", record(Failover="PRIMARY")),
        ("geolocation", "location", record(GeoLocation={"CountryCode": "*"})),
        ("health", "health check", record(HealthCheckId="h")),
        ("latency", "latency", record(Region="us-east-1")),
    ],
    "aws_route53_zone": [("delegation", "delegation", partial(zones.create_hosted_zone, Name="b.test", CallerReference="2", DelegationSetId="d"))],
    "aws_s3_bucket": [
        ("versioning", "Versioning", versioning),
        ("cors", "Cors", partial(s3.put_bucket_cors, Bucket="files", CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})),
        ("logging", "Logging", partial(s3.put_bucket_logging, Bucket="files", BucketLoggingStatus={})),
        ("lock", "Lock", partial(s3.create_bucket, Bucket="locked", ObjectLockEnabledForBucket=True)),
    ],
    "aws_s3_bucket_acl": [("public", "ACL", partial(s3.put_bucket_acl, Bucket="files", ACL="public-read"))],
    "aws_s3_bucket_server_side_encryption_configuration": [
        ("kms", "KMS", partial(s3.put_bucket_encryption, Bucket="files", ServerSideEncryptionConfiguration=KMS))
    ],
    "aws_s3_bucket_versioning": [("Enabled", "Versioning", versioning)],
    "aws_s3_object": [("class", "storage class", partial(s3.put_object, Bucket="files", Key="k", StorageClass="GLACIER"))],
    "aws_scheduler_schedule": [
        ("kms", "KMS", schedule(Target={"Arn": TOPIC, "RoleArn": ROLE}, KmsKeyArn=KEY)),
        ("lambda", "not supported", schedule(Target={"Arn": LAMBDA, "RoleArn": ROLE})),
        ("sqs", "not supported", schedule(Target={"Arn": SQS, "RoleArn": ROLE})),
        ("dead_letter", "DeadLetter", schedule(Target={"Arn": TOPIC, "RoleArn": ROLE, "DeadLetterConfig": {"Arn": SQS}})),
    ],
    "aws_secretsmanager_secret": [("replica", "replicated", partial(client("secretsmanager").create_secret, Name="s", AddReplicaRegions=[{"Region": "eu-west-1"}]))],
    "aws_service_discovery_service": [("health", "HealthCheckConfig", partial(names.create_service, Name="s", NamespaceId=SPACE, HealthCheckConfig={"Type": "TCP"}))],
    "aws_sns_topic": [
        ("fifo", "FIFO", partial(sns.create_topic, Name="t", Attributes={"FifoTopic": "true"})),
        ("kms", "KMS", partial(sns.create_topic, Name="t", Attributes={"KmsMasterKeyId": KEY})),
    ],
    "aws_sns_topic_subscription": [(name, name, partial(sns.subscribe, TopicArn=TOPIC, Protocol=name, Endpoint=SQS)) for name in ("lambda", "sms", "sqs")],
}

table = (Path(__file__).parents[3] / "ctl/src/cmd/setup/check/arguments.txt").read_text()
resources = [{"address": "forecast", "type": "aws_appautoscaling_policy", "values": {"policy_type": "PredictiveScaling"}}]
problems, used = [], 0
for line in (line for line in table.splitlines() if line.startswith(("rejected", "hardening"))):
    rule, _, condition = line.partition(" if ")
    _, kinds, path, *test = rule.split()
    kind = kinds.split(",")[0]
    values = nested(path, test[0] if test else True) | (nested(*condition.split()) if condition else {})
    resources.append({"address": line, "type": kind, "values": values})
    cases = [case for case in CASES.get(kind, []) if case[0] in " ".join([path, *test])]
    assert len(cases) == 1, f"{line}: needs one request"
    [(_, expected, call)], used = cases, used + 1
    try:
        problems.append(f"{line}: the API accepts it: {call()}")
    except botocore.exceptions.ClientError as error:
        if expected.lower() not in error.response["Error"]["Message"].lower():
            problems.append(f"{line}: {error}")
assert not problems, "\n".join(problems)
assert used == sum(map(len, CASES.values())), "a request has no line in the table"

state = json.dumps({"format_version": "1.0", "values": {"root_module": {"resources": resources}}})
checked = subprocess.run([os.environ["BERTH"], "check", "-", "-o", "json"], input=state, capture_output=True, text=True, check=False)
others = {one["address"]: one["support"] for one in json.loads(checked.stdout) if one["support"] != "rejected"}
assert checked.returncode == 1 and others == {"forecast": "no-effect"}, others

subprocess.run([os.environ["BERTH"], "stack", "hardening", "ignore"], check=True)
checked = subprocess.run([os.environ["BERTH"], "check", "-", "--ignore-hardening", "-o", "json"], input=state, capture_output=True, text=True, check=False)
for one in (one for one in json.loads(checked.stdout) if one["address"].startswith("hardening")):
    assert one["support"] == "supported" and "has no effect" in one["reason"], one
    [call] = [call for part, _, call in CASES[one["type"]] if part in one["address"].split(" ", 2)[2]]
    try:
        call()
    except botocore.exceptions.ClientError as error:
        # The requests were written to fail, so some lack what a later check needs.
        assert "hardening" not in str(error) and "not supported" not in str(error), (one, error)
