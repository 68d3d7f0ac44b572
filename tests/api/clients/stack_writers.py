"""The services of one template may share a volume. A service and its replacement may not."""

from typing import Any

from stack import create, ecs, events, template, update

VOLUME = {"Name": "rows", "DockerVolumeConfiguration": {"Scope": "shared", "Autoprovision": True, "Labels": {"berth.volume": "rows"}}}


def service(logical_id: str, name: str, *, writes: bool = True, after: tuple[str, ...] = ()) -> dict[str, Any]:
    mount = {"SourceVolume": "rows", "ContainerPath": "/rows", "ReadOnly": not writes}
    definition = {"ContainerDefinitions": [{"Name": "app", "Image": "app", "Memory": 64, "MountPoints": [mount]}], "Volumes": [VOLUME]}
    properties = {"ServiceName": name, "DesiredCount": 0, "TaskDefinition": {"Ref": f"{logical_id}Definition"}}
    return {
        f"{logical_id}Definition": {"Type": "AWS::ECS::TaskDefinition", "Properties": definition},
        logical_id: {"Type": "AWS::ECS::Service", "Properties": properties, "DependsOn": list(after)},
    }


web, worker = service("Web", "web"), service("Worker", "worker")
create("shop", template(web | worker))
for changed in (
    service("Worker", "renamed"),
    service("Renamed", "renamed"),
    service("Renamed", "renamed") | service("Worker", "worker", writes=False, after=("Renamed",)),
):
    seen = len(events("shop"))
    update("shop", template(web | changed), "UPDATE_ROLLBACK_COMPLETE")
    assert "because service worker does" in str(events("shop")[seen:]), events("shop")[seen:]

# The cure that the failure names.
update("shop", template(web))
update("shop", template(web | service("Worker", "renamed")))
assert sorted(arn.split("/")[-1] for arn in ecs.list_services()["serviceArns"]) == ["renamed", "web"]
