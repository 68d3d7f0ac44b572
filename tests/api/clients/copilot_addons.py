"""A Copilot workspace with addons and patches is checked, deployed and deleted, and loses no data unless asked."""

import os
import tempfile
from pathlib import Path

from berth import client
from command_line import berth

WEB = "name: web\ntype: Load Balanced Web Service\nhttp: {path: /}\nvariables: {SHARED: {from_cfn: shop-test-Shared}}\n"
STORAGE = """
Parameters: {App: {Type: String}, Env: {Type: String}, Name: {Type: String}}
Resources:
  Uploads: {Type: 'AWS::S3::Bucket', Properties: {BucketName: uploads, VersioningConfiguration: {Status: Enabled}}}
  Write:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      PolicyDocument: {Version: '2012-10-17', Statement: [{Effect: Allow, Action: 's3:*', Resource: !Sub '${Uploads.Arn}/*'}]}
Outputs: {uploadsName: {Value: !Ref Uploads}, Write: {Value: !Ref Write}}"""
SECRET = "Resources: {Key: {Type: 'AWS::SecretsManager::Secret', Properties: {GenerateSecretString: {}}}}\nOutputs: {APIKey: {Value: !Ref Key}}"
SHARED = """
Parameters: {App: {Type: String}, Env: {Type: String}, Vpc: {Type: String}}
Resources:
  Shared: {Type: 'AWS::S3::Bucket', DeletionPolicy: Retain, Properties: {BucketName: shared}}
  Group: {Type: 'AWS::EC2::SecurityGroup', Properties: {GroupDescription: shared, VpcId: !Ref Vpc}}
Outputs: {Shared: {Value: !Ref Shared, Export: {Name: !Sub '${App}-${Env}-Shared'}}}"""


def write(name: str, text: str) -> None:
    path = Path("copilot", name)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


s3, cfn, elb = client("s3"), client("cloudformation"), client("elbv2")
folder = tempfile.TemporaryDirectory()
os.chdir(folder.name)
write(".workspace", "application: shop")

# All references are checked before the build, which would fail.
certificate = "arn:aws:acm:us-east-1:111122223333:certificate/86eda047-0000-4f93-b666-dd3534b3118c"
foreign_vpc = "{id: vpc-0123456789abcdef0, subnets: {public: [{id: subnet-1}]}}"
vpc = foreign_vpc.replace("subnet-1", client("ec2").describe_subnets()["Subnets"][0]["SubnetId"])
write("environments/test/manifest.yml", f"http: {{public: {{certificates: ['{certificate}']}}}}\nnetwork: {{vpc: {vpc}}}")
write("web/dockerfile", "invalid")
write("web/manifest.yml", WEB + "image: {build: copilot\\web\\Dockerfile, port: 80}\nsecrets: {A: /absent, B: {secretsmanager: 'gone:key::'}}")
write("web/addons/storage.yml", STORAGE)
write("web/addons/more.yml", "Resources: {Orders: {Type: 'AWS::DynamoDB::Table'}}")
errors = berth("apply", 1)
for text in (certificate, "VPC vpc-0123", "parameter /absent", "secret:gone", "exports shop-test-Shared", "Orders: ", "--unversioned-buckets"):
    assert text in errors, (text, errors)

write("environments/test/manifest.yml", f"network: {{vpc: {foreign_vpc}}}")
write("environments/addons/shared.yml", SHARED)
write("environments/addons/addons.parameters.yml", "Parameters: {Vpc: !Ref VPC}")
write("environments/overrides/cfn.patches.yml", "- {op: replace, path: /Resources/HTTPListener/Properties/Port, value: 8080}")
write("web/manifest.yml", WEB + "image: {location: web, port: 80}\ncount: 0\nnlb: {port: 81}\nnetwork: {vpc: {security_groups: [sg-1]}}")
write("web/addons/more.yml", SECRET)
apply = "apply --unversioned-buckets --prune"
notes = berth(apply)
assert "run in the default VPC" in notes and "security group sg-1 does not exist" in notes, notes
assert "No changes" in berth(apply)
definition = client("ecs").describe_task_definition(taskDefinition="shop-test-web")["taskDefinition"]
(container,) = definition["containerDefinitions"]
variables = {it["name"]: it["value"] for it in container["environment"]}
assert (variables["UPLOADS_NAME"], variables["SHARED"], container["secrets"][0]["name"]) == ("uploads", "shared", "API_KEY")
assert len(client("iam").list_attached_role_policies(RoleName=definition["taskRoleArn"].split("/")[-1])["AttachedPolicies"]) == 1
balancers = elb.describe_load_balancers()["LoadBalancers"]
assert {elb.describe_listeners(LoadBalancerArn=it["LoadBalancerArn"])["Listeners"][0]["Port"] for it in balancers} == {81, 8080}

for bucket in ("uploads", "shared"):
    s3.put_object(Bucket=bucket, Key="only-copy", Body=b"1")
renamed = SECRET.replace("{Generate", "{Name: other, Generate")
disabled = SECRET.replace("Properties", "Condition: Never, Properties").split("Outputs")[0] + "Conditions: {Never: !Equals [a, b]}"
for text in (renamed, disabled):
    write("web/addons/more.yml", text)
    assert "would delete data" in berth(apply, 1)
write("web/addons/more.yml", renamed.replace("Properties", "UpdateReplacePolicy: Retain, Properties"))
berth(f"{apply} --dry-run")
write("web/addons/more.yml", "")
assert "the secret" in berth(apply, 1)
berth(f"{apply} --delete-data")
assert not client("secretsmanager").list_secrets()["SecretList"]
write("web/addons/storage.yml", "")
assert "has objects" in berth(f"{apply} --delete-data", 1)
Path("copilot/web/manifest.yml").unlink()
assert "the bucket uploads" in berth(apply, 1)

write("web/manifest.yml", WEB + "image: {build: Dockerfile, port: 80}")
client("ecr").create_repository(repositoryName="default/shop-web")
delete = "apply --env test --delete"
assert "the bucket uploads" in berth(delete, 1)
berth(f"{delete} --delete-data --dry-run")
s3.head_object(Bucket="uploads", Key="only-copy")
berth(f"{delete} --delete-data")
assert not cfn.describe_stacks()["Stacks"] and not client("ecr").describe_repositories()["repositories"]
assert {it["Name"]: s3.list_objects_v2(Bucket=it["Name"])["KeyCount"] for it in s3.list_buckets()["Buckets"]} == {"berth-templates": 0, "shared": 1}
assert "No changes" in berth(delete)

# A certificate that exists only on AWS gives way to one for the alias.
write("environments/test/manifest.yml", f"http: {{public: {{certificates: ['{certificate}']}}}}")
write("web/manifest.yml", "name: web\ntype: Load Balanced Web Service\nhttp: {path: /, alias: shop.test}\nimage: {location: web, port: 80}")
assert "request one for each alias" in berth("apply --env test --dry-run", 1)
client("acm").request_certificate(DomainName="shop.test", ValidationMethod="DNS")
assert "the certificates for the aliases replace it" in berth("apply --env test --dry-run")
