"""Exports, nested stacks, and the principal that a stack acts as."""

import os

from access import allow, arn, document, iam, role, user
from berth import client, until
from stack import cfn, create, delete, describe, ends, fails, group, groups, invalid, logs, outputs, parameter, ssm, template, update, values

s3 = client("s3")
s3.create_bucket(Bucket="templates")


def upload(key, body):
    s3.put_object(Bucket="templates", Key=key, Body=body)
    return f"https://templates.s3.amazonaws.com/{key}"


def exporting(value):
    return template({"Logs": group()}, Outputs={"Net": {"Value": value, "Export": {"Name": "net"}}})


# An export that is in use can neither change nor go.
ssm.put_parameter(Name="/version", Type="String", Value="7")
parts = [{"Fn::ImportValue": "net"}, {"Fn::GetStackOutput": {"StackName": "base", "OutputName": "Net"}}, {"Ref": "Version"}]
importing = template(
    {"Copy": parameter("/s/copy", {"Fn::Join": [" ", [*parts, {"Fn::Select": [1, {"Fn::GetAZs": ""}]}]]})},
    Parameters={"Version": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/version"}},
)
invalid("No export named net found", cfn.create_stack, StackName="app", TemplateBody=importing)
create("base", exporting("one"))
invalid("already exported by stack base", cfn.create_stack, StackName="twin", TemplateBody=exporting("two"))
assert create("app", importing)["Parameters"][0]["ResolvedValue"] == "7" and values() == {"copy": "one one 7 us-east-1b"}
assert [(it["Name"], it["Value"]) for it in cfn.list_exports()["Exports"]] == [("net", "one")]
assert cfn.list_imports(ExportName="net")["Imports"] == ["app"]
invalid("cannot be updated as it is in use by app", cfn.update_stack, StackName="base", TemplateBody=exporting("two"))
invalid("cannot be deleted as it is in use by app", cfn.delete_stack, StackName="base")
ssm.put_parameter(Name="/version", Type="String", Value="8", Overwrite=True)
update("app", importing)
assert values() == {"copy": "one one 8 us-east-1b"}
delete("app")
delete("base")

# A nested stack keeps what it replaced until its parent has succeeded.
child = template({"Logs": group({"Ref": "Name"})}, Parameters={"Name": {"Type": "String"}}, Outputs={"Name": {"Value": {"Ref": "Logs"}}})
url = upload("child.json", child)


def parent(name, child_url=url, **more):
    nested = {"Type": "AWS::CloudFormation::Stack", "Properties": {"TemplateURL": child_url, "Parameters": {"Name": name}}}
    return template({"Child": nested, "Copy": parameter("/s/copy", {"Fn::GetAtt": "Child.Outputs.Name"})} | more, Outputs={"Child": {"Value": {"Ref": "Child"}}})


unsupported = upload("queue.json", template({"Queue": {"Type": "AWS::SQS::Queue"}}))
invalid("Child/Queue: The resource type", cfn.create_stack, StackName="root", TemplateBody=parent("one", unsupported))
root = create("root", parent("one"))
nested = outputs(root)["Child"]
assert describe(nested)["ParentId"] == root["StackId"] and values() == {"copy": "one"}
logs.create_log_stream(logGroupName="one", logStreamName="data")
logs.create_log_group(logGroupName="taken")
update("root", parent("two", Clash=group("taken", DependsOn="Copy")), "UPDATE_ROLLBACK_COMPLETE")
ends(nested, "UPDATE_ROLLBACK_COMPLETE")
assert groups() == {"one", "taken"} and values() == {"copy": "one"}
assert "[Logs]" in update("root", parent("taken"), "UPDATE_ROLLBACK_COMPLETE")["StackStatusReason"]
ends(nested, "UPDATE_ROLLBACK_COMPLETE")
assert len(logs.describe_log_streams(logGroupName="one")["logStreams"]) == 1
update("root", parent("two"))
ends(nested, "UPDATE_COMPLETE")
assert groups() == {"two", "taken"} and values() == {"copy": "two"}
delete("root")
assert describe(nested)["StackStatus"] == "DELETE_COMPLETE" and groups() == {"taken"}
endless = "https://templates.s3.amazonaws.com/self.json"
upload("self.json", template({"Me": {"Type": "AWS::CloudFormation::Stack", "Properties": {"TemplateURL": endless}}}))
cfn.create_stack(StackName="endless", TemplateURL=f"{os.environ['AWS_ENDPOINT_URL']}/templates/self.json")
assert "nested at most" in ends("endless", "ROLLBACK_COMPLETE")["StackStatusReason"]

# A stack has its caller's rights, or those of a role that the caller may pass.
mine = user("ann", allow("cloudformation:*", arn("cloudformation", "stack/ann-*/*")), allow("iam:PassRole", arn("iam", "role/builder")))("cloudformation")
SERVICE = {"Service": "cloudformation.amazonaws.com"}
builder, powerful = role("builder", SERVICE, allow("ssm:*")), role("powerful", SERVICE, allow("*"))
ONE = {"StackName": "ann-1", "TemplateBody": template({"Value": parameter("/s/value", "1")})}
fails("AccessDenied", ["cloudformation:CreateStack"], mine.create_stack, **ONE | {"StackName": "bob-1"})
fails("AccessDenied", ["iam:PassRole"], mine.create_stack, **ONE, RoleARN=powerful)
fails("AccessDenied", ["s3:GetObject"], mine.create_stack, StackName="ann-1", TemplateURL=url)
fails("AccessDenied", ["cloudformation:GetTemplate"], mine.get_template, StackName="endless")
invalid("trust policy", cfn.create_stack, **ONE, RoleARN=role("other", {"Service": "events.amazonaws.com"}, allow("*")))
mine.create_stack(**ONE)
assert "user/ann is not authorized to perform: ssm:" in ends("ann-1", "ROLLBACK_COMPLETE")["StackStatusReason"]
delete("ann-1")
mine.create_stack(**ONE, RoleARN=builder)
assert ends("ann-1", "CREATE_COMPLETE")["RoleARN"] == builder and values() == {"value": "1"}

# A role that loses its rights fails the rollback and the deletion. Both can be continued.
iam.put_role_policy(RoleName="builder", PolicyName="deny", PolicyDocument=document(allow(["ssm:PutParameter", "ssm:DeleteParameter*"], effect="Deny")))
update("ann-1", template({"Value": parameter("/s/value", "2")}), "UPDATE_ROLLBACK_FAILED")
invalid("Resource Valve does not exist", cfn.continue_update_rollback, StackName="ann-1", ResourcesToSkip=["Valve"])
cfn.continue_update_rollback(StackName="ann-1", ResourcesToSkip=["Value"])
ends("ann-1", "UPDATE_ROLLBACK_COMPLETE")
assert "[Value]" in delete("ann-1", "DELETE_FAILED")["StackStatusReason"]
delete("ann-1", RetainResources=["Value"])
assert values() == {"value": "1"}
until("the nested stacks are gone", lambda: [it["StackName"] for it in cfn.describe_stacks()["Stacks"]] == ["endless"])
