"""Oversized requests get the validation error of their service in every protocol, and large results come in pages."""

import time

from berth import client, refused


def too_long(code, call, path, limit, **request):
    message = refused(code, call, **request)["Error"]["Message"]
    assert f"'{path}'" in message and f"less than or equal to {limit}" in message, message


watch, now = client("cloudwatch"), time.time()
metric = {"Id": "m", "ReturnData": False, "MetricStat": {"Metric": {"Namespace": "Limits", "MetricName": "n"}, "Period": 60, "Stat": "Sum"}}
alarm = {"AlarmName": "sum", "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold"}
watch.put_metric_alarm(**alarm, Metrics=[metric, {"Id": "e", "Expression": "+".join("m" * 1024)}])
longer = [metric, {"Id": "e", "Expression": "+".join("m" * 1025)}]
too_long("InvalidParameterValue", watch.put_metric_alarm, "Metrics.2.member.Expression", 2048, **alarm, Metrics=longer)

LONG, ARN = "x" * 5000, "arn:aws:iam::000000000000:role/web"
for service, operation, code, path, limit, request in [
    ("ecs", "untag_resource", "InvalidParameterException", "tagKeys.1.member", 128, {"resourceArn": ARN, "tagKeys": [LONG]}),
    ("sts", "assume_role", "ValidationError", "ExternalId", 1224, {"RoleArn": ARN, "RoleSessionName": "me", "ExternalId": LONG}),
    ("iam", "get_role", "ValidationError", "RoleName", 64, {"RoleName": LONG}),
    ("iam", "create_role", "LimitExceeded", "AssumeRolePolicyDocument", 131072, {"RoleName": "a", "AssumeRolePolicyDocument": LONG * 30}),
    ("elbv2", "create_target_group", "ValidationError", "HealthCheckPath", 1024, {"Name": "a", "HealthCheckPath": LONG}),
    ("acm", "get_certificate", "ValidationException", "CertificateArn", 2048, {"CertificateArn": LONG}),
    ("servicediscovery", "create_http_namespace", "InvalidInput", "Description", 1024, {"Name": "a", "Description": LONG}),
    ("application-autoscaling", "tag_resource", "ValidationException", "Tags.value", 256, {"ResourceARN": ARN, "Tags": {"a": LONG}}),
    ("codedeploy", "get_application", "ValidationException", "applicationName", 100, {"applicationName": LONG}),
    ("events", "describe_rule", "ValidationException", "Name", 64, {"Name": LONG}),
    ("scheduler", "get_schedule", "ValidationException", "Name", 64, {"Name": LONG[:65]}),
    ("guardduty", "create_detector", "BadRequestException", "clientToken", 64, {"Enable": True, "ClientToken": LONG}),
    ("ssm", "put_parameter", "ValidationException", "Description", 1024, {"Name": "a", "Value": "b", "Description": LONG}),
    ("ssm", "label_parameter_version", "ParameterVersionLabelLimitExceeded", "Labels", 10, {"Name": "a", "Labels": list("abcdefghijk")}),
    ("secretsmanager", "create_secret", "InvalidParameterException", "Description", 2048, {"Name": "a", "Description": LONG}),
    ("logs", "describe_log_groups", "InvalidParameterException", "logGroupNamePrefix", 512, {"logGroupNamePrefix": LONG}),
]:
    too_long(code, getattr(client(service), operation), path, limit, **request)

# Strings are measured in characters, blobs in bytes.
client("secretsmanager").create_secret(Name="largest", Description="é" * 2048, SecretBinary=b"x" * 65536)
refused("InvalidParameterValue", client("ec2").describe_vpcs, Filters=[{"Name": "vpc-id", "Values": ["*" * 5000]}])

aliases = f"a: &a {LONG}\nb: &b [{'*a,' * 100}]\nc: [{'*b,' * 100}]"
revision = {"revisionType": "AppSpecContent", "appSpecContent": {"content": aliases}}
refused("InvalidRevisionException", client("codedeploy").create_deployment, applicationName="a", revision=revision)

# The limit on tags applies to the resource, not to each request.
deploy, tagged = client("codedeploy"), "arn:aws:codedeploy:us-east-1:000000000000:application:tagged"
deploy.create_application(applicationName="tagged", computePlatform="ECS", tags=[{"Key": f"k{n}", "Value": ""} for n in range(50)])
deploy.tag_resource(ResourceArn=tagged, Tags=[{"Key": "k0", "Value": "changed"}])
refused("InvalidParameterException", deploy.tag_resource, ResourceArn=tagged, Tags=[{"Key": "extra", "Value": ""}])
assert len(deploy.list_tags_for_resource(ResourceArn=tagged)["Tags"]) == 50
deploy.delete_application(applicationName="tagged")

watch.put_metric_data(Namespace="Limits", MetricData=[{"MetricName": "n", "Value": n, "Timestamp": now - 60 * n} for n in range(25)])
query = {"MetricDataQueries": [{**metric, "ReturnData": True}], "StartTime": now - 3600, "EndTime": now + 60}
pages = [page["MetricDataResults"][0] for page in watch.get_paginator("get_metric_data").paginate(**query, PaginationConfig={"PageSize": 10})]
assert [page["StatusCode"] for page in pages] == ["PartialData", "PartialData", "Complete"], pages
assert [value for page in pages for value in page["Values"]] == list(range(25)), pages
refused("InvalidNextToken", watch.get_metric_data, **query, NextToken="nonsense")
