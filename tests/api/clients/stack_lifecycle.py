"""One stack through change sets, updates, rollbacks and deletion."""

import json
import os
import subprocess

from berth import client, until
from stack import cfn, create, delete, describe, ecs, ends, events, fails, group, groups, invalid, last_operation, logs, outputs, parameter, template, update, values

YAML = """\
Parameters:
  Group: {Type: String, Default: first}
  Password: {Type: String, NoEcho: true}\r
Resources:
  Logs:
    Type: AWS::Logs::LogGroup
    Properties: {LogGroupName: !Ref Group}
  Pointer:
    Type: AWS::SSM::Parameter
    Properties: {Name: /s/pointer, Type: String, Value: !Sub "<${Logs}> & ${Password}"}
  Archive:
    Type: AWS::Logs::LogGroup
    DeletionPolicy: Retain
    Properties: {LogGroupName: archive}
Outputs:
  Group: {Value: !Ref Logs}
"""
TAKEN = "  Taken: {Type: AWS::Logs::LogGroup, DependsOn: Pointer, Properties: {LogGroupName: taken}}\nOutputs:"
SHOP = {"StackName": "shop"}
SAME_PASSWORD = {"ParameterKey": "Password", "UsePreviousValue": True}


def named(name):
    return {"Parameters": [SAME_PASSWORD, {"ParameterKey": "Group", "ParameterValue": name}]}


def change_set(body, **more):
    made = cfn.create_change_set(**SHOP, ChangeSetName="next", TemplateBody=body, **more)
    return cfn.describe_change_set(ChangeSetName=made["Id"])


def changes(described):
    return {(it["LogicalResourceId"], it["Action"], it.get("Replacement")) for it in (one["ResourceChange"] for one in described["Changes"])}


def berth(*arguments):
    keys = {f"BERTH_{name}": os.environ[f"AWS_{name}"] for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY")}
    return subprocess.run([os.environ["BERTH"], "stack", *arguments], env=os.environ | keys, capture_output=True, text=True, check=False)


# Problems are found together, before anything is created.
invalid("Stack with id shop does not exist", cfn.describe_stacks, **SHOP)
invalid("Stack [shop] does not exist", cfn.describe_stack_events, **SHOP)
invalid("Parameters: [Password] must have values", cfn.create_stack, **SHOP, TemplateBody=YAML)
invalid("use TemplateURL", cfn.create_stack, **SHOP, TemplateBody=YAML + "#" * 60000)
role = template({"Role": {"Type": "AWS::IAM::Role", "Properties": {"AssumeRolePolicyDocument": {}}}})
fails("InsufficientCapabilitiesException", ["CAPABILITY_IAM"], cfn.create_stack, **SHOP, TemplateBody=role)
typo = {"Type": "AWS::Logs::LogGroup", "Properties": {"Retension": 7}}
broken = template({"Db": {"Type": "AWS::RDS::DBInstance"}, "A": group(DependsOn="B"), "B": group(DependsOn="A"), "Typo": typo})
problems = ["Db: The resource type AWS::RDS::DBInstance is not supported", "Circular dependency between resources: [A, B]", "Typo: The property Retension"]
fails("ValidationError", problems, cfn.create_stack, **SHOP, TemplateBody=broken)
failed = change_set(broken, ChangeSetType="CREATE")
assert failed["Status"] == "FAILED" and all(problem in failed["StatusReason"] for problem in problems), failed
fails("InvalidChangeSetStatus", ["FAILED"], cfn.execute_change_set, ChangeSetName=failed["ChangeSetId"])
assert describe("shop")["StackStatus"] == "REVIEW_IN_PROGRESS" and groups() == set()
for _ in range(2):
    cfn.delete_change_set(**SHOP, ChangeSetName="next")
fails("ChangeSetNotFound", [], cfn.describe_change_set, **SHOP, ChangeSetName="next")

first = change_set(YAML, ChangeSetType="CREATE", Parameters=[{"ParameterKey": "Password", "ParameterValue": "hunter2"}])
assert changes(first) == {(name, "Add", None) for name in ("Logs", "Pointer", "Archive")}
assert [it["ChangeSetName"] for it in cfn.list_change_sets(**SHOP)["Summaries"]] == ["next"]
for _ in range(2):
    cfn.execute_change_set(**SHOP, ChangeSetName="next", ClientRequestToken="once")
stack = ends("shop", "CREATE_COMPLETE")
assert outputs(stack) == {"Group": "first"} and values() == {"pointer": "<first> & hunter2"}
assert {it["ParameterKey"]: it["ParameterValue"] for it in stack["Parameters"]} == {"Group": "first", "Password": "****"}
assert cfn.get_template(**SHOP)["TemplateBody"] == YAML
assert [it["ParameterKey"] for it in cfn.get_template_summary(**SHOP)["Parameters"] if it["NoEcho"]] == ["Password"]
assert len(cfn.validate_template(TemplateBody=YAML)["Parameters"]) == 2
assert cfn.describe_stack_resource(**SHOP, LogicalResourceId="Logs")["StackResourceDetail"]["PhysicalResourceId"] == "first"
assert len(cfn.describe_stack_resources(PhysicalResourceId="archive")["StackResources"]) == 3
assert len({event["EventId"] for event in events("shop")}) == len(events("shop"))
fails("AlreadyExistsException", ["shop"], cfn.create_stack, **SHOP, TemplateBody=YAML)
invalid("No updates are to be performed.", cfn.update_stack, **SHOP, UsePreviousTemplate=True, **named("first"))
assert change_set(YAML, **named("first"))["StatusReason"].startswith("The submitted information didn't contain changes.")
cfn.delete_change_set(**SHOP, ChangeSetName="next")

# A replacement: the new resource, then what refers to it, and the old one last.
assert changes(change_set(YAML, **named("second"))) == {("Logs", "Modify", "True"), ("Pointer", "Modify", "False")}
cfn.execute_change_set(**SHOP, ChangeSetName="next")
ends("shop", "UPDATE_COMPLETE")
done = [event for event in last_operation("shop") if event[1].endswith("COMPLETE")]
assert done == [("Logs", "UPDATE_COMPLETE"), ("Pointer", "UPDATE_COMPLETE"), ("Logs", "DELETE_COMPLETE"), ("shop", "UPDATE_COMPLETE")], done
assert groups() == {"second", "archive"} and values() == {"pointer": "<second> & hunter2"}

# A rollback restores the replaced resource itself, and leaves alone what belongs to somebody else.
logs.create_log_group(logGroupName="taken")
logs.create_log_stream(logGroupName="second", logStreamName="data")
failing = YAML.replace("Outputs:", TAKEN)
stack = update("shop", failing, "UPDATE_ROLLBACK_COMPLETE", **named("third"))
assert "[Taken]" in stack["StackStatusReason"] and outputs(stack) == {"Group": "second"}, stack
assert groups() == {"second", "archive", "taken"} and values() == {"pointer": "<second> & hunter2"}
assert len(logs.describe_log_streams(logGroupName="second")["logStreams"]) == 1
assert cfn.get_template(**SHOP)["TemplateBody"] == YAML
followed = berth("events", "shop", "--follow")
assert followed.returncode == 5 and "CREATE_FAILED" in followed.stdout and "CREATE_COMPLETE" not in followed.stdout, followed
assert "UPDATE_ROLLBACK_COMPLETE" in berth("list").stdout and "AWS::SSM::Parameter" in berth("describe", "shop").stdout
assert len(json.loads(berth("describe", "shop", "-o", "json").stdout)["resources"]) == 3

# Without a rollback the stack stops, and can be rolled back later or continued.
update("shop", failing, "UPDATE_FAILED", DisableRollback=True, **named("third"))
assert {"second", "third"} <= groups()
cfn.rollback_stack(**SHOP)
ends("shop", "UPDATE_ROLLBACK_COMPLETE")
assert groups() == {"second", "archive", "taken"}
update("shop", failing, "UPDATE_FAILED", DisableRollback=True, **named("third"))
logs.delete_log_group(logGroupName="taken")
update("shop", failing, Tags=[{"Key": "team", "Value": "web"}], **named("third"))
assert groups() == {"third", "archive", "taken"}
assert logs.list_tags_log_group(logGroupName="archive")["tags"]["team"] == "web"
assert update("shop", YAML, **named("third"))["Tags"] == [{"Key": "team", "Value": "web"}]
assert update("shop", YAML, Tags=[], **named("third"))["Tags"] == [] and "taken" not in groups()
assert "team" not in logs.list_tags_log_group(logGroupName="archive")["tags"]

cfn.update_termination_protection(**SHOP, EnableTerminationProtection=True)
invalid("TerminationProtection", cfn.delete_stack, **SHOP)
cfn.update_termination_protection(**SHOP, EnableTerminationProtection=False)
arn = delete("shop")["StackId"]
assert groups() == {"archive"} and values() == {} and ("Archive", "DELETE_SKIPPED") in last_operation(arn)
assert [it["StackName"] for it in cfn.list_stacks(StackStatusFilter=["DELETE_COMPLETE"])["StackSummaries"]] == ["shop"]
cfn.delete_stack(**SHOP)

# A failed creation.
clash = template({"Made": parameter("/s/made", "x"), "Clash": group("archive", DependsOn="Made")})
create("clash", clash, "ROLLBACK_COMPLETE")
assert groups() == {"archive"} and values() == {}
invalid("ROLLBACK_COMPLETE state", cfn.update_stack, StackName="clash", TemplateBody=clash)
delete("clash")
create("clash", clash, "DELETE_COMPLETE", OnFailure="DELETE")

# A service without hosts waits. An update is cancelled, and a creation is deleted, without waiting for it.
container = {"Name": "main", "Image": "none", "Memory": 8}
base = {"Cluster": {"Type": "AWS::ECS::Cluster"}, "Task": {"Type": "AWS::ECS::TaskDefinition", "Properties": {"ContainerDefinitions": [container]}}}
service = {"Type": "AWS::ECS::Service", "Properties": {"Cluster": {"Ref": "Cluster"}, "TaskDefinition": {"Ref": "Task"}, "LaunchType": "EC2"}}


def waits(name):
    def has_service():
        resources = cfn.list_stack_resources(StackName=name)["StackResourceSummaries"]
        return any(it["LogicalResourceId"] == "Service" and "PhysicalResourceId" in it for it in resources)

    until("the service exists", has_service)


clusters = ecs.list_clusters()["clusterArns"]
create("slow", template(base))
cfn.update_stack(StackName="slow", TemplateBody=template(base | {"Service": service}))
waits("slow")
invalid("UPDATE_IN_PROGRESS", cfn.delete_stack, StackName="slow")
cfn.cancel_update_stack(StackName="slow")
assert "cancelled" in ends("slow", "UPDATE_ROLLBACK_COMPLETE")["StackStatusReason"]
cfn.create_stack(StackName="hasty", TemplateBody=template(base | {"Service": service}))
waits("hasty")
delete("hasty")
delete("slow")
assert ecs.list_clusters()["clusterArns"] == clusters

# A dynamic reference is resolved in the call, and shows nowhere.
client("secretsmanager").create_secret(Name="db", SecretString='{"password": "hunter2!"}')
reference = "{{resolve:secretsmanager:db:SecretString:password}}"
create("secret", template({"Copy": parameter("/s/copy", f"is {reference}")}))
assert values() == {"copy": "is hunter2!"}
wrong = {"Type": "AWS::ECS::TaskDefinition", "Properties": {"NetworkMode": reference, "ContainerDefinitions": [container]}}
assert "****" in create("leak", template({"Task": wrong}), "ROLLBACK_COMPLETE")["StackStatusReason"]
assert "hunter2" not in str(events("leak"))
