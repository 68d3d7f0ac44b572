"""Containers and stacks that are given marked secrets, and fail in ways that quote them."""

import json
import os
import subprocess
from typing import Any

from berth import client, until
from secret_marks import b64, berth, call, drive, mark, values, view
from secret_peer import HOST
from stack import create, describe, ecs, ends, group, invalid, outputs, parameter, ssm, template, update

s3 = client("s3")


def secret(name: str, value: str) -> str:
    return call("secretsmanager.CreateSecret", Name=name, SecretString=value)["ARN"]


def run(family: str, script: str, **more: Any) -> str:
    container = {"name": "main", "image": "berth-shell:1", "memory": 32, "stopTimeout": 2, "command": ["sh", "-c", script]}
    ecs.register_task_definition(family=family, containerDefinitions=[container | more], executionRoleArn="tasks", taskRoleArn="tasks")
    return ecs.run_task(taskDefinition=family, enableExecuteCommand=True)["tasks"][0]["taskArn"]


def reaches(task: str, status: str) -> str:
    until(f"{task} is {status}", lambda: ecs.describe_tasks(tasks=[task])["tasks"][0]["lastStatus"] == status, seconds=180)
    assert view("ecs.DescribeTasks", tasks=[task])
    return berth("task", "describe", task)


def containers() -> None:
    trust = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}
    call("iam.CreateRole", RoleName="tasks", AssumeRolePolicyDocument=json.dumps({"Statement": [trust]}))
    policy = {"Statement": [{"Effect": "Allow", "Action": ["s3:*", "secretsmanager:*", "ssmmessages:*"], "Resource": "*"}]}
    call("iam.PutRolePolicy", RoleName="tasks", PolicyName="read", PolicyDocument=json.dumps(policy))
    s3.put_object(Bucket="files", Key="app.env", Body=f"FROM_FILE={mark('env-file')}\n")
    login = secret("login", json.dumps({"username": "ada", "password": mark("registry")}))

    def named(name: str, value: str) -> list[dict]:
        return [{"name": name, "valueFrom": secret("task{n}", value)}]

    def syslog(option: str, value: str) -> dict:
        return {"logDriver": "syslog", "secretOptions": named(option, value)}

    failing = [
        run("create", "true", logConfiguration=syslog("syslog-address", mark("address") + "://%")),
        run("start", "true", secrets=named("KEY", mark("nul") + "\0")),
        run("pull", "true", image=f"{HOST}/private:1", repositoryCredentials={"credentialsParameter": login}),
    ]
    crash = run(
        "crash",
        'read -r key </run/secrets/key; echo "cannot use $URL $FROM_FILE $key ${URL#*app:}"; exit 1',
        secrets=named("URL", f"postgres://app:{mark('url')}@db") + named("/run/secrets/key", mark("file") + "\n"),
        environmentFiles=[{"type": "s3", "value": "arn:aws:s3:::files/app.env"}],
    )
    task = run("idle", "sleep 600")
    reaches(task, "RUNNING")
    berth("exec", task, "--", "sh", "-c", f"PGPASSWORD={mark('exec')} true")
    # The engine's complaint about this program goes to the caller's own terminal.
    subprocess.run([os.environ["BERTH"], "exec", task, "--", f"PGPASSWORD={mark('program')}"], capture_output=True, check=False)
    assert "run sh ****" in berth("events")
    session = {"task": task, "interactive": True, "command": f"echo {mark('command')}"}
    values.add(ecs.execute_command(**session)["session"]["tokenValue"])
    runtime_id = ecs.describe_tasks(tasks=[task])["tasks"][0]["containers"][0]["runtimeId"]
    values.add(ssm.start_session(Target=f"ecs:default_{task.split('/')[-1]}_{runtime_id}")["TokenValue"])
    ecs.stop_task(task=task)
    for arn, error in zip(failing, ("ContainerError", "ContainerError", "CannotPullContainerError"), strict=True):
        assert error in (text := reaches(arn, "STOPPED")), text
    assert "cannot use **** **** **** ****@db" in (text := reaches(crash, "STOPPED")), text


def nested(name: str, resources: dict, value: Any, **sections: Any) -> dict:
    s3.put_object(Bucket="files", Key=name, Body=template(resources, Parameters={"Given": {"Type": "String"}}, **sections))
    properties = {"TemplateURL": f"https://files.s3.amazonaws.com/{name}", "Parameters": {"Given": value}}
    return {"Type": "AWS::CloudFormation::Stack", "Properties": properties}


def stacks() -> None:
    secret("stack", mark("reference"))
    reference, given = "{{resolve:secretsmanager:stack}}", {"Ref": "Given"}
    hidden = {"Given": {"Type": "String", "NoEcho": True, "Default": mark("default")}}

    # Values reach the resources of nested stacks, and come back through their outputs.
    inner = nested("inner", {"Copy": parameter("/s/inner", given)}, given)
    resources = {
        "Outer": nested("outer", {"Inner": inner}, f"is {reference}", Outputs={"Back": {"Value": given}}),
        "NoEcho": nested("no-echo", {"Copy": parameter("/s/no-echo", given)}, {"Fn::Base64": given}),
        "Plain": nested("plain", {"Logs": group()}, "public", Outputs={"Back": {"Value": given}}),
        "Back": parameter("/s/back", {"Fn::GetAtt": "Outer.Outputs.Back"}),
    }
    body = template(resources, Parameters=hidden, Outputs={"Plain": {"Value": {"Ref": "Plain"}}})
    plain = describe(outputs(create("parent", body))["Plain"])
    assert plain["Parameters"][0]["ParameterValue"] == outputs(plain)["Back"] == "public", plain
    update("parent", body, Parameters=[{"ParameterKey": "Given", "ParameterValue": mark("second")}])
    stored = [ssm.get_parameter(Name=f"/s/{name}")["Parameter"]["Value"] for name in ("inner", "back", "no-echo")]
    assert stored == [f"is {mark('reference')}"] * 2 + [b64(mark("second"))], stored

    # Errors quote a name, and the audit trail shows names.
    wrong = group({"Fn::Sub": "${Given} !"})
    failures = {"own": wrong, "secure": group("{{resolve:ssm-secure:secure}} !"), "child": nested("wrong", {"Logs": wrong}, reference)}
    for name, resource in failures.items():
        create(name, template({"Wrong": resource}, Parameters=hidden), "ROLLBACK_COMPLETE")
    unknown = template({"Logs": group({"Fn::ImportValue": given})}, Parameters=hidden)
    invalid("No export named ****", client("cloudformation").create_stack, StackName="unknown", TemplateBody=unknown)
    call("cloudformation.CreateChangeSet", StackName="parent", ChangeSetName="unknown", TemplateBody=unknown)
    assert view("cloudformation.DescribeChangeSet", StackName="parent", ChangeSetName="unknown")

    call("ssm.PutParameter", Name="public", Type="String", Value="public")
    hidden["Given"]["AllowedPattern"] = "[a-z0-9-]+-right"
    body = template({"Logs": group()}, Parameters=hidden | {"Stored": {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "public"}})
    for operation, more in (("CreateStack", {}), ("UpdateStack", {}), ("CreateChangeSet", {"ChangeSetName": "next"})):
        arguments = [{"ParameterKey": "Given", "ParameterValue": mark(f"{operation.lower()}-right")}]
        drive(f"cloudformation.{operation}", StackName="driven", TemplateBody=body, Parameters=arguments, **more)
        ends("driven", "CREATE_COMPLETE" if operation == "CreateStack" else "UPDATE_COMPLETE")
    drive("cloudformation.ValidateTemplate", TemplateBody=body)
    drive("cloudformation.GetTemplateSummary", TemplateBody=body)
    drive("cloudformation.GetTemplate", StackName="driven")
    for stack in call("cloudformation.ListStacks")["StackSummaries"]:
        for operation in ("DescribeStacks", "DescribeStackEvents", "DescribeStackResources"):
            assert view(f"cloudformation.{operation}", StackName=stack["StackId"])
