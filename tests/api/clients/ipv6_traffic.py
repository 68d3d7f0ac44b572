"""Real containers in dual-stack subnets on two hosts. Only the first host has IPv6, from router advertisements of the switch."""

import errno
import ipaddress
import itertools
import json
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

from berth import client, definition, refused, until
from namespaces import Namespace, pid_of

ecs, ec2, elb = map(client, ["ecs", "ec2", "elbv2"])
# The switch has the first two, and the first host the others.
PUBLIC, PRIVATE, HOST, HOST_LINK_LOCAL = "2001:db8::1", "fd59::1", "2001:db8::2", "fe80::59"
PROXY = "fdbe:27be::169.254.176.0"
# Another address of the switch.
PUBLIC_IPV4 = "192.0.2.1"
OVERLAY_ID = 0xBE
ports = itertools.count(10_000)


class Host(Namespace):
    def __init__(self, arn: str) -> None:
        self.arn = arn
        [own] = [it for it in ec2.describe_instances()["Reservations"] if arn.endswith(it["ReservationId"][2:])]
        self.ipv4 = own["Instances"][0]["PrivateIpAddress"]
        # The names are those of harness::hosts::network.
        _, _, slot, last = self.ipv4.split(".")
        self.switch = Namespace(f"/run/netns/berth-{slot}-sw")
        super().__init__(f"/run/netns/berth-{slot}-h{int(last) - 10}")

    def ipv6_state(self) -> list[str]:
        lines = ["sysctl net.ipv6.conf.all.forwarding net.ipv6.conf.eth0.accept_ra", "ip -6 route show proto 190", "ip -6 address show lo"]
        return [*map(self.run, lines), str("berth" in self.run("nft list tables ip6") + self.run("ip6tables -S"))]


class Vpc:
    """Subnet 1 has default routes, subnet 2 has none, and subnet 3 has no IPv6 block."""

    def __init__(self) -> None:
        vpc = ec2.create_vpc(CidrBlock="10.72.0.0/16", AmazonProvidedIpv6CidrBlock=True)["Vpc"]
        self.id = vpc["VpcId"]
        self.blocks = list(ipaddress.ip_network(vpc["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlock"]).subnets(8))
        self.subnets = {n: ec2.create_subnet(VpcId=self.id, CidrBlock=f"10.72.{n}.0/24")["Subnet"]["SubnetId"] for n in (1, 2, 3)}
        for n in (1, 2):
            self.association = ec2.associate_subnet_cidr_block(SubnetId=self.subnets[n], Ipv6CidrBlock=str(self.blocks[n]))
        gateway = ec2.create_egress_only_internet_gateway(VpcId=self.id)["EgressOnlyInternetGateway"]["EgressOnlyInternetGatewayId"]
        table = ec2.create_route_table(VpcId=self.id)["RouteTable"]["RouteTableId"]
        ec2.create_route(RouteTableId=table, DestinationIpv6CidrBlock="::/0", EgressOnlyInternetGatewayId=gateway)
        gateway = ec2.create_internet_gateway()["InternetGateway"]["InternetGatewayId"]
        ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=self.id)
        ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", GatewayId=gateway)
        ec2.associate_route_table(RouteTableId=table, SubnetId=self.subnets[1])
        self.open = self.group("open", rule("-1", -1, "::/0"))

    def group(self, name: str, *rules: dict) -> str:
        group = ec2.create_security_group(GroupName=name, Description=name, VpcId=self.id)["GroupId"]
        ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=rules)
        return group

    def network(self, subnet: int, group: str = "") -> dict:
        return {"awsvpcConfiguration": {"subnets": [self.subnets[subnet]], "securityGroups": [group or self.open]}}


class Task(Namespace):
    def __init__(self, started: dict) -> None:
        self.arn = started["tasks"][0]["taskArn"]

        def running() -> dict | None:
            task = ecs.describe_tasks(tasks=[self.arn])["tasks"][0]
            assert task["lastStatus"] != "STOPPED", task
            return task if task["lastStatus"] == "RUNNING" else None

        container = until("the task runs", running)["containers"][0]
        self.address = container["networkInterfaces"][0].get("ipv6Address")
        self.mapped_ipv4 = "::ffff:" + container["networkInterfaces"][0]["privateIpv4Address"]
        self.link = "berth" + self.arn.rsplit("/", 1)[1][:10]
        super().__init__(f"/proc/{pid_of(container['runtimeId'])}/ns/net")


def rule(protocol: str, port: int, peer: object) -> dict:
    peer = str(peer)
    name, key = ("Ipv6Ranges", "CidrIpv6") if ":" in peer else ("IpRanges", "CidrIp") if "." in peer else ("UserIdGroupPairs", "GroupId")
    return {"IpProtocol": protocol, "FromPort": port, "ToPort": -1 if protocol == "icmpv6" else port, name: [{key: peer}]}


def start(host: Host, network: dict) -> dict:
    return ecs.start_task(taskDefinition="app", containerInstances=[host.arn], networkConfiguration=network)


def arrives(sender: Namespace, receiver: Namespace, port: int = 0, to: str = "", source: str = "::", data: bytes = b"hello") -> str | None:
    """Returns the source with which a datagram arrives. It needs no reply, so a leak in one direction shows."""
    to, port = to or receiver.address, port or next(ports)
    with receiver.open(socket.SOCK_DGRAM) as server, sender.open(socket.SOCK_DGRAM) as own:
        server.bind(("::", port))
        own.bind((source, 0))
        try:
            own.sendto(data, (to, port, 0, sender.index("eth0") if to.startswith("fe80") else 0))
            return server.recvfrom(10)[1][0]
        except OSError:
            return None


def sends_vxlan(sender: Task, network: int) -> str | None:
    return arrives(sender, switch, 4789, f"::ffff:{PUBLIC_IPV4}", data=struct.pack("!II", 8 << 24, network << 8))


def transfers(sender: Namespace, receiver: Namespace, to: str = "") -> bool:
    """Whether TCP carries several full packets."""
    with receiver.open(socket.SOCK_STREAM) as server, sender.open(socket.SOCK_STREAM) as own:
        server.listen()
        try:
            own.connect((to or receiver.address, server.getsockname()[1]))
            with server.accept()[0] as accepted:
                accepted.sendall(bytes(9_000))
            return len(own.makefile("rb").read()) == 9_000
        except OSError:
            return False


def pings(sender: Namespace, receiver: Task) -> bool:
    with sender.open(socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as own:
        try:
            own.sendto(b"\x80" + bytes(7), (receiver.address, 0))
            return own.recv(100)[0] == 129
        except OSError:
            return False


def learns_default_route() -> str:
    with switch.open(socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as router:
        router.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        router.sendto(struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 9_000, 0, 0), ("ff02::1", 0, 0, switch.index("br0")))
    return near.run("ip -6 route show default")


near, far = map(Host, ecs.list_container_instances()["containerInstanceArns"])
switch = near.switch
far.run("sysctl -w net.ipv6.conf.eth0.disable_ipv6=1")
switch.run("sysctl -w net.ipv6.conf.all.forwarding=1")
for address in (PUBLIC, PRIVATE):
    switch.run(f"ip address add {address}/64 dev br0 nodad")
near.run(f"ip address add {HOST}/64 dev eth0 nodad")
switch.run(f"ip address add {PUBLIC_IPV4}/32 dev br0")
switch.run(f"ip route add {near.ipv4} dev br0")
near.run(f"ip route add {PUBLIC_IPV4} dev eth0")
near.run("ip6tables -P FORWARD DROP")
until("the host has a default route", learns_default_route)
before = [host.ipv6_state() for host in (near, far)]

# Both VPCs have the same IPv4 block, so the tasks of the second get addresses from the task network.
shop, twin = Vpc(), Vpc()
ecs.register_task_definition(**definition("app", networkMode="awsvpc", requiresCompatibilities=["EC2", "FARGATE"], cpu="256", memory="512"))
plain = Task(start(near, shop.network(3)))
assert plain.address is None and near.ipv6_state() == before[0]
assert not near.run(f"ip -6 address show {plain.link}"), "no link-local address leads to the host"
# A link with an MTU below 1280 has no IPv6 settings.
if plain.link in near.run("ls /proc/sys/net/ipv6/conf"):
    near.run(f"sysctl -w net.ipv6.conf.{plain.link}.disable_ipv6=0")
    until("a link is closed that an older agent left open", lambda: near.run(f"sysctl -n net.ipv6.conf.{plain.link}.disable_ipv6") == "1\n")

balancing = shop.group("balancer", rule("tcp", 81, "::/0"))
balancer = elb.create_load_balancer(Name="shop", Scheme="internal", IpAddressType="dualstack", Subnets=[shop.subnets[2]], SecurityGroups=[balancing])
action = {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200", "ContentType": "text/plain"}}
elb.create_listener(LoadBalancerArn=balancer["LoadBalancers"][0]["LoadBalancerArn"], Protocol="HTTP", Port=81, DefaultActions=[action])
sources = {1: shop.open, 2: shop.blocks[1], 3: balancing, 4: shop.blocks[2]}
rules = [rule("udp", port, peer) for port, peer in sources.items()]
strict = shop.group("strict", *rules, rule("-1", -1, "0.0.0.0/0"), rule("icmpv6", 128, shop.blocks[1]))
ec2.revoke_security_group_egress(GroupId=strict, IpPermissions=[rule("-1", -1, "::/0")])
started = [
    start(near, shop.network(1)),
    start(near, shop.network(2)),
    start(far, shop.network(1, strict)),
    start(near, twin.network(1)),
    start(far, twin.network(1)),
]
ecs.update_container_instances_state(containerInstances=[far.arn], status="DRAINING")
started.append(ecs.run_task(taskDefinition="app", launchType="FARGATE", networkConfiguration=shop.network(1)))
public, closed, picky, twin1, twin2, fargate = tasks = list(map(Task, started))

assert ipaddress.ip_address(public.address) in shop.blocks[1] and ipaddress.ip_address(twin2.address) in twin.blocks[1]
[interface] = ec2.describe_network_interfaces(Filters=[{"Name": "ipv6-addresses.ipv6-address", "Values": [closed.address]}])["NetworkInterfaces"]
assert interface["SubnetId"] == shop.subnets[2]
metadata = json.loads(public.run("curl --silent --noproxy * http://169.254.170.2/v2/metadata"))
assert metadata["Containers"][-1]["Networks"][0]["IPv6Addresses"] == [public.address], metadata
refused("DependencyViolation", ec2.disassociate_subnet_cidr_block, AssociationId=shop.association["Ipv6CidrBlockAssociation"]["AssociationId"])
assert near.run("ip -6 route show default"), "forwarding keeps the default route"
near.run("ip -6 route flush default")
until("the host still accepts router advertisements", learns_default_route)

# The namespace of the IPv4 task also stands for a machine in a second network of the host.
near.run(f"ip link add lan up type veth peer name lan netns {plain.path}")
near.run("ip address add fd60::1/64 dev lan nodad")
near.run("ip6tables -A FORWARD -i lan -j ACCEPT")
plain.run("sysctl -w net.ipv6.conf.lan.disable_ipv6=0")
for line in ("link set lan up", "address add fd60::2/64 dev lan nodad", "route add default via fd60::1"):
    plain.run(f"ip {line}")

ALLOWED = {
    "the host's second network reaches it": lambda: arrives(plain, near, to=HOST),
    "tasks on one host": lambda: transfers(closed, public) and transfers(fargate, closed),
    "tasks on two hosts": lambda: transfers(twin1, twin2) and transfers(twin2, twin1),
    "an application's own overlay": lambda: sends_vxlan(public, 1),
    "a port that an IPv4 rule opens": lambda: arrives(public, picky, to=picky.mapped_ipv4),
    "hosts reach tasks": lambda: transfers(near, public) and transfers(far, public),
    "a group admits its members": lambda: arrives(closed, picky, 1) == closed.address,
    "a block admits its tasks": lambda: arrives(public, picky, 2) and pings(public, picky),
    "a load balancer's group and subnet admit proxies": lambda: all(arrives(host, picky, port) for host in (near, far) for port in (3, 4)),
    "the way out is masqueraded": lambda: arrives(public, switch, to=PUBLIC) == HOST and transfers(fargate, switch, PUBLIC),
    "private networks and the own host": lambda: arrives(public, switch, 81, PRIVATE) and arrives(public, near, 81, HOST),
    "the VPC's load balancer, without a route": lambda: arrives(closed, near, 81, PROXY) and arrives(fargate, near, 81, PROXY),
    "the same from another VPC": lambda: arrives(twin1, switch, to=PRIVATE) and arrives(twin1, near, to=HOST),
}
for what, check in ALLOWED.items():
    until(what, check)

forged = str(shop.blocks[1][5])
twin1.run(f"ip address add {forged}/128 dev eth0 nodad preferred_lft 0")
switch.run(f"ip address add {forged}/128 dev br0 nodad preferred_lft 0")
switch.run(f"ip route add {public.address} via {HOST}")
near.run(f"ip address add {HOST_LINK_LOCAL}/64 dev {public.link} nodad")
public.run(f"ip neighbour add {HOST_LINK_LOCAL} lladdr ee:ee:ee:ee:ee:ee dev eth0")
BLOCKED = {
    "a port that only an IPv4 rule opens": lambda: arrives(public, picky),
    "another subnet than the rule's": lambda: arrives(closed, picky, 2),
    "ICMPv6 from another subnet": lambda: pings(closed, picky),
    "another group than the rule's": lambda: arrives(public, picky, 3),
    "the task's own host": lambda: arrives(far, picky, 1),
    "another host": lambda: arrives(near, picky),
    "no outbound rule": lambda: arrives(picky, public),
    "no route": lambda: arrives(closed, switch, to=PUBLIC),
    "no route, to the own host": lambda: arrives(closed, near, to=HOST),
    "another VPC": lambda: arrives(twin1, public),
    "another VPC on another host": lambda: arrives(public, twin2),
    "another VPC's internal load balancer": lambda: arrives(twin1, near, 81, HOST) or arrives(twin1, near, 81, PROXY),
    "the same on another machine": lambda: arrives(twin1, switch, 81, PRIVATE),
    "another port of the proxy's address": lambda: arrives(public, near, to=PROXY),
    "the hosts' overlay": lambda: sends_vxlan(public, OVERLAY_ID),
    "IPv4 to a port that only an IPv6 rule opens": lambda: arrives(closed, public, to=public.mapped_ipv4),
    "a forged source": lambda: arrives(twin1, switch, to=PUBLIC, source=forged),
    "between the host's other networks": lambda: arrives(plain, switch, to=PUBLIC),
    "an outsider": lambda: arrives(switch, public, source=PUBLIC),
    "an outsider with an address of the VPC": lambda: arrives(switch, public, source=forged),
    "a link-local address": lambda: arrives(public, near, to=HOST_LINK_LOCAL, source=public.address),
    "Fargate to its host": lambda: arrives(fargate, near, to=HOST),
    "Fargate to a private address": lambda: arrives(fargate, switch, to=PRIVATE),
}
with ThreadPoolExecutor(len(BLOCKED)) as pool:
    passed = [what for what, did in zip(BLOCKED, pool.map(lambda check: check(), BLOCKED.values()), strict=True) if did]
assert not passed, passed
with closed.open(socket.SOCK_STREAM) as attempt:
    attempt.settimeout(60)
    assert attempt.connect_ex((PUBLIC, 80)) == errno.ECONNREFUSED, "the client need not wait before it tries IPv4"

far.run("nft delete table ip6 berth")
far.run("ip -6 route flush proto 190")
ec2.authorize_security_group_egress(GroupId=strict, IpPermissions=[rule("-1", -1, shop.open)])
until("the agent repairs its host, and a new rule applies", lambda: transfers(picky, public))

ecs.stop_task(task=twin2.arn)
until("a host without a task of the VPC has no route", lambda: twin1.address not in far.run("ip -6 route"))
[targets] = elb.create_target_group(Name="six", Protocol="TCP", Port=80, VpcId=twin.id, TargetType="ip", IpAddressType="ipv6")["TargetGroups"]
elb.register_targets(TargetGroupArn=targets["TargetGroupArn"], Targets=[{"Id": twin1.address}])
until("every host reaches a target", lambda: transfers(far, twin1))

for task in tasks:
    ecs.stop_task(task=task.arn)
until("the hosts are as before", lambda: [host.ipv6_state() for host in (near, far)] == before)
assert near.run("ip -6 route show default")
