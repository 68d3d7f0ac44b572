"""Condition keys describe the caller, the connection and what will run, so that a Deny holds as it is written."""

import datetime
import itertools
import json
from collections.abc import Callable
from typing import Any

import botocore.exceptions
from access import ROOT, TASKS, Caller, admin, allow, arn, denied, document, iam, role, user

ALL = allow("*")
STACKS = "cloudformation.amazonaws.com"
names = (f"n{number}" for number in itertools.count())
ecs = admin("ecs")
limited = user("limited", ALL)


def deny(action: str = "*", **condition: Any) -> dict[str, Any]:
    return allow(action, effect="Deny", **condition)


def limit(*statements: dict[str, Any]) -> None:
    iam.put_user_policy(UserName="limited", PolicyName="own", PolicyDocument=document(*statements))


def error_of(call: Callable[..., Any], **request: Any) -> str:
    try:
        call(**request)
    except botocore.exceptions.ClientError as error:
        return str(error)
    return ""


def has(key: str, value: str, call: Callable[..., Any], **request: Any) -> None:
    """That a Deny on this value of the key stops the request."""
    limit(ALL, deny(StringLike={key: value}))
    error = error_of(call, **request)
    assert "explicit deny" in error, (key, value, error)


def define(family: str, container: dict[str, Any] | None = None, **more: Any) -> str:
    containers = [{"name": "a", "image": "berth-app:1"} | (container or {})]
    return ecs.register_task_definition(family=family, containerDefinitions=containers, **more)["taskDefinition"]["taskDefinitionArn"]


def create_stack(**template: str) -> None:
    name = next(names)
    limited("cloudformation").create_stack(StackName=name, **template)
    admin("cloudformation").get_waiter("stack_create_complete").wait(StackName=name, WaiterConfig={"Delay": 0.2, "MaxAttempts": 600})


def origins() -> None:
    limit(ALL, deny(NotIpAddress={"aws:SourceIp": "192.0.2.0/24"}, Bool={"aws:ViaAWSService": "false"}))
    denied("explicit deny", limited("ecs").list_clusters)
    limited.berth_fails("explicit deny", "cluster", "list")
    has("aws:UserAgent", "Boto3/*", limited("ecs").list_clusters)

    inner = json.dumps({"Resources": {"C": {"Type": "AWS::ECS::Cluster"}}})
    admin("s3").put_object(Bucket="files", Key="inner.json", Body=inner, Tagging="class=secret")
    url = "https://files.s3.amazonaws.com/inner.json"
    nested = json.dumps({"Resources": {"S": {"Type": "AWS::CloudFormation::Stack", "Properties": {"TemplateURL": url}}}})
    via = {"aws:CalledViaFirst": STACKS, "aws:CalledViaLast": STACKS, "aws:ViaAWSService": "true"}
    by_stack = allow("*", StringEquals=via, **{"ForAnyValue:StringEquals": {"aws:CalledVia": STACKS}})
    limit(allow("cloudformation:*"), by_stack, deny(NotIpAddress={"aws:SourceIp": "0.0.0.0/0"}))
    create_stack(TemplateBody=nested)
    create_stack(TemplateURL=url)
    denied("ecs:CreateCluster", limited("ecs").create_cluster, clusterName="direct")
    has("s3:ExistingObjectTag/class", "secret", limited("cloudformation").validate_template, TemplateURL=url)


def sessions() -> None:
    limit(ALL)
    revoked = role("revoked", ROOT, ALL)
    old, own = limited.assume(revoked), Caller(limited("sts").get_session_token()["Credentials"])
    parent = limited.assume(role("parent", ROOT, ALL))
    old("ecs").list_clusters()
    revoke = deny(DateLessThan={"aws:TokenIssueTime": datetime.datetime.now(datetime.UTC).isoformat()})
    iam.put_role_policy(RoleName="revoked", PolicyName="revoke", PolicyDocument=document(revoke))
    limit(ALL, revoke)
    for session in (old, own, Caller(own("sts").get_session_token()["Credentials"])):
        denied("explicit deny", session("ecs").list_clusters)
    for caller in (limited, limited.assume(revoked), parent.assume(revoked)):
        caller("ecs").list_clusters()
    has("aws:MultiFactorAuthPresent", "false", own("ecs").list_clusters)
    limited("ecs").list_clusters()


def service_principals() -> None:
    def schedule(operator: str) -> str:
        trusted = role(next(names), {"Service": "scheduler.amazonaws.com"}, ALL, **{operator: {"aws:CurrentTime": "2020-01-01"}})
        request = {"ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}, "State": "DISABLED"}
        return error_of(admin("scheduler").create_schedule, Name=next(names), Target={"Arn": topic, "RoleArn": trusted}, **request)

    topic = admin("sns").create_topic(Name="topic")["TopicArn"]
    assert schedule("DateGreaterThan") == ""
    assert "trust policy" in schedule("DateLessThan")


def sizes() -> None:
    own = limited("ecs")
    small, large = define("small", cpu="256", memory="512"), define("large", cpu="256", memory="2048")
    unsized = define("unsized", {"memory": 128})
    limit(ALL, deny(NumericGreaterThan={"ecs:task-memory": "512"}), deny(NumericGreaterThan={"ecs:task-cpu": "256"}))
    own.run_task(taskDefinition=unsized)
    own.run_task(taskDefinition=large, overrides={"memory": "256"})
    for definition, overrides in [
        (small, {"memory": "1 GB"}),
        (small, {"cpu": "512"}),
        (unsized, {"containerOverrides": [{"name": "a", "memory": 1024}]}),
        (unsized, {"containerOverrides": [{"name": "a", "cpu": 1024}]}),
    ]:
        denied("explicit deny", own.run_task, taskDefinition=definition, overrides=overrides)
    denied("explicit deny", own.create_service, serviceName="large", taskDefinition=large)
    denied("explicit deny", own.update_service, service="any", taskDefinition=large)
    hooks = {"lifecycleHooks": [{"hookTargetArn": large, "lifecycleStages": ["PRE_SCALE_UP"]}]}
    denied("explicit deny", own.create_service, serviceName="hooked", taskDefinition=small, deploymentConfiguration=hooks)
    passed = role("passed", TASKS, allow("logs:*"))
    express = {"executionRoleArn": passed, "infrastructureRoleArn": passed, "primaryContainer": {"image": "berth-app:1"}}
    denied("explicit deny", own.create_express_gateway_service, memory="1024", **express)

    def app_spec(definition: str, more: str = "") -> dict[str, Any]:
        properties = f"{{TaskDefinition: '{definition}', LoadBalancerInfo: {{ContainerName: a, ContainerPort: 80}}}}"
        text = f"version: 0.0\nResources:\n- S: {{Type: 'AWS::ECS::Service', Properties: {properties}}}\n{more}"
        return {"revisionType": "AppSpecContent", "appSpecContent": {"content": text}}

    for revision in (app_spec(large), app_spec(small, f"Hooks:\n- BeforeInstall: '{large}'")):
        denied("explicit deny", limited("codedeploy").create_deployment, applicationName="a", deploymentGroupName="g", revision=revision)
    limit(ALL, deny("ecs:RunTask", Null={"ecs:task-memory": "true"}))
    denied("explicit deny", own.run_task, taskDefinition=unsized)


def defaults() -> None:
    strategy = [{"capacityProvider": "FARGATE_SPOT", "weight": 1}]
    ecs.create_cluster(clusterName="spot", capacityProviders=["FARGATE_SPOT"], defaultCapacityProviderStrategy=strategy)
    fargate = define("fargate", cpu="256", memory="512", networkMode="awsvpc", requiresCompatibilities=["FARGATE"])
    has("ecs:capacity-provider", "*/FARGATE_SPOT", limited("ecs").run_task, cluster="spot", taskDefinition=fargate)
    has("ecs:capacity-provider", "*/FARGATE_SPOT", limited("ecs").create_service, cluster="spot", taskDefinition=fargate, serviceName="s")
    has("elasticloadbalancing:Scheme", "internet-facing", limited("elbv2").create_load_balancer, Name="public")
    has("secretsmanager:RecoveryWindowInDays", "30", limited("secretsmanager").delete_secret, SecretId="any")
    data = {"ImageId": "ami-12345678", "InstanceType": "t3.large"}
    admin("ec2").create_launch_template(LaunchTemplateName="hosts", LaunchTemplateData=data)
    hosts = {"AutoScalingGroupName": "hosts", "LaunchTemplate": {"LaunchTemplateName": "hosts"}, "MinSize": 0, "MaxSize": 0}
    has("autoscaling:ImageId", data["ImageId"], limited("autoscaling").create_auto_scaling_group, **hosts)
    has("ec2:InstanceType", data["InstanceType"], limited("autoscaling").create_auto_scaling_group, **hosts)
    vpc = admin("ec2").create_vpc(CidrBlock="10.77.0.0/16")["Vpc"]["VpcId"]
    group = admin("ec2").create_security_group(GroupName="g", Description="g", VpcId=vpc)["GroupId"]
    has("ec2:Vpc", arn("ec2", f"vpc/{vpc}"), limited("ec2").delete_security_group, GroupId=group)


def subnet_associations() -> None:
    vpc = admin("ec2").create_vpc(CidrBlock="10.78.0.0/16", AmazonProvidedIpv6CidrBlock=True)["Vpc"]
    block = vpc["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlock"].replace("/56", "/64")
    subnet = admin("ec2").create_subnet(VpcId=vpc["VpcId"], CidrBlock="10.78.0.0/24", Ipv6CidrBlock=block)["Subnet"]
    association = subnet["Ipv6CidrBlockAssociationSet"][0]["AssociationId"]
    for key, value in {"Vpc": f"*/{vpc['VpcId']}", "SubnetID": subnet["SubnetId"], "AvailabilityZone": subnet["AvailabilityZone"]}.items():
        has(f"ec2:{key}", value, limited("ec2").disassociate_subnet_cidr_block, AssociationId=association)


def s3_requests() -> None:
    for key, value in [("authType", "REST-HEADER"), ("signatureversion", "AWS4-HMAC-SHA256"), ("x-amz-storage-class", "STANDARD")]:
        has(f"s3:{key}", value, limited("s3").put_object, Bucket="files", Key="k", Body=b"", StorageClass="STANDARD")


def keys_that_are_never_set() -> None:
    inert = deny(StringEquals={"aws:SourceVpce": "vpce-1"})
    limit(ALL, inert)
    admin("s3").put_bucket_policy(Bucket="files", Policy=document(inert | {"Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::files/*"}))
    report = "".join(admin.start("iam", "enforce", "--dry-run").communicate(timeout=120))
    for owner in ("Policy own of the user limited", "Policy of the bucket files"):
        assert f"{owner}: Berth never sets the condition key aws:SourceVpce" in report, report
    assert "never applies" in error_of(limited.assume, role_arn=arn("iam", "role/parent"), Policy=document(ALL, inert))


admin("s3").create_bucket(Bucket="files")
for check in (origins, sessions, service_principals, sizes, defaults, subnet_associations, s3_requests, keys_that_are_never_set):
    check()
