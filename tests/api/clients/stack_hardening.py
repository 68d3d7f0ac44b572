"""KMS keys, encryption and versioning are rejected until the installation ignores them. Then they read back, and events say so."""

import os
import subprocess

from berth import client, refused
from stack import cfn, create, delete, events, invalid, template

kms, rds, ecr = client("kms"), client("rds"), client("ecr")
ARN = {"Fn::GetAtt": "Key.Arn"}
EXEC = {"KmsKeyId": ARN, "Logging": "OVERRIDE", "LogConfiguration": {"CloudWatchLogGroupName": "exec", "CloudWatchEncryptionEnabled": True}}
API_KEY = {"ApiKeyAuthParameters": {"ApiKeyName": "key", "ApiKeyValue": "value"}}
RESOURCES = {
    "Key": ("KMS::Key", {"EnableKeyRotation": True}, "Not created"),
    "Alias": ("KMS::Alias", {"AliasName": "alias/shop", "TargetKeyId": {"Ref": "Key"}}, "Not created"),
    "Bucket": ("S3::Bucket", {"VersioningConfiguration": {"Status": "Enabled"}}, "Versioning and KMS are left out"),
    "Cluster": ("ECS::Cluster", {"Configuration": {"ExecuteCommandConfiguration": EXEC}}, "KmsKeyId, CloudWatchEncryptionEnabled"),
    "Images": ("ECR::Repository", {"EncryptionConfiguration": {"EncryptionType": "KMS", "KmsKey": ARN}}, "EncryptionType"),
    "Topic": ("SNS::Topic", {"KmsMasterKeyId": ARN}, "KmsMasterKeyId"),
    "Logs": ("Logs::LogGroup", {"KmsKeyId": ARN}, "KmsKeyId"),
    "Bus": ("Events::EventBus", {"Name": "shop", "KmsKeyIdentifier": ARN}, "KmsKeyIdentifier"),
    "Connection": ("Events::Connection", {"AuthorizationType": "API_KEY", "AuthParameters": API_KEY, "KmsKeyIdentifier": ARN}, "KmsKeyIdentifier"),
}
BODY = template({name: {"Type": f"AWS::{kind}", "Properties": properties} for name, (kind, properties, _) in RESOURCES.items()})

invalid("berth stack hardening ignore", cfn.create_stack, StackName="shop", TemplateBody=BODY)
with_own_key = {"Logs": {"Type": "AWS::Logs::LogGroup", "Properties": {"KmsKeyId": "alias/logs"}}}
invalid("berth stack hardening ignore", cfn.create_stack, StackName="logs", TemplateBody=template(with_own_key))
refused("InvalidParameterException", kms.create_key)
subprocess.run([os.environ["BERTH"], "stack", "hardening", "ignore"], check=True)
create("shop", BODY)
notes = {it["LogicalResourceId"]: it.get("ResourceStatusReason", "") for it in events("shop")}
assert all(note in notes[name] for name, (_, _, note) in RESOURCES.items()), notes
assert ":key/shop-Key" in ecr.describe_repositories()["repositories"][0]["encryptionConfiguration"]["kmsKey"]

key = kms.create_key(Description="logs")["KeyMetadata"]
kms.create_alias(AliasName="alias/logs", TargetKeyId=key["Arn"])
assert kms.describe_key(KeyId="alias/logs")["KeyMetadata"] == key
refused("UnsupportedService", kms.encrypt, KeyId=key["KeyId"], Plaintext=b"x")

# What exists can still be removed.
subprocess.run([os.environ["BERTH"], "stack", "hardening", "reject"], check=True)
refused("InvalidParameterException", kms.create_key)
kms.schedule_key_deletion(KeyId=key["KeyId"])
assert kms.list_keys()["Keys"] == kms.list_aliases()["Aliases"] == []
delete("shop")

made = rds.create_db_subnet_group(DBSubnetGroupName="spare", DBSubnetGroupDescription="spare", SubnetIds=["a", "b"], Tags=[{"Key": "team", "Value": "shop"}])
assert [it["SubnetIdentifier"] for it in rds.describe_db_subnet_groups()["DBSubnetGroups"][0]["Subnets"]] == ["a", "b"]
assert rds.list_tags_for_resource(ResourceName=made["DBSubnetGroup"]["DBSubnetGroupArn"])["TagList"] == [{"Key": "team", "Value": "shop"}]
rds.delete_db_subnet_group(DBSubnetGroupName="spare")
refused("DBSubnetGroupNotFoundFault", rds.describe_db_subnet_groups, DBSubnetGroupName="spare")
