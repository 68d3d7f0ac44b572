"""Tools copy a revision with its tags, and people edit a template with its outputs. The next release undoes both."""

import json
import os
import tempfile
from pathlib import Path

from berth import client
from command_line import berth

ecs, cfn = client(), client("cloudformation")
folder = tempfile.TemporaryDirectory()
os.chdir(folder.name)


def image() -> str:
    arn = ecs.describe_services(services=["web"])["services"][0]["taskDefinition"]
    return ecs.describe_task_definition(taskDefinition=arn)["taskDefinition"]["containerDefinitions"][0]["image"]


def definition(tag: str) -> dict:
    container = {"name": "web", "image": f"shop:{tag}", "portMappings": [{"containerPort": 80}], "healthCheck": {"command": ["true"]}}
    return {"family": "web", "cpu": "0.25 vCPU", "memory": "0.5 GB", "containerDefinitions": [container]}


def apply(tag: str) -> str:
    service = {"serviceName": "web", "taskDefinition": "web", "desiredCount": 0}
    Path("shop.json").write_text(json.dumps({"name": "shop", "taskDefinitions": [definition(tag)], "services": [service]}))
    # A release records what runs when it ends, which must not be a later change by hand.
    return berth("apply -f shop.json --wait")


def copy_first_revision() -> str:
    tags = ecs.describe_task_definition(taskDefinition="web:1", include=["TAGS"])["tags"]
    return ecs.register_task_definition(**definition("hotfix"), tags=tags)["taskDefinition"]["taskDefinitionArn"]


ecs.create_cluster(clusterName="default")
apply("1")
assert "No changes" in apply("1")
ecs.update_service(service="web", taskDefinition=copy_first_revision())
apply("1")
assert image() == "shop:1"

# The copy is only the family's newest revision.
apply("2")
copy_first_revision()
berth("compose -p shop rollback 1")
assert image() == "shop:1"

Path("copilot/api").mkdir(parents=True)
Path("copilot/.workspace").write_text("application: shop")
Path("copilot/api/manifest.yml").write_text("name: api\ntype: Backend Service\nimage: {location: 'api:1'}\ncount: 0")
berth("apply --env test")
assert "No changes" in berth("apply --env test")
template = cfn.get_template(StackName="shop-test-api")["TemplateBody"]
edited = json.dumps(template).replace("api:1", "api:hotfix")
cfn.update_stack(StackName="shop-test-api", TemplateBody=edited, Capabilities=["CAPABILITY_NAMED_IAM"])
cfn.get_waiter("stack_update_complete").wait(StackName="shop-test-api", WaiterConfig={"Delay": 1})
berth("apply --env test")
assert cfn.get_template(StackName="shop-test-api")["TemplateBody"] == template
