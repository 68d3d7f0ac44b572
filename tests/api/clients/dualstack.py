"""Dual-stack load balancers on a real proxy, with clients and targets on both loopback addresses."""

import contextlib
import json
import os
import re
import socket
import ssl
import subprocess
import threading
from typing import Any

from berth import client, refused, until

elb, ec2, acm, logs, stacks = map(client, ["elbv2", "ec2", "acm", "logs", "cloudformation"])
HTTP, HTTPS, TCP, TLS, UDP, TARGET = map(int, os.environ["PORTS"].split())
V4, V6 = "127.0.0.1", "::1"
streams = socket.create_server((V6, TARGET), family=socket.AF_INET6)
datagrams = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
datagrams.bind((V6, TARGET))


def echo_request(connection: socket.socket) -> None:
    with connection, contextlib.suppress(OSError):
        received = b""
        while not received.endswith(b"\r\n\r\n") and (more := connection.recv(4096)):
            received += more
        connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + received + b"END")


def serve_streams() -> None:
    while True:
        threading.Thread(target=echo_request, args=streams.accept()[:1], daemon=True).start()


def serve_datagrams() -> None:
    while True:
        datagrams.sendto(*datagrams.recvfrom(100))


def ask(address: str, port: int, path: str = "/") -> bytes:
    """The response, which is empty if the client is not served."""
    family = socket.AF_INET6 if address == V6 else socket.AF_INET
    connection = socket.socket(family, socket.SOCK_DGRAM if port == UDP else socket.SOCK_STREAM)
    if port in (HTTPS, TLS):
        connection = trust.wrap_socket(connection, server_hostname="shop.test")
    received = b""
    with connection, contextlib.suppress(OSError):
        connection.settimeout(2)
        connection.connect((address, port))
        connection.sendall(b"END" if port == UDP else f"GET {path} HTTP/1.0\r\n\r\n".encode())
        while not received.endswith(b"END") and (more := connection.recv(4096)):
            received += more
    return received


def serves(port: int, *expected: str) -> None:
    until(f"{port} serves only {expected}", lambda: tuple(it for it in (V4, V6) if ask(it, port).endswith(b"END")) == expected)


def target_group(protocol: str, name: str = "") -> str:
    made = elb.create_target_group(Name=name or protocol, Protocol=protocol, Port=TARGET, TargetType="ip", IpAddressType="ipv6")
    arn = made["TargetGroups"][0]["TargetGroupArn"]
    elb.register_targets(TargetGroupArn=arn, Targets=[{"Id": "0:0::1"}])
    return arn


def listen(balancer: str, protocol: str, port: int, group: str, **more: Any) -> str:
    actions = [{"Type": "forward", "TargetGroupArn": group}]
    made = elb.create_listener(LoadBalancerArn=balancer, Protocol=protocol, Port=port, DefaultActions=actions, **more)
    return made["Listeners"][0]["ListenerArn"]


def family_is(family: str) -> list[dict[str, Any]]:
    return [{"Field": "source-ip", "SourceIpConfig": {"IpAddressType": family}}]


def set_attributes(balancer: str, values: dict[str, str]) -> None:
    elb.modify_load_balancer_attributes(LoadBalancerArn=balancer, Attributes=[{"Key": key, "Value": value} for key, value in values.items()])


def is_logged(pattern: str) -> None:
    until(pattern, lambda: any(re.match(pattern, it["message"]) for it in logs.filter_log_events(logGroupName="access")["events"]))


def deploy(verb: str, **properties: str) -> None:
    resource = {"Type": "AWS::ElasticLoadBalancingV2::LoadBalancer", "Properties": {"Name": "web", **properties}}
    getattr(stacks, f"{verb}_stack")(StackName="web", TemplateBody=json.dumps({"Resources": {"Web": resource}}))
    until(verb, lambda: stacks.describe_stacks(StackName="web")["Stacks"][0]["StackStatus"] == f"{verb.upper()}_COMPLETE")


for server in (serve_streams, serve_datagrams):
    threading.Thread(target=server, daemon=True).start()
command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=shop.test -addext subjectAltName=DNS:shop.test"
pem = subprocess.run(command.split(), capture_output=True, check=True).stdout
at = pem.index(b"-----BEGIN CERTIFICATE")
certificate = acm.import_certificate(PrivateKey=pem[:at], Certificate=pem[at:])["CertificateArn"]
trust = ssl.create_default_context(cadata=pem[at:].decode())

# IPv6 targets need a dual-stack load balancer.
http, tcp, udp = map(target_group, ["HTTP", "TCP", "UDP"])
for wrong in (V4, f"::ffff:{V4}", "::"):
    refused("InvalidTarget", elb.register_targets, TargetGroupArn=http, Targets=[{"Id": wrong}])
deploy("create")
web = elb.describe_load_balancers(Names=["web"])["LoadBalancers"][0]["LoadBalancerArn"]
refused("InvalidConfigurationRequest", lambda: listen(web, "HTTP", HTTP, http))
deploy("update", IpAddressType="dualstack")
logs.create_log_group(logGroupName="access")
ACCESS = {"access_logs.s3.enabled": "true", "access_logs.s3.bucket": "access"}
set_attributes(web, ACCESS | {"connection_logs.s3.enabled": "true", "connection_logs.s3.bucket": "access"})
set_attributes(web, {"routing.http.x_amzn_tls_version_and_cipher_suite.enabled": "true"})
secure = listen(web, "HTTPS", HTTPS, http, Certificates=[{"CertificateArn": certificate}])
listener = listen(web, "HTTP", HTTP, http)
refused("InvalidConfigurationRequest", elb.set_ip_address_type, LoadBalancerArn=web, IpAddressType="ipv4")

# The client's address is in headers, rules and logs.
until("the IPv6 address is forwarded", lambda: b"x-forwarded-for: ::1\r\n" in ask(V6, HTTP))
until("the IPv4 address is not mapped", lambda: b"x-forwarded-for: 127.0.0.1\r\n" in ask(V4, HTTP))
until("the default host has brackets", lambda: f"host: [::1]:{HTTP}\r\n".encode() in ask(V6, HTTP))
conditions = [{"Field": "source-ip", "SourceIpConfig": {"Values": ["::/0"]}}, {"Field": "path-pattern", "Values": ["/six"]}]
fixed = [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "202", "MessageBody": "END"}}]
elb.create_rule(ListenerArn=listener, Priority=1, Conditions=conditions, Actions=fixed)
until("the rule matches one family", lambda: [ask(it, HTTP, "/six")[9:12] for it in (V4, V6)] == [b"200", b"202"])
until("the TLS version is forwarded", lambda: b"x-amzn-tls-version: TLSv1." in ask(V6, HTTPS))
elb.delete_listener(ListenerArn=secure)
health = {"TargetGroupArn": http, "Targets": [{"Id": V6}]}
until("the target is healthy", lambda: elb.describe_target_health(**health)["TargetHealthDescriptions"][0]["TargetHealth"]["State"] == "healthy")

refused("InvalidConfigurationRequest", elb.create_load_balancer, Name="net", Type="network", IpAddressType="dualstack-without-public-ipv4")
made = elb.create_load_balancer(Name="net", Type="network", IpAddressType="dualstack", EnablePrefixForIpv6SourceNat="on")["LoadBalancers"][0]
assert (made["IpAddressType"], made["EnablePrefixForIpv6SourceNat"]) == ("dualstack", "on"), made
net = made["LoadBalancerArn"]
elb.modify_target_group_attributes(TargetGroupArn=tcp, Attributes=[{"Key": "proxy_protocol_v2.enabled", "Value": "true"}])
set_attributes(net, ACCESS)
stream = listen(net, "TCP", TCP, tcp)
listen(net, "TLS", TLS, tcp, Certificates=[{"CertificateArn": certificate}])
listen(net, "UDP", UDP, udp)
for port in (TCP, TLS, UDP):
    serves(port, V4, V6)
header = b"QUIT\n\x21\x21\x00\x24" + socket.inet_pton(socket.AF_INET6, V6) * 2
until("the PROXY header has IPv6 addresses", lambda: header in ask(V6, TCP) and header in ask(V6, TLS))
is_logged(r"http \S+ app/web/\w+ \[::1\]:")
is_logged(rf'\S+ ::1 \d+ {HTTP} - - - "-" - - - TID_')
is_logged(rf'\S+ ::1 \d+ {HTTPS} TLSv1.\d \S+ [\d.]+ "-" - - Success TID_')
is_logged(rf"tls 2.0 \S+ net/net/\w+ - \[::1\]:\d+ \[::1\]:{TLS} \d+ \d+ 18 92 - {certificate} - \S+ tlsv1\d - shop.test ")

# A network load balancer routes by the client's family. Only the group `tcp` sends a PROXY header.
bare = target_group("TCP", "bare")
by_family = {"ListenerArn": stream, "Priority": 5, "Actions": [{"Type": "forward", "TargetGroupArn": bare}]}
refused("ValidationError", elb.create_rule, **by_family, Conditions=conditions[:1])
refused("ValidationError", elb.create_rule, ListenerArn=listener, Priority=5, Actions=fixed, Conditions=family_is("ipv6"))
[rule] = elb.create_rule(**by_family, Conditions=family_is("ipv6"))["Rules"]
assert rule["Conditions"][0]["SourceIpConfig"]["IpAddressType"] == "ipv6", rule
until("IPv6 has its own group", lambda: b"QUIT" in ask(V4, TCP) and b"\r\nGET" in ask(V6, TCP))
elb.modify_rule(RuleArn=rule["RuleArn"], Conditions=family_is("ipv4"))
until("IPv4 has its own group", lambda: b"QUIT" in ask(V6, TCP) and b"\r\nGET" in ask(V4, TCP))
refused("IncompatibleProtocols", elb.modify_listener, ListenerArn=stream, Protocol="UDP", DefaultActions=[{"Type": "forward", "TargetGroupArn": udp}])
for is_sticky, count in ((False, 2), (True, 1)):
    weighted = {"TargetGroups": [{"TargetGroupArn": it} for it in (tcp, bare)], "TargetGroupStickinessConfig": {"Enabled": is_sticky}}
    elb.modify_listener(ListenerArn=stream, DefaultActions=[{"Type": "forward", "ForwardConfig": weighted}])
    until(f"a client reaches {count} groups", lambda count=count: len({b"QUIT" in ask(V6, TCP) for _ in range(20)}) == count)

# A security group's rule admits only its own family.
rows = [(["0.0.0.0/0"], [V4]), (["::/0"], [V6]), (["0.0.0.0/0", "fd00::/8"], [V4]), (["::1/128"], [V6]), ([], [])]
for number, (blocks, admitted) in enumerate(rows):
    group = ec2.create_security_group(GroupName=f"g{number}", Description="test")["GroupId"]
    for block in blocks:
        source = {"Ipv6Ranges": [{"CidrIpv6": block}]} if ":" in block else {"IpRanges": [{"CidrIp": block}]}
        ec2.authorize_security_group_ingress(GroupId=group, IpPermissions=[{"IpProtocol": "-1", **source}])
    for balancer, port in ((web, HTTP), (net, TCP)):
        elb.set_security_groups(LoadBalancerArn=balancer, SecurityGroups=[group])
        serves(port, *admitted)
    if "fd00::/8" in blocks:
        serves(UDP, V4)

elb.set_security_groups(LoadBalancerArn=web, SecurityGroups=[])
elb.modify_listener(ListenerArn=listener, DefaultActions=fixed)
serves(HTTP, V4, V6)
deploy("update")
serves(HTTP, V4)
for balancer in (web, net):
    elb.delete_load_balancer(LoadBalancerArn=balancer)
