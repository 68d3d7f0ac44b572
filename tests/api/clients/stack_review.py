"""What a change set shows its reviewer, and what it leaves behind."""

import json
from typing import Any

from access import allow, user
from berth import warns
from stack import cfn, create, delete, describe, ends, group, invalid, parameter, template, values


def propose(stack: str, body: str, **more: Any) -> str:
    return cfn.create_change_set(StackName=stack, ChangeSetName="next", TemplateBody=body, **more)["Id"]


def changes(arn: str, caller: Any = cfn, **more: Any) -> dict[str, Any]:
    return {it["ResourceChange"]["LogicalResourceId"]: it["ResourceChange"] for it in caller.describe_change_set(ChangeSetName=arn, **more)["Changes"]}


def details(change: dict[str, Any]) -> list[tuple[Any, ...]]:
    return [(it["ChangeSource"], it.get("CausingEntity"), it["Target"].get("BeforeValue"), it["Target"].get("AfterValue")) for it in change["Details"]]


def body(name: str, **more: Any) -> str:
    resources = {
        "Kept": {"Type": "AWS::Logs::LogGroup", "Properties": {"RetentionInDays": {"Ref": "Days"}}, "Metadata": {"Note": {"Fn::Sub": "${Days} ${Key}"}}},
        "Named": group(name),
        "Name": parameter("/s/name", {"Ref": "Named"}),
        "Days2": parameter("/s/days", {"Fn::GetAtt": "Kept.RetentionInDays"}),
        "Part": parameter("/s/part", {"Fn::Select": [1, {"Fn::Split": [":", {"Ref": "Key"}]}]}),
    }
    return template(resources | more, Parameters={"Days": {"Type": "Number", "Default": 7}, "Key": {"Type": "String", "NoEcho": True, "Default": "a:hunter2"}})


# A mistake creates no stack, and a stack in review does not block its name.
invalid("DependsOn names Typo", propose, stack="shop", body=template({"Logs": group(DependsOn="Typo")}), ChangeSetType="CREATE")
invalid("does not exist", cfn.describe_stacks, StackName="shop")
for mapping in ({"a": "b"}, {"a": {"b": {"c": "d"}}}):
    warns("two levels", cfn.validate_template(TemplateBody=template({"Logs": group()}, Mappings={"M": mapping})))
unchecked = template({"Logs": group()}, Parameters={"P": {"Type": "String", "Default": "a", "AllowedPattern": "[a-"}})
warns("AllowedPattern", cfn.create_change_set(StackName="shop", ChangeSetName="loose", TemplateBody=unchecked, ChangeSetType="CREATE"))
arn = propose("shop", template({"Queue": {"Type": "AWS::SQS::Queue"}}), ChangeSetType="CREATE")
[problem] = cfn.describe_events(StackName="shop", ChangeSetName=arn, Filters={"FailedEvents": True})["OperationEvents"]
assert "AWS::SQS::Queue" in problem["ValidationStatusReason"]
assert cfn.list_hook_results(TargetType="CHANGE_SET", TargetId=arn)["HookResults"] == []
assert "ChangeSetId" not in create("shop", body("one", Gone=group("gone")))

given = [{"ParameterKey": "Days", "ParameterValue": "14"}, {"ParameterKey": "Key", "ParameterValue": "b:hunter22"}]
secret = {"Type": "AWS::SecretsManager::Secret", "Properties": {"SecretString": "literal"}}
arn = propose("shop", body("two", Secret=secret), Parameters=given)
shown, later = changes(arn, IncludePropertyValues=True), "{{changeSet:KNOWN_AFTER_APPLY}}"
assert {name: details(it) for name, it in shown.items() if it["Action"] == "Modify"} == {
    "Kept": [("ParameterReference", "Days", "7", "14")],
    "Named": [("DirectModification", None, "one", "two")],
    "Name": [("ResourceReference", "Named", "one", later)],
    "Days2": [("ResourceAttribute", "Kept.RetentionInDays", "7", later)],
    "Part": [("ParameterReference", "Key", "****", "****")],
}, shown
assert json.loads(shown["Gone"]["BeforeContext"]) == {"Properties": {"LogGroupName": "gone"}} and "AfterContext" not in shown["Gone"]
assert json.loads(shown["Secret"]["AfterContext"]) == {"Properties": {"SecretString": "****"}} and "hunter" not in str(shown)
assert details(changes(arn)["Kept"]) == [("ParameterReference", "Days", None, None)]

# Values come from the template, which a viewer cannot read.
viewer = user("viewer", allow("cloudformation:Describe*"))("cloudformation")
assert changes(arn, viewer, IncludePropertyValues=True) == changes(arn)
metadata = [it.describe_stack_resource(StackName="shop", LogicalResourceId="Kept")["StackResourceDetail"].get("Metadata") for it in (cfn, viewer)]
assert metadata == ['{"Note":"7 ****"}', None], metadata

cfn.execute_change_set(ChangeSetName=arn)
assert ends("shop", "UPDATE_COMPLETE")["ChangeSetId"] == arn and values()["days"] == "14"
deleted = delete("shop")
assert [it["ParameterValue"] for it in deleted["Parameters"]] == ["14", "****"], deleted
assert not cfn.get_template(StackName=deleted["StackId"])["TemplateBody"]

# Dependent stacks can all be reviewed before the first is created.
arn = propose("app", template({"Copy": parameter("/s/copy", {"Fn::ImportValue": "net"})}), ChangeSetType="CREATE")
invalid("No export named net", cfn.execute_change_set, ChangeSetName=arn)
assert describe("app")["StackStatus"] == "REVIEW_IN_PROGRESS"
create("base", template({"Logs": group()}, Outputs={"Net": {"Value": "vpc", "Export": {"Name": "net"}}}))
cfn.execute_change_set(ChangeSetName=arn)
ends("app", "CREATE_COMPLETE")
assert values() == {"copy": "vpc"}
invalid("in use by app", cfn.delete_stack, StackName="base")
