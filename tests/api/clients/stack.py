"""What the tests of CloudFormation share."""

import json

import boto3
import botocore.config
import botocore.exceptions
from berth import until

patient = botocore.config.Config(retries={"mode": "standard", "total_max_attempts": 15})
cfn, ecs, logs, ssm = (boto3.client(name, config=patient) for name in ("cloudformation", "ecs", "logs", "ssm"))


def fails(code, texts, call, **request):
    """That a call fails with this code, and a message that contains these texts."""
    try:
        response = call(**request)
    except botocore.exceptions.ClientError as error:
        got = error.response["Error"]
        assert got["Code"] == code and all(text in got["Message"] for text in texts), got
        return
    raise AssertionError(f"accepted: {request}: {response}")


def invalid(text, call, **request):
    fails("ValidationError", [text], call, **request)


def template(resources, **sections):
    return json.dumps({"Resources": resources} | sections)


def parameter(name, value, **attributes):
    return {"Type": "AWS::SSM::Parameter", "Properties": {"Name": name, "Type": "String", "Value": value}} | attributes


def group(name=None, **attributes):
    return {"Type": "AWS::Logs::LogGroup", "Properties": {"LogGroupName": name} if name else {}} | attributes


def describe(name):
    return cfn.describe_stacks(StackName=name)["Stacks"][0]


def events(name):
    """Oldest first."""
    pages = cfn.get_paginator("describe_stack_events").paginate(StackName=name)
    return [event for page in pages for event in page["StackEvents"]][::-1]


def last_operation(name):
    """The logical id and the status of each event of the newest operation."""
    found = events(name)
    return [(it["LogicalResourceId"], it["ResourceStatus"]) for it in found if it.get("OperationId") == found[-1]["OperationId"]]


def ends(name, status):
    until(f"{name} has no operation in progress", lambda: not describe(name)["StackStatus"].endswith("_IN_PROGRESS"), seconds=180)
    stack = describe(name)
    assert stack["StackStatus"] == status, (stack, events(name)[-20:])
    return stack


def create(name, body, status="CREATE_COMPLETE", **more):
    return ends(cfn.create_stack(StackName=name, TemplateBody=body, **more)["StackId"], status)


def update(name, body, status="UPDATE_COMPLETE", **more):
    return ends(cfn.update_stack(StackName=name, TemplateBody=body, **more)["StackId"], status)


def delete(name, status="DELETE_COMPLETE", **more):
    arn = describe(name)["StackId"]
    cfn.delete_stack(StackName=name, **more)
    return ends(arn, status)


def outputs(stack):
    return {output["OutputKey"]: output["OutputValue"] for output in stack.get("Outputs", [])}


def values():
    """The parameters under /s, by the rest of their names."""
    pages = ssm.get_paginator("get_parameters_by_path").paginate(Path="/s")
    return {it["Name"].removeprefix("/s/"): it["Value"] for page in pages for it in page["Parameters"]}


def groups():
    return {it["logGroupName"] for page in logs.get_paginator("describe_log_groups").paginate() for it in page["logGroups"]}
