"""Roles as Terraform keeps them, a session of one, and the way into a registry."""

import base64
import json

import boto3

from berth import client, refused

iam, sts, ecr = client("iam"), client("sts"), client("ecr")

trust = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}]}
made = iam.create_role(
    RoleName="app", Path="/service/", AssumeRolePolicyDocument=json.dumps(trust), Description="of the app", Tags=[{"Key": "team", "Value": "a b/c"}]
)["Role"]
assert made["Arn"].endswith(":role/service/app") and made["AssumeRolePolicyDocument"] == trust, made
refused("EntityAlreadyExists", iam.create_role, RoleName="App", AssumeRolePolicyDocument=json.dumps(trust))
refused("MalformedPolicyDocument", iam.create_role, RoleName="b", AssumeRolePolicyDocument="{}")
refused("ValidationError", iam.create_role, RoleName="no way", AssumeRolePolicyDocument=json.dumps(trust))
refused("NoSuchEntity", iam.get_role, RoleName="b")

policy = "arn:aws:iam::aws:policy/service-role/AmazonECSTaskExecutionRolePolicy"
iam.attach_role_policy(RoleName="app", PolicyArn=policy)
attached = iam.list_attached_role_policies(RoleName="app")["AttachedPolicies"]
assert attached == [{"PolicyName": "AmazonECSTaskExecutionRolePolicy", "PolicyArn": policy}], attached
own = {"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}
iam.put_role_policy(RoleName="app", PolicyName="own", PolicyDocument=json.dumps(own))
assert iam.list_role_policies(RoleName="app")["PolicyNames"] == ["own"]
assert iam.get_role_policy(RoleName="app", PolicyName="own")["PolicyDocument"] == own
iam.update_role(RoleName="app", MaxSessionDuration=7200)
# With a session of a role that trusts only services, ecspresso would call AWS.
refused("AccessDenied", sts.assume_role, RoleArn=made["Arn"], RoleSessionName="ecspresso-verifier")
trust["Statement"][0]["Principal"]["AWS"] = "arn:aws:iam::000000000000:user/somebody"
iam.update_assume_role_policy(RoleName="app", PolicyDocument=json.dumps({**trust, "Id": "x"}))
iam.tag_role(RoleName="app", Tags=[{"Key": "more", "Value": ""}])
iam.untag_role(RoleName="app", TagKeys=["team"])
role = iam.get_role(RoleName="app")["Role"]
assert (role["MaxSessionDuration"], role["AssumeRolePolicyDocument"]["Id"], role["Tags"]) == (7200, "x", [{"Key": "more", "Value": ""}]), role
assert [it["RoleName"] for it in iam.list_roles(PathPrefix="/service/")["Roles"]] == ["app"]

session = sts.assume_role(RoleArn=role["Arn"], RoleSessionName="ci", DurationSeconds=7200, Tags=[{"Key": "run", "Value": "1"}])
keys = session["Credentials"]
assert session["AssumedRoleUser"]["AssumedRoleId"] == f"{role['RoleId']}:ci", session
inside = boto3.session.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"])
assert inside.client("sts").get_caller_identity()["Arn"].endswith(":assumed-role/app/ci")
refused("AccessDeniedException", inside.client("ecs").list_clusters)
refused("ValidationError", sts.assume_role, RoleArn=role["Arn"], RoleSessionName="ci", DurationSeconds=7201)
refused("ValidationError", sts.assume_role, RoleArn="arn:aws:iam::999999999999:role/app", RoleSessionName="ci")
refused("MalformedPolicyDocument", sts.assume_role, RoleArn=role["Arn"], RoleSessionName="ci", Policy="{}")
# Task definitions name roles that nobody keeps, and so may others.
assert sts.assume_role(RoleArn=role["Arn"].replace("service/app", "other"), RoleSessionName="ci")

refused("DeleteConflict", iam.delete_role, RoleName="app")
iam.detach_role_policy(RoleName="app", PolicyArn=policy)
iam.delete_role_policy(RoleName="app", PolicyName="own")
assert iam.list_instance_profiles_for_role(RoleName="app")["InstanceProfiles"] == []
iam.delete_role(RoleName="app")
refused("NoSuchEntity", iam.delete_role, RoleName="app")

provider = iam.create_open_id_connect_provider(Url="https://token.actions.githubusercontent.com", ClientIDList=["sts.amazonaws.com"])
arn = provider["OpenIDConnectProviderArn"]
assert iam.get_open_id_connect_provider(OpenIDConnectProviderArn=arn)["Url"] == "token.actions.githubusercontent.com"
assert iam.list_open_id_connect_providers()["OpenIDConnectProviderList"] == [{"Arn": arn}]
iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=arn)
refused("InvalidIdentityToken", sts.assume_role_with_web_identity, RoleArn=role["Arn"], RoleSessionName="ci", WebIdentityToken="a.b.c")

refused("ResourceNotFoundException", ecr.get_authorization_token)
client("secretsmanager").create_secret(Name="registry", SecretString=json.dumps({"username": "ci", "password": "p:ss"}))
[way] = ecr.get_authorization_token()["authorizationData"]
assert base64.b64decode(way["authorizationToken"]) == b"ci:p:ss" and way["proxyEndpoint"] == "https://registry.example.org", way
