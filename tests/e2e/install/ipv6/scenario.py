"""IPv6 on an installed cluster of three machines, as seen from the client's network."""

import ipaddress
import json
import os
import pathlib
import shlex
import subprocess
import time
from collections.abc import Callable
from typing import Any

import boto3

APP = ["python3", "-c", pathlib.Path(__file__).with_name("app.py").read_text()]
IMAGE = "berth-shop:1"
HOSTS = ["m1", "m2", "m3"]
CLIENT_V4, CLIENT_V6 = "client=192.168.6.100 ", "client=2001:db8::100 "
V4, V6 = "192.168.6.11", "[2001:db8::11]"
VIRTUAL_IP = "2001:db8::200"
UNIT = """[Service]
AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW
RestrictAddressFamilies=AF_NETLINK AF_PACKET
"""


def run(machine: str, line: str, text: str = "") -> str:
    done = subprocess.run([*os.environ["SITE_RUN"].split(), machine, line], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{line:.100}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def until(read: Callable[[], str], *parts: str) -> None:
    deadline = time.monotonic() + 180
    while True:
        text = read()
        if all(part in text for part in parts):
            return
        assert time.monotonic() < deadline, f"{parts} are not in: {text}"
        time.sleep(0.5)


def gets(target: str, *parts: str) -> None:
    line = ["curl", "-sSg", "--noproxy", "*", "--max-time", "10", "--stderr", "-", *target.split()]
    until(lambda: subprocess.run(line, capture_output=True, text=True, check=False).stdout, *parts)


def add_controller_flag(flag: str) -> None:
    for host in HOSTS:
        run(host, f"sed -i 's|^BERTH_FLAGS=|&{flag} |' /etc/berth/controller.env; systemctl restart berth-controller")
        until(lambda: run("client", "berth status 2>&1 && echo succeeded || true"), "succeeded")


def security_group(name: str) -> str:
    return ec2.create_security_group(GroupName=name, Description=name, VpcId=vpc["VpcId"])["GroupId"]


def rule(group: str, source: str) -> dict[str, Any]:
    if source.startswith("sg-"):
        peer = {"UserIdGroupPairs": [{"GroupId": source}]}
    else:
        peer = {"Ipv6Ranges": [{"CidrIpv6": source}]} if ":" in source else {"IpRanges": [{"CidrIp": source}]}
    return {"GroupId": group, "IpPermissions": [{"IpProtocol": "-1", **peer}]}


def start(name: str, group: str, count: int, **more: Any) -> list[dict[str, str]]:
    """Starts a service with one task on a host, and returns their network interfaces."""
    network = {"awsvpcConfiguration": {"subnets": subnets, "securityGroups": [group]}}
    apart = [{"type": "distinctInstance"}]
    ecs.create_service(serviceName=name, taskDefinition="app", desiredCount=count, networkConfiguration=network, placementConstraints=apart, **more)
    run("client", f"berth service wait {name} --timeout 3m")
    tasks = ecs.describe_tasks(tasks=ecs.list_tasks(serviceName=name)["taskArns"])["tasks"]
    return [task["containers"][0]["networkInterfaces"][0] for task in tasks]


def balancer(name: str, action: dict[str, Any], **more: Any) -> dict[str, Any]:
    made = elb.create_load_balancer(Name=name, IpAddressType="dualstack", **more)["LoadBalancers"][0]
    elb.create_listener(LoadBalancerArn=made["LoadBalancerArn"], Protocol="HTTP", Port=8080, DefaultActions=[action])
    return made


def registry(name: str, policy: str) -> dict[str, str]:
    records = {"RoutingPolicy": policy, "DnsRecords": [{"Type": kind, "TTL": 1} for kind in ("A", "AAAA")]}
    [namespace] = discovery.list_namespaces(Filters=[{"Name": "NAME", "Values": ["shop.test"]}])["Namespaces"]
    return discovery.create_service(Name=name, NamespaceId=namespace["Id"], DnsConfig=records)["Service"]


# `berth up` serves both families on every host, and the service logs the client's address.
url = run("client", f"berth up hello --image {IMAGE} --port 8000 -- {shlex.join(APP)}")
for number in (11, 12, 13):
    gets(f"--connect-to ::[2001:db8::{number}]: {url}", CLIENT_V6)
gets(f"--connect-to ::{V4}: {url}", CLIENT_V4)
until(lambda: run("client", "berth logs hello"), CLIENT_V6.strip())

# So does Compose, unless the file names an IPv4 address.
for address, expected in (({}, CLIENT_V6), ({"host_ip": "0.0.0.0"}, "curl: (7)"), ({}, CLIENT_V6)):
    service = {"image": IMAGE, "command": APP, "ports": [{"target": 8000, "published": 8001, "app_protocol": "http", **address}]}
    run("client", "berth apply -f - --name notes --wait", json.dumps({"services": {"web": service}}))
    gets(f"{V6}:8001", expected)
    gets(f"{V4}:8001", CLIENT_V4)

add_controller_flag("--aws-listen 0.0.0.0:7402")
key, secret, region = run("client", 'eval "$(berth env)"; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY $AWS_DEFAULT_REGION').split()
os.environ.update(AWS_EC2_METADATA_DISABLED="true", no_proxy="*")
session = boto3.Session(key, secret, region_name=region)
names = ["ecs", "ec2", "elbv2", "logs", "route53", "servicediscovery"]
ecs, ec2, elb, logs, route53, discovery = (session.client(name, endpoint_url="http://10.0.0.11:7402") for name in names)

vpc = ec2.create_vpc(CidrBlock="10.60.0.0/16", AmazonProvidedIpv6CidrBlock=True)["Vpc"]
blocks = ipaddress.ip_network(vpc["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlock"]).subnets(new_prefix=64)
subnets = []
for number, zone in enumerate(ec2.describe_availability_zones()["AvailabilityZones"]):
    subnet = ec2.create_subnet(VpcId=vpc["VpcId"], CidrBlock=f"10.60.{number}.0/24", Ipv6CidrBlock=str(next(blocks)), AvailabilityZone=zone["ZoneName"])
    subnets.append(subnet["Subnet"]["SubnetId"])
edge, front, back = map(security_group, ["edge", "front", "back"])
for pair in ((edge, "0.0.0.0/0"), (edge, "::/0"), (front, edge), (back, front)):
    ec2.authorize_security_group_ingress(**rule(*pair))
ports = [{"name": "http", "containerPort": 8000, "appProtocol": "http"}]
container = {"name": "app", "image": IMAGE, "memory": 64, "command": APP, "portMappings": ports}
ecs.register_task_definition(family="app", networkMode="awsvpc", containerDefinitions=[container])
discovery.create_private_dns_namespace(Name="shop.test", Vpc=vpc["VpcId"])

# Every proxy reaches a task at its IPv6 address.
targets = elb.create_target_group(Name="front", Protocol="HTTP", Port=8000, TargetType="ip", IpAddressType="ipv6", VpcId=vpc["VpcId"])
targets = targets["TargetGroups"][0]["TargetGroupArn"]
web = balancer("web", {"Type": "forward", "TargetGroupArn": targets}, Subnets=subnets, SecurityGroups=[edge], Scheme="internet-facing")
log = {"logDriver": "awslogs", "options": {"awslogs-group": "calls", "awslogs-create-group": "true"}}
connect = {"enabled": True, "namespace": "shop.test", "services": [{"portName": "http", "clientAliases": [{"port": 8000}]}]}
connect |= {"logConfiguration": log, "accessLogConfiguration": {"format": "JSON"}}
[caller] = start("front", front, 1, loadBalancers=[{"targetGroupArn": targets, "containerName": "app", "containerPort": 8000}])
for number in (11, 12, 13):
    gets(f"[2001:db8::{number}]:8080", CLIENT_V6, "peer=fd")
until(lambda: str(elb.describe_target_health(TargetGroupArn=targets)), caller["ipv6Address"], "'healthy'")

# Tasks find and call each other over IPv6, on the same host and across hosts.
backs = start("back", back, 3, serviceRegistries=[{"registryArn": registry("back", "MULTIVALUE")["Arn"]}])
FROM_TASK = f"{V6}:8080"
gets(f"{FROM_TASK}/resolve/back.shop.test", *(it["ipv6Address"] for it in backs))
for task in backs:
    gets(f"{FROM_TASK}/get/http://[{task['ipv6Address']}]:8000/", f"peer={caller['ipv6Address']} ")
    gets(f"{FROM_TASK}/get/http://{task['privateIpv4Address']}:8000/", f"peer=::ffff:{caller['privateIpv4Address']} ")

start("api", back, 1, serviceConnectConfiguration=connect)
gets(f"{FROM_TASK}/get/http://http.shop.test:8000/logged?token=1", "peer=")
until(lambda: str(logs.filter_log_events(logGroupName="calls")), '"path":"/logged"', '"response_code":200')

# A closed group blocks both families.
ec2.revoke_security_group_ingress(**rule(back, front))
for task in backs:
    for address in (f"[{task['ipv6Address']}]", task["privateIpv4Address"]):
        gets(f"{FROM_TASK}/get/http://{address}:8000/", "timed out")

# A task reaches an internal load balancer at the AAAA record of its name.
fixed = {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "MessageBody": "served"}}
inner = elb.create_load_balancer(Name="inner", IpAddressType="dualstack", Scheme="internal", Subnets=subnets, SecurityGroups=[edge])["LoadBalancers"][0]
elb.create_listener(LoadBalancerArn=inner["LoadBalancerArn"], Protocol="HTTP", Port=8081, DefaultActions=[fixed])
gets(f"{FROM_TASK}/resolve/{inner['DNSName']}", "fdbe:27be::")
local = run("client", f"curl -sg {FROM_TASK}/resolve/{inner['DNSName']}").split()[0]
gets(f"{FROM_TASK}/get/http://[{local}]:8081/", "served")
gets(f"{V4}:8081", "served")
gets(f"{V6}:8081", "curl: (5")

# A virtual IPv6 address has names, and moves to another host.
add_controller_flag(f"--traffic-addresses 192.168.6.200,{VIRTUAL_IP}")
for host in HOSTS:
    folder = "/etc/systemd/system/berth-proxy.service.d"
    run(host, f"mkdir -p {folder}; cat >{folder}/addresses.conf; systemctl daemon-reload; systemctl restart berth-proxy", UNIT)
moving = balancer("moving", fixed)
gets(f"[{VIRTUAL_IP}]:8080", "served")
zone = route53.create_hosted_zone(Name="example.test", CallerReference="1")["HostedZone"]["Id"]
alias = {"HostedZoneId": moving["CanonicalHostedZoneId"], "DNSName": f"dualstack.{moving['DNSName']}", "EvaluateTargetHealth": False}
change = {"Action": "CREATE", "ResourceRecordSet": {"Name": "www.example.test", "Type": "AAAA", "AliasTarget": alias}}
route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": [change]})
discovery.register_instance(ServiceId=registry("www", "WEIGHTED")["Id"], InstanceId="1", Attributes={"AWS_ALIAS_DNS_NAME": moving["DNSName"]})
for name in (moving["DNSName"], "www.example.test", "www.shop.test"):
    gets(f"{FROM_TASK}/resolve/{name}", VIRTUAL_IP)

# The group of a load balancer closes each family by itself.
ec2.revoke_security_group_ingress(**rule(edge, "::/0"))
gets(f"{V6}:8080", "curl: (7)")
gets(f"{V4}:8080", CLIENT_V4)
gets(f"{V4}:8080/resolve/{inner['DNSName']}", "failed")
gets(f"{V4}:8080/get/http://{inner['DNSName']}:8081/", "served")
ec2.revoke_security_group_ingress(**rule(edge, "0.0.0.0/0"))
gets(f"{V4}:8080", "curl: (5")


def holders() -> list[str]:
    return [host for host in HOSTS if VIRTUAL_IP in run(host, "ip -6 address")]


until(lambda: str(len(holders())), "1")
[first] = holders()
run(first, "systemctl stop berth-proxy")
until(lambda: str([host != first for host in holders()]), "[True]")
# The client has sent nothing since, so only an advertisement can have told it.
mac = run(holders()[0], "cat /sys/class/net/eth2/address")
until(lambda: run("client", f"ip -6 neighbour show {VIRTUAL_IP}"), mac)
gets(f"[{VIRTUAL_IP}]:8080", "served")

# A host without IPv6 keeps serving IPv4 clients, also from IPv6 targets.
ec2.authorize_security_group_ingress(**rule(edge, "0.0.0.0/0"))
run(first, f"cat >>{folder}/addresses.conf; systemctl daemon-reload; systemctl start berth-proxy", "RestrictAddressFamilies=~AF_INET6\n")
gets(f"192.168.6.1{first[1]}:8001", CLIENT_V4)
until(lambda: run(first, "journalctl --unit berth-proxy"), "this host has no IPv6")
gets(f"192.168.6.1{first[1]}:8080", CLIENT_V4, "peer=::ffff:")

# So does one that has it switched off.
second = next(host for host in HOSTS if host != first)
run(second, "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6; systemctl stop berth-proxy; systemctl restart berth-agent berth-proxy")
gets(f"192.168.6.1{second[1]}:8001", CLIENT_V4)
gets(f"192.168.6.1{second[1]}:8080", CLIENT_V4, "peer=::ffff:")
gets("192.168.6.200:8080", "served")
