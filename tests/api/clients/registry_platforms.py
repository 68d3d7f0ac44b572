"""The platforms of pushed images decide whether a task is placed on the simulated host, which is x86_64."""

from berth import client
from oci import Image, Index, Registry

ecr, ecs = client("ecr"), client()
registry = Registry.of(ecr)
uri = ecr.create_repository(repositoryName="web")["repository"]["repositoryUri"]


def failures(tag, image):
    registry.push("web", image, tag)
    ecs.register_task_definition(family=tag, containerDefinitions=[{"name": "app", "image": f"{uri}:{tag}", "memory": 32}])
    return [failure["reason"] for failure in ecs.run_task(taskDefinition=tag)["failures"]]


assert failures("arm", Image(b"arm", "arm64")) == ["ATTRIBUTE"]
assert failures("amd", Image(b"amd")) == []
assert failures("both", Index("both")) == []
