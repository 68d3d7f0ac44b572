"""Records tests/fixtures/format-2 with the binaries of commit f66c109:   record.py BINARIES OUTPUT

No test runs this. It documents the fixture and is a starting point for the next format. It needs boto3, openssl, root, and a
disposable Docker engine with berth-app:1, on which it leaves one container.
"""

import json
import os
import pathlib
import shlex
import subprocess
import sys
import tempfile
import time

import boto3

BINARIES, OUTPUT = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
QUERIES = pathlib.Path(__file__).resolve().with_name("queries.py")
CONTROLLER = "127.0.0.1:19400"
FLAGS = {
    "controller": f"--bootstrap --listen {CONTROLLER} --aws-listen 127.0.0.1:19402 --snapshot-entries 30",
    "agent": f"--controllers {CONTROLLER} --zone a --attribute seat=0 --cpu-units 4096 --memory-mib 4096 --host-name host "
    "--address 127.0.0.1 --task-network false --image-pull-behavior prefer-cached",
    "proxy": f"--controllers {CONTROLLER} --host-name proxy",
}


def run(line):
    return subprocess.check_output(shlex.split(line), text=True)


def create_load_balancer():
    elb = boto3.client("elbv2")
    run("openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=shop.example -keyout key -out cert "
        "-addext subjectAltName=DNS:shop.example")
    certificate = boto3.client("acm").import_certificate(
        Certificate=pathlib.Path("cert").read_bytes(), PrivateKey=pathlib.Path("key").read_bytes()
    )["CertificateArn"]
    group = elb.create_target_group(Name="web", Protocol="HTTP", Port=80)["TargetGroups"][0]["TargetGroupArn"]
    balancer = elb.create_load_balancer(Name="web")["LoadBalancers"][0]["LoadBalancerArn"]
    forward = {"LoadBalancerArn": balancer, "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]}
    elb.create_listener(Protocol="HTTPS", Port=19443, Certificates=[{"CertificateArn": certificate}], **forward)
    elb.create_rule(
        ListenerArn=elb.create_listener(Protocol="HTTP", Port=19080, **forward)["Listeners"][0]["ListenerArn"],
        Priority=1,
        Conditions=[{"Field": "path-pattern", "Values": ["/format"]}],
        Actions=[{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": "format 2"}}],
    )
    return group


def create_services(group):
    ecs, names = boto3.client("ecs"), boto3.client("servicediscovery")
    run("berth parameter put /prod/db postgres://db/app")
    run("berth secret create token s3cret")
    run("berth security-group create db")
    run("berth security-group authorize db --ingress --protocol tcp --port 5432 --from 10.0.0.0/8")
    boto3.client("logs").create_log_group(logGroupName="web")
    ecs.register_task_definition(family="web", containerDefinitions=[{
        "name": "web", "image": "berth-app:1", "memory": 64, "environment": [{"name": "LOG_LINES", "value": "3"}],
        "portMappings": [{"name": "http", "containerPort": 8080, "hostPort": 19081}],
        "logConfiguration": {"logDriver": "awslogs", "options": {"awslogs-group": "web", "awslogs-region": "us-east-1"}},
    }])
    ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=1,
                       loadBalancers=[{"targetGroupArn": group, "containerName": "web", "containerPort": 8080}])
    names.create_private_dns_namespace(Name="prod", Vpc=boto3.client("ec2").describe_vpcs()["Vpcs"][0]["VpcId"])
    db = names.create_service(Name="db", NamespaceId=names.list_namespaces()["Namespaces"][0]["Id"],
                              DnsConfig={"DnsRecords": [{"Type": "A", "TTL": 5}]})
    names.register_instance(ServiceId=db["Service"]["Id"], InstanceId="one", Attributes={"AWS_INSTANCE_IPV4": "192.0.2.1"})
    run("berth cluster update default --namespace prod")
    run("berth service create api -t web --desired-count 0 --connect http")
    run("berth service autoscale api --cpu 60 --min 0 --max 2")
    run("berth service wait web api")


def create_metrics():
    cloudwatch = boto3.client("cloudwatch")
    # The old data point ends up in a block file, and the new one stays in the journal.
    points = [{"MetricName": "Orders", "Value": value, "Timestamp": time.time() - age} for value, age in [(7, 5 * 3600), (11, 0)]]
    cloudwatch.put_metric_data(Namespace="shop", MetricData=points)
    run("berth alarm create shop-errors --namespace shop --metric Errors --above 1 --missing ignore")
    cloudwatch.set_alarm_state(AlarmName="shop-errors", StateValue="ALARM", StateReason="recorded")
    cloudwatch.put_composite_alarm(AlarmName="shop-any", AlarmRule="ALARM(shop-errors)")


def save_responses():
    now = str(int(time.time()))
    (OUTPUT / "recorded-at").write_text(now + "\n")
    (OUTPUT / "aws.json").write_text(run(shlex.join([sys.executable, str(QUERIES), now])))
    (OUTPUT / "instance").write_text(run("berth instance list -o name"))
    for name, command in {
        "task-definition": "task-definition describe web:1", "parameter": "parameter get /prod/db", "secret": "secret get token",
        "security-groups": "security-group list", "service": "service describe web", "clusters": "cluster list",
    }.items():
        (OUTPUT / f"{name}.json").write_text(run(f"berth {command} -o json"))
    for name in FLAGS:
        (OUTPUT / f"berth-{name}.help").write_text(run(f"berth-{name} --help"))


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    os.environ.update(PATH=f"{BINARIES}:{os.environ['PATH']}", BERTH_HOME=os.path.abspath("home"))
    run(f"berth init --endpoint {CONTROLLER}")
    key = json.loads(pathlib.Path("home", "admin.json").read_text())["admin_key"]
    os.environ.update(AWS_ENDPOINT_URL="http://127.0.0.1:19402", AWS_DEFAULT_REGION="us-east-1",
                      AWS_ACCESS_KEY_ID=key["access_key_id"], AWS_SECRET_ACCESS_KEY=key["secret_access_key"])
    servers = [
        subprocess.Popen(shlex.split(f"berth-{name} --identity home/{name}.json --data-dir {folder}/{name} --log warn {flags}"))
        for name, flags in FLAGS.items()
    ]
    try:
        time.sleep(10)
        create_metrics()
        create_services(create_load_balancer())
        # Long enough for an alarm evaluation and for the metrics to reach the disk.
        time.sleep(75)
        save_responses()
    finally:
        # The controller first, so that it does not record the others as gone.
        for server in servers:
            server.terminate()
            server.wait()
    subprocess.run(["tar", "--sparse", "-czf", OUTPUT / "stored.tar.gz", "home", *FLAGS], check=True)
