"""AWS's API for outbound identity federation. PyJWT verifies the tokens, knowing only the issuer's URL."""

import json
import os
import subprocess
import urllib.request
from typing import Any

import botocore.session
import jwt

from berth import client, refused

iam, sts = client("iam"), client("sts")
REQUEST: dict[str, Any] = {"Audience": ["shop"], "SigningAlgorithm": "RS256"}
AWS = "https://sts.amazonaws.com/"


def status(code: str, call: Any, **parameters: Any) -> int:
    return refused(code, call, **parameters)["ResponseMetadata"]["HTTPStatusCode"]


def verify(token: str) -> dict[str, Any]:
    discovery = json.load(urllib.request.urlopen(f"{issuer}/.well-known/openid-configuration"))
    assert discovery["issuer"] == issuer, discovery
    key = jwt.PyJWKClient(discovery["jwks_uri"]).get_signing_key_from_jwt(token)
    return jwt.decode(token, key, discovery["id_token_signing_alg_values_supported"], audience="shop", issuer=issuer)


def berth(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    command = [os.environ["BERTH"], *arguments]
    return subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)


assert status("FeatureDisabled", iam.get_outbound_web_identity_federation_info) == 404
assert status("FeatureDisabled", iam.disable_outbound_web_identity_federation) == 404
issuer = iam.enable_outbound_web_identity_federation()["IssuerIdentifier"]
assert issuer == os.environ["AWS_ENDPOINT_URL"], issuer
assert status("FeatureEnabled", iam.enable_outbound_web_identity_federation) == 409
info = iam.get_outbound_web_identity_federation_info()
assert (info["IssuerIdentifier"], info["JwtVendingEnabled"]) == (issuer, True), info

for algorithm in ("RS256", "ES384"):
    response = sts.get_web_identity_token(Audience=["shop", "other"], SigningAlgorithm=algorithm, Tags=[{"Key": "a", "Value": "b"}])
    token = response["WebIdentityToken"]
    claims = verify(token)
    assert jwt.get_unverified_header(token)["alg"] == algorithm
    assert claims["sub"] == sts.get_caller_identity()["Arn"] and claims["aud"] == ["shop", "other"], claims
    assert claims["exp"] == claims["iat"] + 300 == int(response["Expiration"].timestamp()), claims
    assert claims[AWS] == {"aws_account": "0" * 12, "source_region": "us-east-1", "principal_tags": {}, "request_tags": {"a": "b"}}
for wrong in ({"SigningAlgorithm": "HS256"}, {"DurationSeconds": 3601}, {"Audience": ["a"] * 11}, {"Audience": ["a" * 1001]}):
    refused("ValidationError", sts.get_web_identity_token, **REQUEST | wrong)
many = [{"Key": f"key{number}", "Value": "v" * 256} for number in range(50)]
assert status("JWTPayloadSizeExceededException", sts.get_web_identity_token, **REQUEST, Tags=many) == 400

# A role's token names the role, obeys its policy, and does not outlive its session.
trust = {"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": "0" * 12}}}
tags = [{"Key": "team", "Value": "shop"}]
role = iam.create_role(RoleName="ci", Path="/shop/", AssumeRolePolicyDocument=json.dumps(trust), Tags=tags)["Role"]["Arn"]
condition = {
    "ForAllValues:StringEquals": {"sts:IdentityTokenAudience": "shop"},
    "StringEquals": {"sts:SigningAlgorithm": "RS256"},
    "NumericLessThanEquals": {"sts:DurationSeconds": "1000"},
}
statements = [
    {"Effect": "Allow", "Action": "sts:GetWebIdentityToken", "Resource": "*", "Condition": condition},
    {"Effect": "Allow", "Action": "berth:*", "Resource": "*"},
]
iam.put_role_policy(RoleName="ci", PolicyName="tokens", PolicyDocument=json.dumps({"Statement": statements}))
made = sts.assume_role(RoleArn=role, RoleSessionName="run", DurationSeconds=900)["Credentials"]
keys = {"access_key_id": made["AccessKeyId"], "secret_access_key": made["SecretAccessKey"], "session_token": made["SessionToken"]}
session = client("sts", **{f"aws_{name}": value for name, value in keys.items()})
claims = verify(session.get_web_identity_token(**REQUEST, DurationSeconds=120)["WebIdentityToken"])
assert (claims["sub"], claims["exp"] - claims["iat"], claims[AWS]["principal_tags"]) == (role, 120, {"team": "shop"}), claims
for denied in ({"Audience": ["shop", "other"]}, {"SigningAlgorithm": "ES384"}, {"DurationSeconds": 1001}, {"Tags": tags}):
    refused("AccessDenied", session.get_web_identity_token, **REQUEST | denied)
assert status("SessionDurationEscalationException", session.get_web_identity_token, **REQUEST, DurationSeconds=1000) == 403
for command in (["enable", "--sts-endpoint", issuer], ["rotate"], ["check"]):
    done = berth("federation", *command, **{f"BERTH_{name.upper()}": value for name, value in keys.items()})
    assert "only an administrator" in done.stderr, done
for key, value in (("berth:aws-role", "queue"), ("berth:aws-session-seconds", "60")):
    assert key in refused("ValidationError", iam.tag_role, RoleName="ci", Tags=[{"Key": key, "Value": value}])["Error"]["Message"]

# Disabling keeps the issuer and its keys.
iam.disable_outbound_web_identity_federation()
assert status("OutboundWebIdentityFederationDisabledException", sts.get_web_identity_token, **REQUEST) == 403
assert iam.enable_outbound_web_identity_federation()["IssuerIdentifier"] == issuer
verify(token)


# `berth env --services` uses the names of variables that botocore reads.
def endpoints(*flags: str) -> dict[str, str | None]:
    variables = json.loads(berth("env", *flags, "-o", "json", AWS_ENDPOINT_URL_SNS=issuer).stdout)
    return {name.removeprefix("AWS_ENDPOINT_URL"): value for name, value in variables.items() if name.startswith("AWS_ENDPOINT_URL")}


models = botocore.session.get_session()
names = berth("env", "--services", "rds").stderr.split("values: all, ")[1].split("]")[0].split(", ")
expected = {"_" + models.get_service_model(name).service_id.upper().replace(" ", "_") for name in [*names, "s3control"]}
assert {name for name, value in endpoints("--services").items() if value} == expected
assert endpoints("--services", "ecs,sts") == {"": None, "_ECS": issuer, "_S3_CONTROL": None, "_SNS": None, "_STS": issuer}
assert endpoints("--unset") == {"": None, "_S3_CONTROL": None, "_SNS": None}
