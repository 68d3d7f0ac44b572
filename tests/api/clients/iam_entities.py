"""Users, groups, managed policies and instance profiles, in the order of calls that Terraform makes."""

import json
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from berth import client, refused

iam, secrets = client("iam"), client("secretsmanager")
ACCOUNT = "arn:aws:iam::000000000000"
READ_ONLY = "arn:aws:iam::aws:policy/ReadOnlyAccess"


def policy(action="ecs:List*", **more):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": action, "Resource": "*", **more}]})


def paged(operation, field, **parameters):
    """All items, read one per page. They must be those of a single page."""
    pages = list(iam.get_paginator(operation).paginate(**parameters, PaginationConfig={"PageSize": 1}))
    items = [item for page in pages for item in page[field]]
    assert items == getattr(iam, operation)(**parameters)[field] and len(pages) == max(len(items), 1), (operation, pages)
    return items


def names(items, field):
    return [item[field] for item in items]


# Managed policies: the document comes back byte for byte.
text = '{ "Version":"2012-10-17",\r\n\t"Statement": {"Sid": "a+b é%20", "Effect":"Allow","Action":"ecs:List*","Resource":"*"} }\n'
made = iam.create_policy(PolicyName="list", Path="/team/", PolicyDocument=text, Description="lists", Tags=[{"Key": "a", "Value": "1"}])
arn = made["Policy"]["Arn"]
assert arn == f"{ACCOUNT}:policy/team/list", made
raw, documents = client("iam"), []
raw.meta.events.register("before-parse.iam", lambda response_dict, **_: documents.append(response_dict["body"].decode()))
raw.get_policy_version(PolicyArn=arn, VersionId="v1")
assert urllib.parse.unquote(documents[0].split("Document>")[1][:-2]) == text, documents
refused("EntityAlreadyExists", iam.create_policy, PolicyName="LIST", PolicyDocument=text)
mistake = 'The policy is invalid at line 2, column 44: Effect must be "Allow" or "Deny".'
refused("MalformedPolicyDocument", iam.create_policy, mistake, PolicyName="x", PolicyDocument=text.replace("Allow", "Permit"))
refused("LimitExceeded", iam.create_policy, PolicyName="x", PolicyDocument=policy(["ecs:RunTask"] * 500))
for number in range(2, 6):
    version = iam.create_policy_version(PolicyArn=arn, PolicyDocument=policy(), SetAsDefault=number == 3)["PolicyVersion"]
    assert (version["VersionId"], version["IsDefaultVersion"]) == (f"v{number}", number == 3), version
refused("LimitExceeded", iam.create_policy_version, PolicyArn=arn, PolicyDocument=policy())
refused("DeleteConflict", iam.delete_policy_version, PolicyArn=arn, VersionId="v3")
iam.delete_policy_version(PolicyArn=arn, VersionId="v5")
iam.create_policy_version(PolicyArn=arn, PolicyDocument=policy())
iam.set_default_policy_version(PolicyArn=arn, VersionId="v1")
assert names(paged("list_policy_versions", "Versions", PolicyArn=arn), "VersionId") == ["v6", "v4", "v3", "v2", "v1"]
refused("DeleteConflict", iam.delete_policy, PolicyArn=arn)
for version in ("v2", "v3", "v4", "v6"):
    iam.delete_policy_version(PolicyArn=arn, VersionId=version)
refused("NoSuchEntity", iam.get_policy_version, PolicyArn=arn, VersionId="v2")
refused("NoSuchEntity", iam.get_policy, PolicyArn=f"{ACCOUNT}:policy/list")
refused("AccessDenied", iam.delete_policy, PolicyArn=READ_ONLY)
built_in = iam.list_policies(Scope="AWS", PathPrefix="/service-role/")["Policies"]
assert "AmazonECSTaskExecutionRolePolicy" in names(built_in, "PolicyName") and "ReadOnlyAccess" not in names(built_in, "PolicyName")
assert iam.get_policy_version(PolicyArn=READ_ONLY, VersionId="v1")["PolicyVersion"]["Document"]["Statement"]

# Roles, users and groups hold policies in the same way.
trust = json.dumps({"Statement": {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ec2.amazonaws.com"}}})
iam.create_role(RoleName="one", AssumeRolePolicyDocument=trust, PermissionsBoundary=READ_ONLY)
assert iam.update_role_description(RoleName="one", Description="d")["Role"]["Description"] == "d"
assert iam.create_user(UserName="one", Path="/team/", PermissionsBoundary=READ_ONLY)["User"]["Arn"] == f"{ACCOUNT}:user/team/one"
assert iam.create_group(GroupName="one")["Group"]["Arn"] == f"{ACCOUNT}:group/one"
refused("EntityAlreadyExists", iam.create_user, UserName="ONE")
refused("NoSuchEntity", iam.create_user, UserName="two", PermissionsBoundary="arn:aws:iam::aws:policy/AmazonKinesisFullAccess")
UNKNOWN = "arn:aws:iam::aws:policy/AmazonKinesisFullAccess"
KINDS = {kind: {f"{kind.title()}Name": "one"} for kind in ("role", "user", "group")}
for kind, name in KINDS.items():
    for attached in (arn, UNKNOWN):
        getattr(iam, f"attach_{kind}_policy")(**name, PolicyArn=attached)
    refused("NoSuchEntity", getattr(iam, f"attach_{kind}_policy"), **name, PolicyArn=f"{ACCOUNT}:policy/typo")
    assert names(paged(f"list_attached_{kind}_policies", "AttachedPolicies", **name), "PolicyArn") == [arn, UNKNOWN]
    assert names(paged(f"list_attached_{kind}_policies", "AttachedPolicies", **name, PathPrefix="/team/"), "PolicyArn") == [arn]
    for inline in ("b", "a"):
        getattr(iam, f"put_{kind}_policy")(**name, PolicyName=inline, PolicyDocument=policy())
    assert paged(f"list_{kind}_policies", "PolicyNames", **name) == ["a", "b"]
    assert getattr(iam, f"get_{kind}_policy")(**name, PolicyName="a")["PolicyDocument"] == json.loads(policy())
    refused("DeleteConflict", getattr(iam, f"delete_{kind}"), **name)
refused("LimitExceeded", iam.put_user_policy, UserName="one", PolicyName="c", PolicyDocument=policy(["ecs:RunTask"] * 135))
entities = iam.get_paginator("list_entities_for_policy").paginate(PolicyArn=arn, PaginationConfig={"PageSize": 1}).build_full_result()
assert [len(entities[field]) for field in ("PolicyGroups", "PolicyRoles", "PolicyUsers")] == [1, 1, 1], entities
for filters, expected in [({"EntityFilter": "Role"}, [0, 1, 0]), ({"PathPrefix": "/team/"}, [0, 0, 1]), ({"PolicyUsageFilter": "PermissionsBoundary"}, [0, 0, 0])]:
    entities = iam.list_entities_for_policy(PolicyArn=arn, **filters)
    assert [len(entities[field]) for field in ("PolicyGroups", "PolicyRoles", "PolicyUsers")] == expected, filters
used = paged("list_policies", "Policies", OnlyAttached=True)
assert [(it["Arn"], it["AttachmentCount"], it["PermissionsBoundaryUsageCount"]) for it in used] == [(arn, 3, 0), (READ_ONLY, 0, 2)], used
assert names(paged("list_policies", "Policies", PolicyUsageFilter="PermissionsBoundary"), "Arn") == [READ_ONLY]
assert names(paged("list_policies", "Policies", Scope="Local"), "Arn") == [arn]
refused("DeleteConflict", iam.delete_policy, PolicyArn=arn)
for kind in ("role", "user"):
    getattr(iam, f"put_{kind}_permissions_boundary")(**KINDS[kind], PermissionsBoundary=arn)
    assert getattr(iam, f"get_{kind}")(**KINDS[kind])[kind.title()]["PermissionsBoundary"]["PermissionsBoundaryArn"] == arn
    getattr(iam, f"delete_{kind}_permissions_boundary")(**KINDS[kind])
    assert "PermissionsBoundary" not in getattr(iam, f"get_{kind}")(**KINDS[kind])[kind.title()]

# Terraform changes one role from ten threads.
with ThreadPoolExecutor(10) as pool:
    list(pool.map(lambda number: iam.tag_role(RoleName="one", Tags=[{"Key": f"k{number}", "Value": ""}]), range(10)))
assert len(iam.list_role_tags(RoleName="one")["Tags"]) == 10
iam.untag_role(RoleName="one", TagKeys=[f"k{number}" for number in range(10)])

# Instance profiles, and the tags of everything.
profile = {"InstanceProfileName": "hosts"}
assert iam.create_instance_profile(**profile)["InstanceProfile"]["Roles"] == []
iam.add_role_to_instance_profile(**profile, RoleName="one")
refused("LimitExceeded", iam.add_role_to_instance_profile, **profile, RoleName="one")
assert names(iam.get_instance_profile(**profile)["InstanceProfile"]["Roles"], "RoleName") == ["one"]
assert paged("list_instance_profiles_for_role", "InstanceProfiles", RoleName="one") == paged("list_instance_profiles", "InstanceProfiles")
assert paged("list_instance_profiles", "InstanceProfiles", PathPrefix="/other/") == []
refused("DeleteConflict", iam.delete_instance_profile, **profile)
for kind, name in [("role", KINDS["role"]), ("user", KINDS["user"]), ("policy", {"PolicyArn": arn}), ("instance_profile", profile)]:
    getattr(iam, f"tag_{kind}")(**name, Tags=[{"Key": key, "Value": "2"} for key in "abc"])
    getattr(iam, f"untag_{kind}")(**name, TagKeys=["b"])
    assert paged(f"list_{kind}_tags", "Tags", **name) == [{"Key": key, "Value": "2"} for key in "ac"], kind

# Keys and memberships follow a rename.
iam.create_user(UserName="other")
for user in ("one", "other"):
    iam.add_user_to_group(GroupName="one", UserName=user)
keys = sorted(iam.create_access_key(UserName="one")["AccessKey"]["AccessKeyId"] for _ in range(2))
refused("LimitExceeded", iam.create_access_key, UserName="one")
refused("ValidationError", iam.create_access_key)
refused("NoSuchEntity", iam.delete_access_key, UserName="other", AccessKeyId=keys[0])
refused("EntityAlreadyExists", iam.update_user, UserName="one", NewUserName="other")
iam.update_user(UserName="one", NewUserName="ana", NewPath="/people/")
iam.update_group(GroupName="one", NewGroupName="team")
KINDS.update(user={"UserName": "ana"}, group={"GroupName": "team"})
iam.update_access_key(UserName="ana", AccessKeyId=keys[1], Status="Inactive")
assert names(paged("list_access_keys", "AccessKeyMetadata", UserName="ana"), "Status") == ["Active", "Inactive"]
assert iam.get_access_key_last_used(AccessKeyId=keys[0])["UserName"] == "ana"
assert names(paged("get_group", "Users", GroupName="team"), "UserName") == ["ana", "other"]
assert paged("list_groups_for_user", "Groups", UserName="ana") == paged("list_groups", "Groups") != []
assert names(paged("list_users", "Users", PathPrefix="/people/"), "UserName") == ["ana"]

# Simulation.
PROD = "arn:aws:ecs:us-east-1:000000000000:service/prod/web"
deny = policy("ecs:ListTasks", Effect="Deny", Sid="Office", Condition={"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}})
iam.put_group_policy(GroupName="team", PolicyName="office", PolicyDocument=deny)
ana = {"PolicySourceArn": f"{ACCOUNT}:user/people/ana"}
results = paged("simulate_principal_policy", "EvaluationResults", **ana, ActionNames=["ecs:ListServices", "ecs:ListTasks", "s3:GetObject"])
assert names(results, "EvalDecision") == ["allowed", "explicitDeny", "implicitDeny"], results
[statement] = results[1]["MatchedStatements"]
assert (statement["SourcePolicyId"], statement["SourcePolicyType"], statement["StartPosition"]) == ("office", "group", {"Line": 1, "Column": 41}), statement
assert names(results, "MissingContextValues") == [[], ["aws:SourceIp"], []], results
assert iam.get_context_keys_for_principal_policy(**ana)["ContextKeyNames"] == ["aws:SourceIp"]
assert iam.get_context_keys_for_custom_policy(PolicyInputList=[deny])["ContextKeyNames"] == ["aws:SourceIp"]
office = [{"ContextKeyName": "aws:SourceIp", "ContextKeyValues": ["10.1.1.1"], "ContextKeyType": "ip"}]
[result] = iam.simulate_principal_policy(**ana, ActionNames=["ecs:ListTasks"], ContextEntries=office)["EvaluationResults"]
assert result["EvalDecision"] == "allowed", result
results = iam.simulate_custom_policy(
    PolicyInputList=[policy("ecs:*")], PermissionsBoundaryPolicyInputList=[policy("*", Resource=PROD)], ActionNames=["ecs:UpdateService"], ResourceArns=[PROD, PROD + "2"]
)["EvaluationResults"]
assert [(it["EvalDecision"], it["PermissionsBoundaryDecisionDetail"]["AllowedByPermissionsBoundary"]) for it in results] == [("allowed", True), ("implicitDeny", False)]
refused("InvalidInput", iam.simulate_custom_policy, PolicyInputList=["{}"], ActionNames=["ecs:RunTask"])
refused("NoSuchEntity", iam.simulate_principal_policy, PolicySourceArn=f"{ACCOUNT}:role/none", ActionNames=["ecs:RunTask"])
iam.delete_group_policy(GroupName="team", PolicyName="office")

# Resource policies of secrets.
secrets.create_secret(Name="db", SecretString="s")
shared = policy("secretsmanager:GetSecretValue", Principal={"AWS": ana["PolicySourceArn"]})
public = policy("secretsmanager:GetSecretValue", Principal="*")
[result] = iam.simulate_principal_policy(**ana, ActionNames=["secretsmanager:GetSecretValue"], ResourcePolicy=shared)["EvaluationResults"]
assert result["MatchedStatements"][0]["SourcePolicyType"] == "resource", result
assert [secrets.validate_resource_policy(ResourcePolicy=it)["PolicyValidationPassed"] for it in (shared, public)] == [True, False]
refused("PublicPolicyException", secrets.put_resource_policy, SecretId="db", ResourcePolicy=public, BlockPublicPolicy=True)
refused("MalformedPolicyDocumentException", secrets.put_resource_policy, SecretId="db", ResourcePolicy=policy())
secrets.put_resource_policy(SecretId="db", ResourcePolicy=shared, BlockPublicPolicy=True)
secrets.put_secret_value(SecretId="db", SecretString="t")
assert secrets.get_resource_policy(SecretId="db")["ResourcePolicy"] == shared
secrets.delete_resource_policy(SecretId="db")
assert "ResourcePolicy" not in secrets.get_resource_policy(SecretId="db")

# Everything can be deleted, with the checks of Terraform's force_destroy.
assert iam.list_mfa_devices(UserName="ana")["MFADevices"] == iam.list_virtual_mfa_devices()["VirtualMFADevices"] == []
assert iam.list_ssh_public_keys(UserName="ana")["SSHPublicKeys"] == iam.list_signing_certificates(UserName="ana")["Certificates"] == []
assert iam.list_service_specific_credentials(UserName="ana")["ServiceSpecificCredentials"] == []
refused("NoSuchEntity", iam.get_login_profile, UserName="ana")
refused("NoSuchEntity", iam.delete_login_profile, UserName="ana")
for key in keys:
    iam.delete_access_key(UserName="ana", AccessKeyId=key)
for user in ("ana", "other"):
    iam.remove_user_from_group(GroupName="team", UserName=user)
iam.remove_role_from_instance_profile(**profile, RoleName="one")
iam.delete_instance_profile(**profile)
for kind, name in KINDS.items():
    for attached in (arn, UNKNOWN):
        getattr(iam, f"detach_{kind}_policy")(**name, PolicyArn=attached)
    for inline in ("a", "b"):
        getattr(iam, f"delete_{kind}_policy")(**name, PolicyName=inline)
    getattr(iam, f"delete_{kind}")(**name)
    refused("NoSuchEntity", getattr(iam, f"get_{kind}"), **name)
iam.delete_policy(PolicyArn=arn)
assert iam.list_policies(Scope="Local")["Policies"] == []
