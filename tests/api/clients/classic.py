"""A Classic Load Balancer with a service behind it: containers, a proxy and real requests."""

import http.client
import os

from access import allow, denied, user
from berth import client, definition, refused, until

elb, ecs = client("elb"), client("ecs")
PORT, TCP_PORT, HOST_PORT = map(int, os.environ["PORTS"].split())
OLD = {"LoadBalancerName": "old"}


def get(port):
    """The status and the cookie of a response, if there is one."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        return response.status, response.getheader("Set-Cookie", "").partition("=")[0]
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def described():
    return elb.describe_load_balancers(LoadBalancerNames=["old"])["LoadBalancerDescriptions"][0]


assert elb.describe_load_balancers()["LoadBalancerDescriptions"] == []
refused("LoadBalancerNotFound", elb.describe_load_balancers, LoadBalancerNames=["old"])
web = {"Protocol": "http", "LoadBalancerPort": PORT, "InstancePort": HOST_PORT}
refused("ValidationError", elb.create_load_balancer, **OLD, Listeners=[web | {"InstanceProtocol": "tcp"}])
refused("CertificateNotFound", elb.create_load_balancer, **OLD, Listeners=[web | {"Protocol": "https", "SSLCertificateId": "arn:none"}])
name = elb.create_load_balancer(**OLD, Listeners=[web], AvailabilityZones=["us-east-1a"], Tags=[{"Key": "team", "Value": "a"}])["DNSName"]
elb.create_load_balancer_listeners(**OLD, Listeners=[web, {"Protocol": "TCP", "LoadBalancerPort": TCP_PORT, "InstancePort": HOST_PORT}])
refused("DuplicateListener", elb.create_load_balancer_listeners, **OLD, Listeners=[web | {"InstancePort": 1}])
refused("DuplicateLoadBalancerName", client("elbv2").create_load_balancer, Name="old")
check = {"Target": f"HTTP:{HOST_PORT}/healthz", "Interval": 30, "Timeout": 10, "UnhealthyThreshold": 10, "HealthyThreshold": 2}
elb.configure_health_check(**OLD, HealthCheck=check)
assert elb.enable_availability_zones_for_load_balancer(**OLD, AvailabilityZones=["us-east-1b"])["AvailabilityZones"] == ["us-east-1a", "us-east-1b"]
read = described()
assert (read["DNSName"], read["HealthCheck"], read["Instances"]) == (name, check, []), read
assert read["ListenerDescriptions"][0] == {"Listener": web | {"Protocol": "HTTP", "InstanceProtocol": "HTTP"}, "PolicyNames": []}, read
elb.modify_load_balancer_attributes(**OLD, LoadBalancerAttributes={"ConnectionDraining": {"Enabled": True, "Timeout": 20}})
elb.modify_load_balancer_attributes(**OLD, LoadBalancerAttributes={"ConnectionDraining": {"Enabled": False}})
assert elb.describe_load_balancer_attributes(**OLD)["LoadBalancerAttributes"]["ConnectionDraining"] == {"Enabled": False, "Timeout": 20}

# Policies name it by its classic ARN, and see its tags.
own = allow("elasticloadbalancing:*") | {"Resource": "arn:aws:elasticloadbalancing:*:*:loadbalancer/old", "Condition": {"StringEquals": {"aws:ResourceTag/team": "a"}}}
theirs = user("team", own)("elb")
theirs.add_tags(LoadBalancerNames=["old"], Tags=[{"Key": "stage", "Value": "test"}])
theirs.remove_tags(LoadBalancerNames=["old"], Tags=[{"Key": "team"}])
denied("elasticloadbalancing:DeleteLoadBalancer", theirs.delete_load_balancer, **OLD)
assert elb.describe_tags(LoadBalancerNames=["old"])["TagDescriptions"] == [OLD | {"Tags": [{"Key": "stage", "Value": "test"}]}]

ecs.register_task_definition(**definition("web", container={"portMappings": [{"containerPort": 8080, "hostPort": HOST_PORT}]}))
behind = [{"loadBalancerName": "old", "containerName": "main", "containerPort": 8080}]
service = {"serviceName": "web", "taskDefinition": "web", "desiredCount": 1}
refused("InvalidParameterException", ecs.create_service, **service, loadBalancers=[behind[0] | {"loadBalancerName": "none"}])
assert ecs.create_service(**service, loadBalancers=behind)["service"]["loadBalancers"] == behind
until("the host is in service", lambda: [one["State"] for one in elb.describe_instance_health(**OLD)["InstanceStates"]] == ["InService"], 120)
until("both listeners forward", lambda: get(PORT) == get(TCP_PORT) == (200, ""))
[host] = described()["Instances"]

elb.create_lb_cookie_stickiness_policy(**OLD, PolicyName="sticky", CookieExpirationPeriod=600)
refused("InvalidConfigurationRequest", elb.set_load_balancer_policies_of_listener, **OLD, LoadBalancerPort=TCP_PORT, PolicyNames=["sticky"])
elb.set_load_balancer_policies_of_listener(**OLD, LoadBalancerPort=PORT, PolicyNames=["sticky"])
until("clients get a cookie", lambda: get(PORT) == (200, "AWSALB"))
refused("InvalidConfigurationRequest", elb.delete_load_balancer_policy, **OLD, PolicyName="sticky")
refused("PolicyNotFound", elb.describe_load_balancer_policies, **OLD, PolicyNames=["other"])

ecs.delete_service(service="web", force=True)
until("the host leaves with its task", lambda: described()["Instances"] == [], 120)
refused("InvalidInstance", elb.register_instances_with_load_balancer, **OLD, Instances=[{"InstanceId": "i-0123456789abcdef0"}])
assert elb.register_instances_with_load_balancer(**OLD, Instances=[host])["Instances"] == [host]
elb.deregister_instances_from_load_balancer(**OLD, Instances=[host])
elb.delete_load_balancer(**OLD)
elb.delete_load_balancer(**OLD)
until("the ports are closed", lambda: get(PORT) is None and get(TCP_PORT) is None)
