"""Creates a service and prints its events until it is deployed. See docs/grpc.md."""

import os
import sys
import time
import uuid
from pathlib import Path

import grpc
import jwt
from berth.admin.v1 import admin_pb2, admin_pb2_grpc
from berth.ecs.v1 import service_pb2, service_pb2_grpc, task_definition_pb2, task_definition_pb2_grpc


def connect() -> grpc.Channel:
    """Opens a TLS channel that signs a new token for each call."""
    key_id, secret = os.environ["BERTH_ACCESS_KEY_ID"], os.environ["BERTH_SECRET_ACCESS_KEY"]

    def authenticate(_context: grpc.AuthMetadataContext, callback: grpc.AuthMetadataPluginCallback) -> None:
        now = int(time.time())
        claims = {"iss": key_id, "iat": now, "nbf": now, "exp": now + 300, "jti": uuid.uuid4().hex}
        callback((("authorization", f"Bearer {jwt.encode(claims, secret, 'HS256')}"),), None)

    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(Path(os.environ["BERTH_CA"]).read_bytes()),
        grpc.metadata_call_credentials(authenticate),
    )
    endpoint = os.environ["BERTH_ENDPOINTS"].split(",")[0]
    return grpc.secure_channel(endpoint, credentials, [("grpc.ssl_target_name_override", "berth")])


def create(channel: grpc.Channel, name: str, image: str) -> None:
    """Registers a task definition and creates a service with two tasks."""
    container = task_definition_pb2.ContainerDefinition(name="app", image=image, memory=64)
    definition = task_definition_pb2_grpc.TaskDefinitionsStub(channel).RegisterTaskDefinition(
        task_definition_pb2.RegisterTaskDefinitionRequest(family=name, container_definitions=[container]), timeout=30
    )
    arn = definition.task_definition.task_definition_arn
    service_pb2_grpc.ServicesStub(channel).CreateService(
        service_pb2.CreateServiceRequest(service_name=name, task_definition=arn, desired_count=2), timeout=30
    )


def watch(channel: grpc.Channel, name: str) -> bool:
    """Prints the service's events, and returns whether its deployment completed."""
    services = service_pb2_grpc.ServicesStub(channel)
    request = admin_pb2.WatchEventsRequest(cluster="default", service=name, follow=True)
    for event in admin_pb2_grpc.AdminStub(channel).WatchEvents(request, timeout=300):
        print(event.message)
        response = services.DescribeServices(service_pb2.DescribeServicesRequest(services=[name]), timeout=30)
        state = response.services[0].deployments[0].rollout_state
        if state != service_pb2.DEPLOYMENT_ROLLOUT_STATE_IN_PROGRESS:
            return state == service_pb2.DEPLOYMENT_ROLLOUT_STATE_COMPLETED
    return False


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit("usage: create_service.py NAME IMAGE")
    name, image = sys.argv[1:]
    try:
        with connect() as channel:
            create(channel, name, image)
            if not watch(channel, name):
                sys.exit(f"the deployment of {name} did not complete")
    except grpc.RpcError as error:
        sys.exit(f"{error.code().name}: {error.details()}")
    print(f"{name} is deployed")


if __name__ == "__main__":
    main()
