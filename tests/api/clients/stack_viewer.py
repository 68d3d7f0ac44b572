"""A caller who may only describe stacks sees no value of Parameter Store, and no part of a NoEcho value."""

from access import allow, user
from stack import cfn, create, group, outputs, ssm, template, update

ssm.put_parameter(Name="/licence", Type="String", Value="stored-licence")
PARAMETERS = {
    "Login": {"Type": "String", "NoEcho": True, "Default": "ada:open*sesame:tail"},
    "Licence": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/licence"},
}
part = {"Fn::Select": [1, {"Fn::Split": [":", {"Ref": "Login"}]}]}
shown = {"Part": part, "Stored": {"Fn::Sub": "is ${Licence}"}, "Resolved": "is {{resolve:ssm:/licence}}", "Plain": "public"}
sections = {"Parameters": PARAMETERS, "Outputs": {name: {"Value": value, "Export": {"Name": name}} for name, value in shown.items()}}
own = create("shop", template({"Logs": group()}, **sections))
assert outputs(own) == {"Part": "open*sesame", "Stored": "is stored-licence", "Resolved": "is stored-licence", "Plain": "public"}
assert "stored-licence" in str(own["Parameters"])

# The error of this resource quotes its property.
broken = {"Type": "AWS::EC2::VPC", "Properties": {"CidrBlock": part}}
update("shop", template({"Logs": group(), "Broken": broken}, **sections), "UPDATE_ROLLBACK_COMPLETE")
change = cfn.create_change_set(StackName="shop", ChangeSetName="next", TemplateBody=template({"Other": group()}, **sections))["Id"]

viewer = user("viewer", allow(["cloudformation:Describe*", "cloudformation:List*"]))("cloudformation")
[stack] = viewer.describe_stacks()["Stacks"]
assert outputs(stack) == {"Part": "****", "Stored": "****", "Resolved": "****", "Plain": "public"}
failures = viewer.describe_events(StackName="shop", Filters={"FailedEvents": True})["OperationEvents"]
assert ["'****' is not a valid" in it["ResourceStatusReason"] for it in failures] == [True], failures
seen = str([stack, viewer.list_exports(), viewer.describe_stack_events(StackName="shop"), viewer.describe_change_set(ChangeSetName=change)])
assert "sesame" not in seen and "stored-licence" not in seen, seen
