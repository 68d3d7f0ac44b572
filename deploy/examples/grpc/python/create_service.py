"""Deploys a service, follows it, and scales it from one task to two. See docs/reference/api.md."""

import sys

import berth
from berth.admin.v1.watch_pb2 import RESOURCE_KIND_SERVICE, WatchResourcesRequest
from berth.ecs.v1.service_pb2 import CreateServiceRequest, UpdateServiceRequest
from berth.ecs.v1.service_pb2_grpc import ServicesStub
from berth.ecs.v1.task_definition_pb2 import ContainerDefinition, RegisterTaskDefinitionRequest
from berth.ecs.v1.task_definition_pb2_grpc import TaskDefinitionsStub


def main(name: str, image: str) -> None:
    with berth.connect() as channel:
        container = ContainerDefinition(name="app", image=image, memory=64)
        TaskDefinitionsStub(channel).RegisterTaskDefinition(RegisterTaskDefinitionRequest(family=name, container_definitions=[container]))
        services = ServicesStub(channel)
        services.CreateService(CreateServiceRequest(service_name=name, task_definition=name, desired_count=1))

        for response in berth.watch(channel, WatchResourcesRequest(kinds=[RESOURCE_KIND_SERVICE], cluster="default", service=name)):
            for service in (event.service for event in response.events):
                print(f"{name}: {service.running_count} of {service.desired_count} running", flush=True)
                if service.running_count == 2:
                    return
                if service.running_count == service.desired_count:
                    services.UpdateService(UpdateServiceRequest(service=name, desired_count=2))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: create_service.py NAME IMAGE")
    main(*sys.argv[1:])
