"""Records tests/fixtures/format-5 with the binaries of commit 17ff75ec:   record.py BINARIES OUTPUT

No test runs this. It adds to the script of format 4, and needs the same.
"""

import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Callable

import boto3

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from format_4.record import FLAGS, record, run  # noqa: E402

COMMANDS = {"notifications": "notify settings", "ingress": "ingress describe", "reboots": "reboot status"}


def create_hardened_resources() -> None:
    kms, s3, ec2 = boto3.client("kms"), boto3.client("s3"), boto3.client("ec2")
    run("berth stack hardening ignore")
    key = kms.create_key(Description="format 5")["KeyMetadata"]["Arn"]
    kms.create_alias(AliasName="alias/shop", TargetKeyId=key)
    boto3.client("ecr").create_repository(repositoryName="hardened", encryptionConfiguration={"encryptionType": "KMS", "kmsKey": key})
    s3.create_bucket(Bucket="hardened")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key}}
    s3.put_bucket_encryption(Bucket="hardened", ServerSideEncryptionConfiguration={"Rules": [rule]})
    subnet = ec2.describe_subnets(Filters=[{"Name": "cidr-block", "Values": ["10.50.1.0/24"]}])["Subnets"][0]["SubnetId"]
    boto3.client("rds").create_db_subnet_group(DBSubnetGroupName="db", DBSubnetGroupDescription="format 5", SubnetIds=[subnet])
    offices = ec2.create_managed_prefix_list(PrefixListName="offices", AddressFamily="IPv4", MaxEntries=5, Entries=[{"Cidr": "192.0.2.0/24"}])
    listed = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "PrefixListIds": [{"PrefixListId": offices["PrefixList"]["PrefixListId"]}]}
    ec2.authorize_security_group_ingress(GroupId=ec2.create_security_group(GroupName="ssh", Description="ssh")["GroupId"], IpPermissions=[listed])


def create_backup_history() -> None:
    """The volume's newest backup is a restored one. It has the file `table` with the text `saved`, and a link to it."""

    def volume() -> pathlib.Path:
        container = run("docker ps --quiet --filter label=berth.group=service:web").strip()
        return pathlib.Path(run(f"docker inspect --format '{{{{(index .Mounts 0).Source}}}}' {container}").strip())

    (volume() / "table").write_text("saved\n")
    (volume() / "link").symlink_to("table")
    run("berth backup run data")
    (volume() / "table").write_text("discarded\n")
    run("berth backup restore data")
    run("berth service wait web")
    run("berth backup run --installation")


def create_additions_of_format_5() -> None:
    """Creates resources of the feature levels 24 to 27."""
    create_hardened_resources()
    labels = {"berth.service-group": "db", "berth.writers": "member,web"}
    boto3.client("ecs").register_task_definition(
        family="member", containerDefinitions=[{"name": "db", "image": "sleep:1", "memory": 64, "dockerLabels": labels}])
    run("berth domain add preview www.shop.example --redirect-to preview.shop.example --detach")
    run("berth domain route preview --allow-http")
    run("berth reboot window --day wed --at 03:00 --timezone Europe/Berlin")

    program = pathlib.Path("ingress/example")
    program.parent.mkdir()
    program.write_text("#!/bin/sh\ncat >/dev/null\n")
    program.chmod(0o755)
    pathlib.Path("token").write_text("the token of format 5")
    run("berth ingress set custom example --option zone=shop.example --token-file token --host host=192.0.2.1")
    run("berth ingress trust --forwarded 198.51.100.0/24 --proxy-protocol 192.0.2.2")

    # Nothing listens at the heartbeat's URL, so its failure is recorded too.
    run("berth notify settings --name shop --longest-delay 1s")
    run("berth notify silence host-lost --for 30d")
    assert subprocess.call(["berth", "notify", "heartbeat", "http://127.0.0.1:19403/ping"]) == 5
    create_backup_history()


def record_with_format_5(commit: str, passphrase: str, create_later_additions: Callable[[], None], later_commands: dict[str, str]) -> None:
    def create_additions() -> None:
        create_additions_of_format_5()
        create_later_additions()

    with tempfile.TemporaryDirectory() as scratch:
        FLAGS["controller"] += f" --ingress-dir {scratch}/ingress"
        # Ingress needs a host that runs a proxy.
        FLAGS["proxy"] = FLAGS["proxy"].replace("--host-name proxy", "--host-name host")
        record(scratch, commit, passphrase, create_additions, COMMANDS | later_commands)


if __name__ == "__main__":
    record_with_format_5("17ff75ec", "correct horse battery", lambda: None, {})
