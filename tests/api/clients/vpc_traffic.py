"""Real containers on two hosts in three VPCs: addresses, rules that name a CIDR block, isolation, and hosted zones."""

import ipaddress
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from berth import client, definition, until
from namespaces import pid_of

ecs, ec2, elb, route53, acm = map(client, ["ecs", "ec2", "elbv2", "route53", "acm"])
scratch = tempfile.TemporaryDirectory()
REASON = "addressOutsideSubnetReason"

# Gives the program the task's resolver too.
INSIDE = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 2)"
# An ICMP echo (8) or timestamp (13) request, and its reply.
ICMP = """
import socket, struct, sys
kind = int(sys.argv[2])
icmp = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
icmp.settimeout(2)
icmp.sendto(struct.pack('!BBH', kind, 0, ~(kind << 8) & 0xffff) + bytes(16), (sys.argv[1], 0))
while icmp.recv(100)[20] != {8: 0, 13: 14}[kind]:
    pass
"""


class Vpc:
    """Subnet 1 has a default route, and subnet 2 has none."""

    def __init__(self, prefix):
        self.cidr = f"{prefix}.0.0/16"
        self.id = ec2.create_vpc(CidrBlock=self.cidr)["Vpc"]["VpcId"]
        self.blocks = {number: f"{prefix}.{number}.0/24" for number in (1, 2)}
        self.subnets = {
            number: ec2.create_subnet(VpcId=self.id, CidrBlock=block, AvailabilityZone="us-east-1a")["Subnet"]["SubnetId"]
            for number, block in self.blocks.items()
        }
        gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
        ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=self.id)
        self.table = ec2.create_route_table(VpcId=self.id)["RouteTable"]["RouteTableId"]
        ec2.create_route(RouteTableId=self.table, DestinationCidrBlock="0.0.0.0/0", GatewayId=gateway)
        ec2.associate_route_table(RouteTableId=self.table, SubnetId=self.subnets[1])
        self.open = self.group("open", ("-1", -1, -1, "0.0.0.0/0"))

    def group(self, name, *rules):
        group = ec2.create_security_group(GroupName=name, Description=name, VpcId=self.id)["GroupId"]
        for protocol, first, last, block in rules:
            ec2.authorize_security_group_ingress(GroupId=group, IpProtocol=protocol, FromPort=first, ToPort=last, CidrIp=block)
        return group

    def network(self, subnet, group=None):
        return {"awsvpcConfiguration": {"subnets": [self.subnets[subnet]], "securityGroups": [group or self.open]}}


class Task:
    def __init__(self, arn):
        def running():
            task = ecs.describe_tasks(tasks=[arn])["tasks"][0]
            assert task["lastStatus"] != "STOPPED", task
            return task if task["lastStatus"] == "RUNNING" else None

        task = until("the task runs", running)
        self.host = task["containerInstanceArn"]
        self.details = {it["name"]: it["value"] for it in task["attachments"][0]["details"]}
        self.address = self.details["privateIPv4Address"]
        self.pid = pid_of(task["containers"][0]["runtimeId"])
        self.resolver = pathlib.Path(scratch.name, self.pid)
        self.resolver.write_text("nameserver 169.254.170.2\n")

    def run(self, *line):
        """What a program prints in the task's network, or None if it fails."""
        enter = ["nsenter", f"--net=/proc/{self.pid}/ns/net", "unshare", "--mount", "sh", "-c", INSIDE, self.resolver]
        done = subprocess.run([*enter, *map(str, line)], capture_output=True, text=True, check=False)
        return done.stdout if done.returncode == 0 else None

    def connects(self, address, port=8080):
        return self.run(sys.executable, "-c", CONNECT, address, port) is not None

    def pings(self, address, kind=8):
        return self.run(sys.executable, "-c", ICMP, address, kind) is not None

    def gets(self, url, *flags):
        return self.run("curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "2", *flags, url) is not None

    def resolves(self, name):
        return (self.run("getent", "ahostsv4", name) or "nothing").split()[0]

    def is_in(self, block):
        return ipaddress.ip_address(self.address) in ipaddress.ip_network(block)


def start(host, network):
    return ecs.start_task(taskDefinition="app", containerInstances=[host], networkConfiguration=network)["tasks"][0]["taskArn"]


def hosted_zone(records, **private):
    zone = route53.create_hosted_zone(Name="shop.test", CallerReference=f"{len(private)}", **private)["HostedZone"]["Id"]
    changes = [{"Action": "CREATE", "ResourceRecordSet": record} for record in records]
    route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})


def record(name, kind, value):
    return {"Name": f"{name}.shop.test", "Type": kind, "TTL": 60, "ResourceRecords": [{"Value": value}]}


# A server of this test, in the hosts' network and outside all VPCs.
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
    probe.connect((urllib.parse.urlsplit(os.environ["AWS_ENDPOINT_URL"]).hostname, 1))
    server = socket.create_server((probe.getsockname()[0], 0))
outside = server.getsockname()

shop, twin, clash = Vpc("10.71"), Vpc("10.71"), Vpc(outside[0].rsplit(".", 2)[0])
app = definition("app", networkMode="awsvpc")
app["containerDefinitions"][0]["portMappings"] = [{"containerPort": 8080, "name": "http"}]
ecs.register_task_definition(**app)

# An internal HTTPS load balancer, before a service that has no way out and admits its VPC's block.
certificate = acm.request_certificate(DomainName="*.shop.test", ValidationMethod="DNS")["CertificateArn"]
ca = pathlib.Path(scratch.name, "ca.pem")
ca.write_text(until("it is issued", lambda: acm.get_certificate(CertificateArn=certificate).get("CertificateChain")))
balancer = elb.create_load_balancer(Name="shop", Scheme="internal", Subnets=[shop.subnets[1]], SecurityGroups=[shop.open])
balancer = balancer["LoadBalancers"][0]
targets = elb.create_target_group(Name="web", Protocol="HTTP", Port=8080, VpcId=shop.id, TargetType="ip")
targets = targets["TargetGroups"][0]["TargetGroupArn"]
elb.create_listener(
    LoadBalancerArn=balancer["LoadBalancerArn"],
    Protocol="HTTPS",
    Port=443,
    Certificates=[{"CertificateArn": certificate}],
    DefaultActions=[{"Type": "forward", "TargetGroupArn": targets}],
)
client("servicediscovery").create_http_namespace(Name="mesh")
ecs.create_service(
    serviceName="web",
    taskDefinition="app",
    desiredCount=1,
    networkConfiguration=shop.network(2, shop.group("web", ("tcp", 8080, 8080, shop.cidr), ("icmp", 8, 0, shop.blocks[1]))),
    loadBalancers=[{"targetGroupArn": targets, "containerName": "main", "containerPort": 8080}],
    serviceConnectConfiguration={"enabled": True, "namespace": "mesh", "services": [{"portName": "http", "discoveryName": "web"}]},
)
alias = {"HostedZoneId": balancer["CanonicalHostedZoneId"], "DNSName": f"dualstack.{balancer['DNSName']}", "EvaluateTargetHealth": False}
www = {"Name": "www.shop.test", "Type": "A", "AliasTarget": alias}
hosted_zone([www, record("db", "A", "192.0.2.1"), record("*.any", "CNAME", "db.shop.test")], VPC={"VPCRegion": "us-east-1", "VPCId": shop.id})
hosted_zone([www, record("db", "A", "192.0.2.2")])

web = Task(until("the service has a task", lambda: ecs.list_tasks(serviceName="web")["taskArns"])[0])
near, far = web.host, next(host for host in ecs.list_container_instances()["containerInstanceArns"] if host != web.host)
started = [
    start(far, shop.network(1)),
    start(far, shop.network(2)),
    start(far, twin.network(1)),
    start(far, twin.network(2)),
    start(near, twin.network(1, twin.group("picky", ("tcp", 8080, 8080, twin.blocks[1])))),
    start(near, clash.network(1, clash.group("all", ("tcp", 8080, 8080, clash.cidr)))),
    start(far, clash.network(1)),
    start(near, {"awsvpcConfiguration": {"subnets": ["subnet-1"]}}),
]
public, closed, twin1, twin2, picky, clash1, clash2, default = map(Task, started)

assert public.is_in(shop.blocks[1]) and closed.is_in(shop.blocks[2]) and web.is_in(shop.blocks[2])
assert public.details["subnetId"] == shop.subnets[1] and REASON not in public.details and REASON not in default.details
assert twin1.is_in("100.64.0.0/10") and shop.id in twin1.details[REASON], twin1.details
assert clash1.is_in("100.64.0.0/10") and "which hosts use" in clash1.details[REASON], clash1.details

ALLOWED = {
    "the VPC's block admits a task on another host": lambda: public.connects(web.address) and closed.connects(web.address),
    "ICMP of the rule's type passes": lambda: public.pings(web.address) and closed.pings(public.address, 13),
    "a subnet's block admits its task with an address from the task network": lambda: twin1.connects(picky.address),
    "a VPC that overlaps the hosts' network works": lambda: clash2.connects(clash1.address),
    "tasks with a default route get out": lambda: all(it.connects(*outside) for it in (public, clash1, default)),
    "without a way out, the task endpoint works": lambda: closed.gets("http://169.254.170.2/v2/metadata"),
    "and Service Connect": lambda: closed.gets("http://web.mesh:8080/"),
    "and the VPC's load balancer, by its alias": lambda: closed.gets("https://www.shop.test/", "--cacert", ca),
    "a private zone has wildcards": lambda: closed.resolves("a.b.any.shop.test") == "192.0.2.1",
    "other VPCs see the public zone": lambda: [it.resolves("db.shop.test") for it in (twin1, default)] == ["192.0.2.2"] * 2,
    "and find the same services": lambda: all(twin1.resolves(name).startswith("169.254.") for name in ("web.mesh", "www.shop.test")),
    "the default task and the others listen": lambda: all(it.connects("127.0.0.1") for it in (default, public, twin1)),
}
for what, check in ALLOWED.items():
    until(what, check)

BLOCKED = {
    "another ICMP type": lambda: public.pings(web.address, 13),
    "ICMP from another subnet": lambda: closed.pings(web.address),
    "another subnet than the rule's": lambda: twin2.connects(picky.address),
    "no way out": lambda: closed.connects(*outside),
    "another VPC with the same block": lambda: twin1.connects(public.address),
    "the same in the other direction": lambda: public.connects(twin1.address),
    "another VPC on another host": lambda: clash1.connects(twin1.address),
    "to the default VPC": lambda: public.connects(default.address),
    "from the default VPC": lambda: default.connects(web.address) or default.connects(twin1.address),
    "another VPC's Service Connect": lambda: twin1.connects("web.mesh"),
    "another VPC's internal load balancer": lambda: twin1.connects("www.shop.test", 443) or default.connects("www.shop.test", 443),
    "a name that the private zone lacks": lambda: public.resolves("no.shop.test.") != "nothing",
}
with ThreadPoolExecutor(len(BLOCKED)) as pool:
    passed = [what for what, did in zip(BLOCKED, pool.map(lambda check: check(), BLOCKED.values()), strict=True) if did]
assert not passed, passed

ec2.associate_route_table(RouteTableId=shop.table, SubnetId=shop.subnets[2])
until("a new default route applies to a running task", lambda: closed.connects(*outside))
