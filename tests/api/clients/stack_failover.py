"""Creates a stack of resources without natural names while the leader is killed, which the file KILLED signals."""

import os
import pathlib

import boto3
from berth import until
from stack import cfn, delete, ecs, ends, group, groups, patient, template

ec2 = boto3.client("ec2", config=patient)
CHAINS, LINKS = 8, 4
KINDS = {
    "Task": {"Type": "AWS::ECS::TaskDefinition", "Properties": {"Family": "many", "ContainerDefinitions": [{"Name": "main", "Image": "none", "Memory": 8}]}},
    "Gateway": {"Type": "AWS::EC2::InternetGateway"},
    "Logs": group(),
}


def counts():
    revisions = ecs.list_task_definitions(familyPrefix="many", status="ACTIVE")["taskDefinitionArns"]
    return len(revisions), len(ec2.describe_internet_gateways()["InternetGateways"]), len(groups())


resources = {}
for chain in range(CHAINS):
    previous = []
    for link in range(LINKS):
        for kind, resource in KINDS.items():
            resources[f"{kind}{chain}x{link}"] = resource | {"DependsOn": previous}
            previous = [f"{kind}{chain}x{link}"]

before = counts()
cfn.create_stack(StackName="many", TemplateBody=template(resources), ClientRequestToken="once")
until("the leader is killed", pathlib.Path(os.environ["KILLED"]).exists, seconds=180)
ends("many", "CREATE_COMPLETE")
assert counts() == tuple(count + CHAINS * LINKS for count in before), (before, counts())
delete("many")
assert counts() == before, (before, counts())
