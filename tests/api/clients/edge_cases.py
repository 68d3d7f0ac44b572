"""Requests at the edge of what AWS accepts, and the names of its errors."""

import json
import subprocess

from berth import client, refused, until, warns

events, ssm, watch, acm = client("events"), client("ssm"), client("cloudwatch"), client("acm")

entry = {"Source": "a", "DetailType": "b", "Detail": "{}"}
refused("ValidationException", events.put_events, Entries=[entry] * 11)
assert events.put_events(Entries=[entry | {"Detail": json.dumps({"a": "x" * 900_000})}])["FailedEntryCount"] == 0
for expression in ["cron(30 4 * * * *)", "rate(1 hours)", "rate(2 hour)"]:
    warns("On AWS", events.put_rule(Name="r", ScheduleExpression=expression))
events.put_rule(Name="r", ScheduleExpression="cron(0 12 L-3 * ? *)")
warns("anything-but", events.put_rule(Name="r", EventPattern='{"detail": {"a": [{"anything-but": {"prefix": ""}}]}}'))

trust = {"Statement": {"Effect": "Allow", "Action": ["sts:AssumeRole", "sts:TagSession"], "Principal": {"AWS": "000000000000"}}}
role = client("iam").create_role(RoleName="tagged", AssumeRolePolicyDocument=json.dumps(trust))["Role"]["Arn"]
session = {"RoleArn": role, "RoleSessionName": "me", "Tags": [{"Key": "team", "Value": "a"}]}
client("sts").assume_role(**session, TransitiveTagKeys=["Team"])
warns("transitive", client("sts").assume_role(**session, TransitiveTagKeys=["taem"]))
trust["Statement"]["Principal"] = {"Service": "ecs-tasks.amazonaws.com"}
client("iam").update_assume_role_policy(RoleName="tagged", PolicyDocument=json.dumps(trust))
warns("only services", client("sts").assume_role(**session))
client("secretsmanager").create_secret(Name="rds!db-1", SecretString="x")

ssm.put_parameter(Name="a", Value="1", Type="String")
assert [one["Name"] for one in ssm.get_parameters(Names=["/a", "a:1"])["Parameters"]] == ["/a", "a"]
assert "GetSecretValue" in str(refused("ParameterNotFound", ssm.get_parameter, Name="/aws/reference/secretsmanager/db"))

bodies = []
watch.meta.events.register("after-call", lambda http_response, **_: bodies.append(http_response.content))
refused("ResourceNotFound", watch.get_dashboard, DashboardName="none")
assert b"DashboardNotFoundError" in bodies[0], bodies

arn = acm.request_certificate(DomainName="shop.example", KeyAlgorithm="RSA_2048")["CertificateArn"]
until("it is issued", lambda: acm.describe_certificate(CertificateArn=arn)["Certificate"]["Status"] == "ISSUED")
text = subprocess.check_output(["openssl", "x509", "-text"], input=acm.get_certificate(CertificateArn=arn)["Certificate"], text=True)
assert "rsaEncryption" in text and "2048 bit" in text, text
