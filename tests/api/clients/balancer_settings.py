"""What Terraform, its modules and CDK send to Elastic Load Balancing: accepted, read back, and obeyed by a real proxy."""

import os
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

from berth import client, refused, until

elb, acm = client("elbv2"), client("acm")
HTTPS_PORT, TLS_PORT = map(int, os.environ["PORTS"].split())


def certificate(host):
    """A new certificate as a listener names it, and as a client receives it."""
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN={host} -addext subjectAltName=DNS:{host}"
    pem = subprocess.run(command.split(), capture_output=True, check=True).stdout
    at = pem.index(b"-----BEGIN CERTIFICATE")
    arn = acm.import_certificate(PrivateKey=pem[:at], Certificate=pem[at:])["CertificateArn"]
    return [{"CertificateArn": arn}], ssl.PEM_cert_to_DER_cert(pem[at:].decode())


def handshake(port, host):
    """The certificate and the protocol that a client gets."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["http/1.1", "h2"])
    try:
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=10), server_hostname=host) as stream:
            return stream.getpeercert(True), stream.selected_alpn_protocol()
    except OSError:
        return None, None


def group(protocol):
    return elb.create_target_group(Name=protocol.replace("_", "-"), Protocol=protocol, Port=8080)["TargetGroups"][0]["TargetGroupArn"]


def pairs(attributes):
    return [{"Key": key, "Value": value} for key, value in attributes.items()]


def reads_back(modify, attributes, **resource):
    read = {one["Key"]: one["Value"] for one in modify(**resource, Attributes=pairs(attributes))["Attributes"]}
    assert read.items() >= attributes.items(), read


subnet = client("ec2").describe_subnets()["Subnets"][0]["SubnetId"]
refused("UnsupportedFeature", elb.create_load_balancer, Name="net", Type="network", SubnetMappings=[{"SubnetId": subnet, "PrivateIPv4Address": "10.0.0.9"}])
[net] = elb.create_load_balancer(Name="net", Type="network", SubnetMappings=[{"SubnetId": subnet, "AllocationId": "eipalloc-1"}])["LoadBalancers"]
assert net["AvailabilityZones"][0]["LoadBalancerAddresses"] == [{"AllocationId": "eipalloc-1"}], net
net, app = net["LoadBalancerArn"], elb.create_load_balancer(Name="app")["LoadBalancers"][0]["LoadBalancerArn"]
http, tcp, tls, udp = map(group, ["HTTP", "TCP", "TLS", "TCP_UDP"])
CROSS_ZONE, UNHEALTHY = "load_balancing.cross_zone.enabled", "target_health_state.unhealthy.connection_termination.enabled"
of_network = {CROSS_ZONE: "false", "secondary_ips.auto_assigned.per_subnet": "0", "dns_record.client_routing_policy": "availability_zone_affinity"}
reads_back(elb.modify_load_balancer_attributes, of_network, LoadBalancerArn=net)
reads_back(elb.modify_load_balancer_attributes, {"connection_logs.s3.enabled": "false", "connection_logs.s3.bucket": "later"}, LoadBalancerArn=app)
refused("ValidationError", elb.modify_load_balancer_attributes, LoadBalancerArn=app, Attributes=pairs({"health_check_logs.s3.enabled": "true"}))
reads_back(elb.modify_target_group_attributes, {CROSS_ZONE: "true", "lambda.multi_value_headers.enabled": "false"}, TargetGroupArn=http)
reads_back(elb.modify_target_group_attributes, {CROSS_ZONE: "false", UNHEALTHY: "true", "preserve_client_ip.enabled": "true"}, TargetGroupArn=tcp)
reads_back(elb.modify_target_group_attributes, {"deregistration_delay.connection_termination.enabled": "true"}, TargetGroupArn=udp)
refused("InvalidConfigurationRequest", elb.modify_target_group_attributes, TargetGroupArn=tls, Attributes=pairs({"stickiness.enabled": "true"}))
assert "MinimumLoadBalancerCapacity" not in elb.describe_capacity_reservation(LoadBalancerArn=app)
elb.set_security_groups(LoadBalancerArn=net, SecurityGroups=[], EnforceSecurityGroupInboundRulesOnPrivateLinkTraffic="off")
assert elb.describe_load_balancers(Names=["net"])["LoadBalancers"][0]["EnforceSecurityGroupInboundRulesOnPrivateLinkTraffic"] == "off"

# A bucket for access logs gets a log group of its name.
client("s3").create_bucket(Bucket="access-logs")
reads_back(elb.modify_load_balancer_attributes, {"access_logs.s3.enabled": "true", "access_logs.s3.bucket": "access-logs"}, LoadBalancerArn=app)
assert [one["logGroupName"] for one in client("logs").describe_log_groups()["logGroups"]] == ["access-logs"]

# A mistyped value is an error in the request, not a missing feature.
for mistake in ({"HealthCheckProtocol": "HTPP"}, {"Protocol": "HTPP"}, {"TargetType": "IP"}, {"ProtocolVersion": "HTTP3"}):
    refused("ValidationError", elb.create_target_group, **{"Name": "wrong", "Protocol": "HTTP", "Port": 80} | mistake)
refused("ValidationError", elb.create_load_balancer, Name="wrong", Type="aplication")
refused("ValidationError", elb.describe_listeners)
refused("ValidationException", client("application-autoscaling").describe_scalable_targets, ServiceNamespace="esc")

(old, old_der), (new, new_der) = certificate("old.example"), certificate("new.example")
forward = [{"Type": "forward", "TargetGroupArn": http}]
secure = {"LoadBalancerArn": app, "Protocol": "HTTPS", "Port": HTTPS_PORT, "Certificates": old, "DefaultActions": forward}
refused("TrustStoreNotFound", elb.create_listener, **secure, MutualAuthentication={"Mode": "verify", "TrustStoreArn": "arn:store"})
oidc = dict.fromkeys(["Issuer", "AuthorizationEndpoint", "TokenEndpoint", "UserInfoEndpoint", "ClientId", "ClientSecret"], "x")
login = [{"Type": "authenticate-oidc", "Order": 1, "AuthenticateOidcConfig": oidc}, forward[0] | {"Order": 2}]
refused("ValidationError", elb.create_listener, "Issuer must be an https URL without a user or a fragment", **secure | {"DefaultActions": login})
[listener] = elb.create_listener(**secure, MutualAuthentication={"Mode": "off"})["Listeners"]
assert listener["MutualAuthentication"] == {"Mode": "off"}, listener
listener = {"ListenerArn": listener["ListenerArn"]}

# A default certificate that is also in the list outlasts a change of the default.
elb.add_listener_certificates(**listener, Certificates=old)
assert sorted(one["IsDefault"] for one in elb.describe_listener_certificates(**listener)["Certificates"]) == [False, True]
elb.modify_listener(**listener, Certificates=new)
until("the default is new", lambda: handshake(HTTPS_PORT, "other.example")[0] == new_der)
until("the old name still works", lambda: handshake(HTTPS_PORT, "old.example")[0] == old_der)

passed = {"LoadBalancerArn": net, "Protocol": "TLS", "Port": TLS_PORT, "Certificates": old, "DefaultActions": [{"Type": "forward", "TargetGroupArn": tcp}]}
[stream] = elb.create_listener(**passed, AlpnPolicy=["None"])["Listeners"]
assert stream["AlpnPolicy"] == ["None"], stream
until("no protocol is negotiated", lambda: handshake(TLS_PORT, "old.example") == (old_der, None))
elb.modify_listener(ListenerArn=stream["ListenerArn"], AlpnPolicy=["HTTP2Preferred"])
until("HTTP/2 is negotiated", lambda: handshake(TLS_PORT, "old.example") == (old_der, "h2"))

# Terraform creates ten resources at a time.
with ThreadPoolExecutor(10) as pool:
    paths = [[{"Field": "path-pattern", "Values": [f"/{number}"]}] for number in range(10)]
    list(pool.map(lambda number: elb.create_rule(**listener, Priority=number + 1, Conditions=paths[number], Actions=forward), range(10)))
assert len(elb.describe_rules(**listener)["Rules"]) == 11
