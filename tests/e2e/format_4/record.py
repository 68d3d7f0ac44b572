"""Records tests/fixtures/format-4 with the binaries of commit 4d875c61:   record.py BINARIES OUTPUT

No test runs this. It documents the fixture and the scripts of later formats build on it. It needs boto3, root, and a disposable
Docker engine, on which it leaves an image, a container and a volume.
"""

import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

import boto3

BINARIES, OUTPUT = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
# The folder of the format that is being recorded.
HERE = pathlib.Path(sys.argv[0]).resolve().parent
ROOT = HERE.parents[2]
FORMAT = HERE.name.replace("_", " ")
CONTROLLER = "127.0.0.1:19400"
SECOND = "eu-west-1"
FLAGS = {
    "controller": f"--bootstrap --listen {CONTROLLER} --aws-listen 127.0.0.1:19402 --snapshot-entries 60 --regions {SECOND} "
    "--drivers drivers.toml --election-timeout 1s",
    "agent": f"--controllers {CONTROLLER} --zone a --attribute seat=0 --cpu-units 4096 --memory-mib 4096 --host-name host "
    "--address 127.0.0.1 --task-network false --image-pull-behavior prefer-cached",
    "proxy": f"--controllers {CONTROLLER} --host-name proxy",
}
SECOND_AGENT = f"berth-agent --identity home/agent.json --data-dir second --controllers {CONTROLLER} --region {SECOND} --runtime sim"
TEMPLATE = {
    "Parameters": {"Color": {"Type": "String"}},
    "Resources": {
        "Logs": {"Type": "AWS::Logs::LogGroup", "Properties": {"LogGroupName": "stack", "RetentionInDays": 7}},
        "Setting": {"Type": "AWS::SSM::Parameter", "Properties": {"Name": "/stack/color", "Type": "String", "Value": {"Ref": "Color"}}},
    },
    "Outputs": {"Logs": {"Value": {"Ref": "Logs"}, "Export": {"Name": "logs"}}},
}


def run(line: str) -> str:
    return subprocess.check_output(shlex.split(line), text=True)


def until(condition: Callable[[], Any]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.5)


def policy(*statements: dict[str, Any]) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow"} | statement for statement in statements]})


def import_image() -> None:
    files = ["/bin/sleep", *re.findall(r"(/\S+) \(", run("ldd /bin/sleep"))]
    subprocess.run(["tar", "-chf", "image.tar", *files], check=True)
    run("docker import image.tar sleep:1")


def create_identities() -> None:
    iam = boto3.client("iam")
    document = policy({"Action": "ecs:List*", "Resource": "*"}, {"Effect": "Deny", "Action": "ecs:ListServices", "Resource": "*"})
    managed = iam.create_policy(PolicyName="list", PolicyDocument=policy({"Action": "ecs:*", "Resource": "*"}))["Policy"]["Arn"]
    iam.create_policy_version(PolicyArn=managed, PolicyDocument=document, SetAsDefault=True)
    iam.create_group(GroupName="readers")
    iam.attach_group_policy(GroupName="readers", PolicyArn=managed)
    iam.create_user(UserName="alice", Tags=[{"Key": "team", "Value": "shop"}])
    iam.add_user_to_group(GroupName="readers", UserName="alice")
    key = iam.create_access_key(UserName="alice")["AccessKey"]
    boto3.client("ssm").put_parameter(Name="/alice", Type="SecureString", Value=f"{key['AccessKeyId']}:{key['SecretAccessKey']}")
    trust = policy({"Action": "sts:AssumeRole", "Principal": {"Service": ["scheduler.amazonaws.com", "events.amazonaws.com"]}})
    iam.create_role(RoleName="starter", AssumeRolePolicyDocument=trust)
    iam.put_role_policy(RoleName="starter", PolicyName="run", PolicyDocument=policy({"Action": "ecs:RunTask", "Resource": "*"}))


def create_blobs() -> None:
    sys.path.append(str(ROOT / "tests/api/clients"))
    import oci

    ecr, s3 = boto3.client("ecr"), boto3.client("s3")
    ecr.create_repository(repositoryName="shop/web")
    ecr.put_lifecycle_policy(repositoryName="shop/web", lifecyclePolicyText=oci.keep(10))
    oci.Registry.of(ecr).push("shop/web", oci.Image(b"layer " * 1000), "1")
    oci.Registry.of(ecr).push("shop/web", oci.Index("web"), "2")
    s3.create_bucket(Bucket="files")
    s3.put_bucket_policy(Bucket="files", Policy=policy(
        {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteBucket", "Resource": "arn:aws:s3:::files"}))
    s3.put_object(Bucket="files", Key="app.env", Body=b"COLOR=blue\n", Metadata={"format": "4"})
    upload = {"Bucket": "files", "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    part = s3.upload_part(**upload, PartNumber=1, Body=b"part " * 1000)
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})


def create_region(region: str, port: int) -> None:
    """Both regions get resources of the same names, with different contents."""

    def client(service: str) -> Any:
        return boto3.client(service, region_name=region)

    ecs, elb, ec2 = client("ecs"), client("elbv2"), client("ec2")
    ecs.create_cluster(clusterName="default")
    client("ssm").put_parameter(Name="/prod/db", Type="String", Value=f"postgres://{region}/app")
    client("secretsmanager").create_secret(Name="token", SecretString=f"secret of {region}")
    vpc = ec2.create_vpc(CidrBlock="10.50.0.0/16")["Vpc"]["VpcId"]
    ec2.create_subnet(VpcId=vpc, CidrBlock="10.50.1.0/24")
    group = ec2.create_security_group(GroupName="db", Description=region, VpcId=vpc)["GroupId"]
    ec2.authorize_security_group_ingress(GroupId=group, IpProtocol="tcp", FromPort=5432, ToPort=5432, CidrIp="10.0.0.0/8")
    elb.create_listener(
        LoadBalancerArn=elb.create_load_balancer(Name="web")["LoadBalancers"][0]["LoadBalancerArn"], Protocol="HTTP", Port=port,
        DefaultActions=[{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": FORMAT}}])

    container = {"name": "web", "image": "sleep:1", "memory": 64, "command": ["/bin/sleep", "3600"], "stopTimeout": 2}
    volume = {"scope": "shared", "autoprovision": True, "labels": {"berth.volume": "data"}}
    ecs.register_task_definition(
        family="web", volumes=[{"name": "data", "dockerVolumeConfiguration": volume}],
        containerDefinitions=[container | {"mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]}])
    job = ecs.register_task_definition(family="job", containerDefinitions=[container | {"command": ["/bin/sleep", "0"]}])
    ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=1)
    until(lambda: ecs.describe_services(services=["web"])["services"][0]["deployments"][0]["rolloutState"] == "COMPLETED")

    client("scheduler").create_schedule(
        Name="yearly", ScheduleExpression="cron(0 6 1 7 ? *)", ScheduleExpressionTimezone="Europe/Berlin",
        FlexibleTimeWindow={"Mode": "OFF"},
        Target={
            "Arn": ecs.describe_clusters()["clusters"][0]["clusterArn"],
            "RoleArn": client("iam").get_role(RoleName="starter")["Role"]["Arn"],
            "EcsParameters": {"TaskDefinitionArn": job["taskDefinition"]["taskDefinitionArn"]},
        })
    topic = client("sns").create_topic(Name="alerts")["TopicArn"]
    client("events").put_rule(Name="orders", EventPattern=json.dumps({"source": ["shop"]}))
    client("events").put_targets(Rule="orders", Targets=[{"Id": "alerts", "Arn": topic}])
    stacks = client("cloudformation")
    parameters = [{"ParameterKey": "Color", "ParameterValue": region}]
    stacks.create_stack(StackName="shop", TemplateBody=json.dumps(TEMPLATE), Parameters=parameters)
    stacks.get_waiter("stack_create_complete").wait(StackName="shop", WaiterConfig={"Delay": 1})


def create_group() -> None:
    ec2, asg, ecs = boto3.client("ec2"), boto3.client("autoscaling"), boto3.client("ecs")
    ec2.create_launch_template(LaunchTemplateName="hosts", LaunchTemplateData={"InstanceType": "small"})
    asg.create_auto_scaling_group(AutoScalingGroupName="hosts", LaunchTemplate={"LaunchTemplateName": "hosts"}, MinSize=1, MaxSize=3)

    def group() -> Any:
        return asg.describe_auto_scaling_groups()["AutoScalingGroups"][0]

    until(lambda: [machine["LifecycleState"] for machine in group()["Instances"]] == ["InService"])
    ecs.create_capacity_provider(name="hosts", autoScalingGroupProvider={"autoScalingGroupArn": group()["AutoScalingGroupARN"]})


def create_additions_of_format_4(passphrase: str) -> None:
    """Creates resources of the feature levels 19 to 23, and data that is stored outside Raft."""
    ec2, logs, guardduty = boto3.client("ec2"), boto3.client("logs"), boto3.client("guardduty")
    ec2.create_vpc(CidrBlock="10.60.0.0/16", AmazonProvidedIpv6CidrBlock=True)
    logs.create_log_group(logGroupName="shop")
    logs.create_log_stream(logGroupName="shop", logStreamName="web")
    logs.put_log_events(logGroupName="shop", logStreamName="web", logEvents=[{"timestamp": int(time.time() * 1000), "message": "format 4"}])
    boto3.client("cloudwatch").put_metric_alarm(
        AlarmName="orders", Namespace="Shop", MetricName="Orders", Statistic="Sum", Period=3600, EvaluationPeriods=1, Threshold=1,
        ComparisonOperator="GreaterThanThreshold", TreatMissingData="ignore")
    detector = guardduty.create_detector(Enable=True)["DetectorId"]
    guardduty.create_filter(DetectorId=detector, Name="low", Action="ARCHIVE", FindingCriteria={"Criterion": {"severity": {"LessThan": 2}}})
    guardduty.create_sample_findings(DetectorId=detector, FindingTypes=["Execution:Runtime/NewBinaryExecuted"])

    run("berth cluster quota default --tasks 50")
    run("berth federation enable --issuer https://issuer.example")
    run("berth notify add http://127.0.0.1:19403/hook --format slack")
    run("berth acme set --email operator@shop.example --public-addresses 192.0.2.1")
    run("berth up preview --image sleep:1 --port 8080 --domain preview.shop.example --secret TOKEN=hidden --expires 30d --detach "
        "-- /bin/sleep 3600")
    run("berth service scale preview 0")
    pathlib.Path("passphrase").write_text(passphrase)
    pathlib.Path("store").mkdir()
    run(f"berth backup enable {os.path.abspath('store')} --every 24h --passphrase-file passphrase")
    # The volume of the second region is on a simulated host, which makes no backups.
    run("berth backup run data")
    run("berth backup run --installation")


def save_responses(commit: str, later_commands: dict[str, str]) -> None:
    (OUTPUT / "recorded-at").write_text(f"{int(time.time())}\n")
    (OUTPUT / "aws.json").write_text(run(shlex.join([sys.executable, str(HERE / "queries.py")])))
    for name, command in {
        "task-definition": "task-definition describe web:1", "parameter": "parameter get /prod/db", "secret": "secret get token",
        "security-groups": "security-group list", "service": "service describe web", "clusters": "cluster list",
        "volumes": "volume list", "second-volumes": f"volume list --region {SECOND}", "runs": "schedule history yearly",
        "quota": "cluster quota default", "federation": "federation describe", "webhooks": "notify list", "acme": "acme describe",
        "domains": "domain list", "backups": "backup list", **later_commands,
    }.items():
        (OUTPUT / f"{name}.json").write_text(run(f"berth {command} -o json"))
    for name in FLAGS:
        (OUTPUT / f"berth-{name}.help").write_text(run(f"berth-{name} --help"))
    (OUTPUT / "proto.lock").write_text(run(f"git -C {ROOT} show {commit}:tests/tidy/proto.lock"))


def record(folder: str, commit: str, passphrase: str, create_later_additions: Callable[[], None], later_commands: dict[str, str]) -> None:
    os.chdir(folder)
    os.environ.update(PATH=f"{BINARIES}:{os.environ['PATH']}", BERTH_HOME=os.path.abspath("home"))
    import_image()
    shutil.copy(ROOT / "deploy/examples/driver/simulated.py", ".")
    pathlib.Path("drivers.toml").write_text(
        f'[example]\nkind = "exec"\nprogram = "./simulated.py"\nenvironment = {{ MACHINES = "{folder}/machines" }}\n')
    run(f"berth init --endpoint {CONTROLLER}")
    admin = json.loads(pathlib.Path("home", "admin.json").read_text())["admin_key"]
    os.environ.update(AWS_ENDPOINT_URL="http://127.0.0.1:19402", AWS_DEFAULT_REGION="us-east-1",
                      AWS_ACCESS_KEY_ID=admin["access_key_id"], AWS_SECRET_ACCESS_KEY=admin["secret_access_key"])
    lines = [f"berth-{name} --identity home/{name}.json --data-dir {folder}/{name} {flags}" for name, flags in FLAGS.items()]
    servers = [subprocess.Popen(shlex.split(f"{line} --log warn --ops-listen 127.0.0.1:0")) for line in [*lines, SECOND_AGENT]]
    try:
        time.sleep(10)
        create_identities()
        create_blobs()
        create_region("us-east-1", 19090)
        create_region(SECOND, 19091)
        run("berth schedule run yearly --wait")
        (OUTPUT / "instance").write_text(run("berth instance list -o name"))
        create_group()
        boto3.client("route53").create_hosted_zone(Name="shop.example", CallerReference="format-4")
        create_additions_of_format_4(passphrase)
        create_later_additions()
        # Long enough for the audit trail to reach the disk.
        time.sleep(10)
        save_responses(commit, later_commands)
    finally:
        # The controller first, so that it does not record the others as gone.
        for server in servers:
            server.terminate()
            server.wait()
        for machine in pathlib.Path().glob("machines/*/pid"):
            os.kill(int(machine.read_text()), signal.SIGTERM)
    subprocess.run(["tar", "--sparse", "-czf", OUTPUT / "stored.tar.gz", "home", "store", *FLAGS], check=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(scratch, "4d875c61", "the passphrase of format 4", lambda: None, {})
