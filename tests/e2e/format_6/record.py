"""Records tests/fixtures/format-6 with the binaries of commit b6abf8f7:   record.py BINARIES OUTPUT

No test runs this. It adds to the script of format 5, and needs the same.
"""

import os
import pathlib
import shlex
import subprocess
import sys

import boto3

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from format_4.record import HERE, SECOND, run, until  # noqa: E402
from format_5.record import record_with_format_5  # noqa: E402

PROJECTS = {"blog": "blog", "queue": "queue", "api": "service/api"}
COMMANDS = {f"releases-{name}": f"compose --region {SECOND} -p {project} history" for name, project in PROJECTS.items()}


def deploy(line: str, code: int = 0, **variables: str) -> None:
    """The projects are in the second region, whose simulated host runs any image."""
    assert subprocess.call(["berth", "--region", SECOND, *shlex.split(line)], env=os.environ | variables) == code, line


def create_releases() -> None:
    """The newest release of each project has version 2 of its image, and the first has version 1."""
    compose = f"compose -f {HERE}/blog/compose.yaml"
    deploy(f"{compose} up --wait", IMAGE="blog:1", COLOR="blue")
    deploy(f"{compose} up --wait")
    deploy(f"{compose} up --rollback-on-failure", 5, IMAGE="sim/pull-fail")
    deploy(f"{compose} rollback 1")
    deploy(f"{compose} up --wait")

    pathlib.Path("first.yaml").write_text((HERE / "queue.yaml").read_text().replace(":2", ":1"))
    deploy("apply -f first.yaml")
    deploy(f"apply -f {HERE}/queue.yaml")

    # A simulated task would never pass the health check of a load balancer.
    deploy("up api --image api:1 --min 0 --port 8080 --set COLOR=blue --secret TOKEN=first")
    deploy("up api --image api:2 --set COLOR=green --secret TOKEN=second")


def leave_deployments_unfinished() -> None:
    """A standby task, kept room and a trace last only as long as their deployment, and only a snapshot stores them."""
    ecs = boto3.client("ecs", region_name=SECOND)
    for family, image in [("stuck", "stuck:1"), ("stuck", "sim/pull:10000s"), ("crashing", "sim/exit:1")]:
        ecs.register_task_definition(family=family, containerDefinitions=[{"name": "main", "image": image, "memory": 64}])
    ecs.create_service(serviceName="crashing", taskDefinition="crashing", desiredCount=1)
    stop_first = {"minimumHealthyPercent": 0, "maximumPercent": 100}
    ecs.create_service(serviceName="stuck", taskDefinition="stuck:1", desiredCount=1, deploymentConfiguration=stop_first)
    deploy("service wait stuck")
    deploy("service update stuck --task-definition stuck:2")
    until(lambda: len(ecs.list_tasks(serviceName="stuck")["taskArns"]) == 2)
    for number in range(60):
        boto3.client("ssm").put_parameter(Name="/counter", Type="String", Value=str(number), Overwrite=True)


def create_additions_of_format_6() -> None:
    """Creates resources of the feature levels 28 to 32."""
    ec2 = boto3.client("ec2")
    vpc = ec2.describe_vpcs(Filters=[{"Name": "cidr", "Values": ["10.60.0.0/16"]}])["Vpcs"][0]["VpcId"]
    addresses = [{"AvailabilityZone": "us-east-1a", "AllocationIds": [ec2.allocate_address()["AllocationId"] for _ in range(2)]}]
    ec2.create_nat_gateway(VpcId=vpc, AvailabilityMode="regional", AvailabilityZoneAddresses=addresses)
    ec2.create_vpc_endpoint(VpcId=vpc, ServiceName="com.amazonaws.us-east-1.s3", IpAddressType="dualstack")
    boto3.client("logs").create_log_group(logGroupName="hardened", kmsKeyId=boto3.client("kms").describe_key(KeyId="alias/shop")["KeyMetadata"]["Arn"])
    login = "berth image login registry.example --username shop --password-stdin"
    subprocess.run(shlex.split(login), input="the login of format 6", text=True, check=True)
    create_releases()
    leave_deployments_unfinished()

    # The earlier backups were made with another passphrase.
    pathlib.Path("passphrase").write_text("correct horse battery")
    run("berth backup set-passphrase --passphrase-file passphrase")
    run("berth backup run --installation")


# With a collector, deployments store the context of their trace. Nothing listens there.
os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = "http://127.0.0.1:19403"
record_with_format_5("b6abf8f7", "the first passphrase of format 6", create_additions_of_format_6, COMMANDS)
