"""Prints, as JSON, what the AWS APIs return for the resources of storage format 3. Later formats have them too."""

import hashlib
import json
import pathlib
import sys
from typing import Any

import boto3
from botocore.exceptions import ClientError

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "api/clients"))
import oci  # noqa: E402

HOME = "us-east-1"
responses: dict[str, Any] = {}


def query(region: str, service: str, operation: str, **request: Any) -> Any:
    response = getattr(boto3.client(service, region_name=region), operation)(**request)
    del response["ResponseMetadata"]
    if "Body" in response:
        response["Body"] = hashlib.sha256(response["Body"].read()).hexdigest()
    responses.setdefault(f"{region} {service}.{operation}", []).append(response)
    return response


def query_format_3() -> None:
    for region in (HOME, "eu-west-1"):
        query(region, "ssm", "get_parameters", Names=["/prod/db", "/stack/color"])
        query(region, "secretsmanager", "get_secret_value", SecretId="token")
        query(region, "ec2", "describe_vpcs")
        query(region, "ec2", "describe_subnets", Filters=[{"Name": "cidr-block", "Values": ["10.50.1.0/24"]}])
        query(region, "ec2", "describe_security_groups")
        balancer = query(region, "elbv2", "describe_load_balancers")["LoadBalancers"][0]["LoadBalancerArn"]
        query(region, "elbv2", "describe_listeners", LoadBalancerArn=balancer)
        query(region, "ecs", "describe_task_definition", taskDefinition="web")
        query(region, "ecs", "describe_services", services=["web"])
        query(region, "ecs", "list_container_instances")
        query(region, "scheduler", "get_schedule", Name="yearly")
        query(region, "sns", "list_topics")
        query(region, "events", "describe_rule", Name="orders")
        query(region, "events", "list_targets_by_rule", Rule="orders")
        for operation in ("describe_stacks", "describe_stack_resources", "describe_stack_events", "get_template"):
            query(region, "cloudformation", operation, StackName="shop")
        query(region, "cloudformation", "list_exports")

    query(HOME, "autoscaling", "describe_auto_scaling_groups")
    query(HOME, "autoscaling", "describe_scaling_activities", AutoScalingGroupName="hosts")
    query(HOME, "ec2", "describe_launch_template_versions", LaunchTemplateName="hosts")
    query(HOME, "ecs", "describe_capacity_providers", capacityProviders=["hosts"])
    query(HOME, "route53", "list_hosted_zones")
    query(HOME, "cloudtrail", "lookup_events", LookupAttributes=[{"AttributeKey": "EventName", "AttributeValue": "CreateBucket"}])

    query(HOME, "ecr", "describe_images", repositoryName="shop/web")
    query(HOME, "ecr", "get_lifecycle_policy", repositoryName="shop/web")
    registry = oci.Registry.of(boto3.client("ecr"))
    registry.pull("shop/web", oci.Image(b"layer " * 1000), "1")
    registry.pull("shop/web", oci.Index("web"), "2")
    query(HOME, "s3", "get_bucket_policy", Bucket="files")
    for stored in query(HOME, "s3", "list_objects_v2", Bucket="files")["Contents"]:
        query(HOME, "s3", "get_object", Bucket="files", Key=stored["Key"])

    query(HOME, "iam", "get_group", GroupName="readers")
    query(HOME, "iam", "get_role_policy", RoleName="starter", PolicyName="run")
    managed = query(HOME, "iam", "list_attached_group_policies", GroupName="readers")["AttachedPolicies"][0]["PolicyArn"]
    query(HOME, "iam", "list_policy_versions", PolicyArn=managed)

    # The user's key still works, and the policy of her group still limits it.
    key = query(HOME, "ssm", "get_parameter", Name="/alice", WithDecryption=True)["Parameter"]["Value"]
    alice = boto3.session.Session(*key.split(":")).client("ecs")
    responses["allowed"] = alice.list_clusters()["clusterArns"]
    try:
        alice.list_services()
    except ClientError as error:
        responses["denied"] = error.response["Error"]["Code"]


if __name__ == "__main__":
    query_format_3()
    print(json.dumps(responses, indent=1, default=lambda time: time.timestamp()))
