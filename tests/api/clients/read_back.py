"""What tools that compare a configuration with the API depend on, and the errors of services that Berth does not offer."""

import json
import urllib.parse

import boto3
import botocore.config
from berth import client, refused

ecs, iam, ssm = client(), client("iam"), client("ssm")


def policy(action, **more):
    """Neither the order of the keys and values nor the spacing is what a serialiser would produce."""
    statement = {"Sid": "z", **more, "Effect": "Allow", "Action": [f"{action}z*", f"{action}*"]}
    return '{ "Statement":[' + json.dumps(statement, indent=3) + '] ,\n\t"Version": "2012-10-17"}'


def unparsed(operation, field, **parameters):
    """boto3 would parse IAM's documents."""
    found = []
    raw = client("iam")
    raw.meta.events.register("before-parse.iam.*", lambda response_dict, **_: found.append(response_dict["body"].decode()))
    getattr(raw, operation)(**parameters)
    return urllib.parse.unquote(found[0].split(f"<{field}>")[1].split(f"</{field}>")[0])


ROOT = {"AWS": "arn:aws:iam::000000000000:root"}
trust, own = policy("sts:Assume", Principal=ROOT), policy("ecs:List", Resource=["*"])
iam.create_role(RoleName="r", AssumeRolePolicyDocument=trust)
assert unparsed("get_role", "AssumeRolePolicyDocument", RoleName="r") == trust
iam.create_user(UserName="r")
iam.create_group(GroupName="r")
for kind in ("Role", "User", "Group"):
    names = {f"{kind}Name": "r", "PolicyName": "p"}
    getattr(iam, f"put_{kind.lower()}_policy")(**names, PolicyDocument=own)
    assert unparsed(f"get_{kind.lower()}_policy", "PolicyDocument", **names) == own, kind
arn = iam.create_policy(PolicyName="p", PolicyDocument=own)["Policy"]["Arn"]
assert unparsed("get_policy_version", "Document", PolicyArn=arn, VersionId="v1") == own

secrets, ecr, s3, sns, logs = (client(name) for name in ("secretsmanager", "ecr", "s3", "sns", "logs"))
text = policy("secretsmanager:Get", Resource="*", Principal=ROOT)
secrets.create_secret(Name="s")
secrets.put_resource_policy(SecretId="s", ResourcePolicy=text)
assert secrets.get_resource_policy(SecretId="s")["ResourcePolicy"] == text
text = policy("ecr:Get", Principal=ROOT)
ecr.create_repository(repositoryName="web")
ecr.set_repository_policy(repositoryName="web", policyText=text)
assert ecr.get_repository_policy(repositoryName="web")["policyText"] == text
text = policy("s3:Get", Resource="arn:aws:s3:::bucket/*", Principal=ROOT)
s3.create_bucket(Bucket="bucket")
s3.put_bucket_policy(Bucket="bucket", Policy=text)
assert s3.get_bucket_policy(Bucket="bucket")["Policy"] == text
text = policy("sns:Get", Resource="*", Principal=ROOT)
topic = sns.create_topic(Name="t", Attributes={"Policy": text})["TopicArn"]
assert sns.get_topic_attributes(TopicArn=topic)["Attributes"]["Policy"] == text
text = policy("logs:Put", Resource="*", Principal={"Service": "events.amazonaws.com"})
logs.put_resource_policy(policyName="p", policyDocument=text)
assert logs.describe_resource_policies()["resourcePolicies"][0]["policyDocument"] == text

empty = {"dockerLabels": {}, "secrets": [], "linuxParameters": {"capabilities": {"add": [], "drop": ["ALL"]}, "tmpfs": []}}
ecs.register_task_definition(family="web", containerDefinitions=[{"name": "web", "image": "web", "memory": 32, **empty}])
[container] = ecs.describe_task_definition(taskDefinition="web")["taskDefinition"]["containerDefinitions"]
assert {name: container[name] for name in empty} == empty and "links" not in container

created = ecs.create_service(serviceName="role", taskDefinition="web", desiredCount=0, role="ecsServiceRole")["service"]
assert created["roleArn"] == "arn:aws:iam::000000000000:role/ecsServiceRole"
external = {"serviceName": "external", "desiredCount": 0, "deploymentController": {"type": "EXTERNAL"}}
breaker = {"deploymentCircuitBreaker": {"enable": True, "rollback": True}}
refused("InvalidParameterException", ecs.create_service, **external, deploymentConfiguration=breaker)
ecs.create_service(**external, deploymentConfiguration={"maximumPercent": 200, "minimumHealthyPercent": 100})

port = {"Name": "/port", "Type": "String", "Overwrite": True}
refused("InvalidAllowedPatternException", ssm.put_parameter, **port, Value="80", AllowedPattern="8)(0")
ssm.put_parameter(**port, Value="80", AllowedPattern=r"\d+")
refused("ParameterPatternMismatchException", ssm.put_parameter, **port, Value="80a")
assert ssm.describe_parameters()["Parameters"][0]["AllowedPattern"] == r"\d+"

# Query, JSON, REST-JSON, REST-JSON at a path of the registry, and REST-XML. The clients would retry if they were allowed to.
for service, operation in [
    ("rds", "describe_db_instances"),
    ("dynamodb", "list_tables"),
    ("lambda", "list_functions"),
    ("apigatewayv2", "get_apis"),
    ("cloudfront", "list_distributions"),
]:
    other = boto3.client(service, config=botocore.config.Config(retries={"mode": "standard"}))
    response = refused("UnsupportedService", getattr(other, operation))
    assert "Berth does not offer" in response["Error"]["Message"] and response["ResponseMetadata"]["RetryAttempts"] == 0, response
refused("AWS.SimpleQueueService.NonExistentQueue", client("sqs").get_queue_url, QueueName="none")
