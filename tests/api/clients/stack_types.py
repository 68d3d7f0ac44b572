"""Every resource type in one stack. Optional properties are added, removed, and added by an update that fails; after the last two,
the services must describe what they did at first. After the deletion they must describe nothing."""

import difflib
import json
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import botocore.exceptions
import yaml
from berth import client, until
from pki import issue, revoke

HERE = Path(__file__).resolve().parent
DECLARED = yaml.safe_load((HERE / "stack_types.yaml").read_text())
ROWS = [line.split("|") for line in (HERE.parents[2] / "docs/reference/cloudformation-types.md").read_text().splitlines()]
ATTRIBUTES = {row[1].strip(" `"): re.findall(r"`([^`]+)`", row[5]) for row in ROWS if len(row) == 7 and "::" in row[1]}
# What changes by itself, or with every update.
VOLATILE = re.compile(
    r"ResponseMetadata|.*(Time|Date|At|Timestamp|Version|VersionNumber|VersionId|Token|AssociationId)|LastModified.*|State(Value|Reason.*)|"
    r"events|deployments|currentService.*|SecretVersionsToStages|updateStatus|revisionId|storedBytes|Deliveries"
)
stacks, clients = client("cloudformation"), {}


class Subscriber(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer(("127.0.0.1", 0), Subscriber)
threading.Thread(target=server.serve_forever, daemon=True).start()


def chosen(value, is_full):
    if isinstance(value, list):
        return [chosen(item, is_full) for item in value]
    if not isinstance(value, dict):
        return value
    return {key.rstrip("+"): chosen(value[key], is_full) for key in sorted(value) if is_full or not key.endswith("+")}


def template(is_full, **more):
    resources = {}
    for name, (kind, properties, *needs) in (DECLARED | more).items():
        kind = kind if kind.startswith("Custom::") else f"AWS::{kind}"
        resources[name] = {"Type": kind, "Properties": chosen(properties, is_full), "DependsOn": needs[0] if needs else []}
    parameters = {"Url": {"Type": "String", "Default": f"http://127.0.0.1:{server.server_port}"}}
    return {"Parameters": parameters, "Resources": resources}


def settle(expected, stack):
    def status():
        found = stacks.describe_stacks(StackName=stack)["Stacks"][0]["StackStatus"]
        return None if found.endswith("IN_PROGRESS") else found

    found = until(f"the stack is {expected}", status, 180)
    events = stacks.get_paginator("describe_stack_events").paginate(StackName=stack).search("StackEvents")
    failures = [f"{it['LogicalResourceId']}: {it.get('ResourceStatusReason')}" for it in events if it["ResourceStatus"].endswith("FAILED")]
    assert found == expected and ("ROLLBACK" in expected or not [it for it in failures if not it.startswith("Last")]), (found, failures)
    return failures


def apply(call, body, expected, name="all", **more):
    stack = call(StackName=name, TemplateBody=json.dumps(body), Capabilities=["CAPABILITY_NAMED_IAM"], **more)["StackId"]
    return stack, settle(expected, stack)


def stable(value):
    if isinstance(value, list):
        return sorted((stable(item) for item in value), key=json.dumps)
    if isinstance(value, dict):
        # An empty value is the same as none.
        return {key: item for key in sorted(value) if not VOLATILE.fullmatch(key) and (item := stable(value[key]))}
    return value if isinstance(value, (str, int, float, type(None))) else None


def read(service, operation, **request):
    try:
        return getattr(clients.get(service) or clients.setdefault(service, client(service)), operation)(**request)
    except botocore.exceptions.ClientError as error:
        return {"error": error.response["Error"]["Code"]}


def inventory():
    """What exists, without naming anything."""
    calls = {
        "acm": "list_certificates",
        "autoscaling": "describe_auto_scaling_groups describe_launch_configurations describe_policies describe_scheduled_actions",
        "cloudwatch": "list_dashboards list_alarm_mute_rules",
        "codedeploy": "list_applications list_deployment_configs",
        "ec2": "describe_vpcs describe_subnets describe_route_tables describe_internet_gateways describe_addresses describe_network_acls "
        "describe_vpc_endpoints describe_security_groups describe_launch_templates",
        "ecr": "describe_repositories describe_pull_through_cache_rules",
        "ecs": "list_clusters describe_capacity_providers",
        "elb": "describe_load_balancers",
        "elbv2": "describe_load_balancers describe_target_groups describe_trust_stores",
        "events": "list_event_buses list_connections list_api_destinations",
        "guardduty": "list_detectors",
        "iam": "list_roles list_users list_groups list_instance_profiles list_open_id_connect_providers",
        "logs": "describe_metric_filters describe_resource_policies",
        "route53": "list_hosted_zones",
        "s3": "list_buckets",
        "scheduler": "list_schedules list_schedule_groups",
        "secretsmanager": "list_secrets",
        "servicediscovery": "list_namespaces list_services",
        "sns": "list_topics list_subscriptions",
        "ssm": "describe_parameters",
    }
    found = {f"{service} {name}": read(service, name) for service, names in calls.items() for name in names.split()}
    assert not [name for name, response in found.items() if "error" in response], found
    # An Express service leaves its log group and task definitions, as on AWS.
    found["log groups"] = [it for it in read("logs", "describe_log_groups")["logGroups"] if not it["logGroupName"].startswith("/aws/ecs/")]
    found["task definitions"] = read("ecs", "list_task_definitions", familyPrefix="web")
    found["alarms"] = read("cloudwatch", "describe_alarms", AlarmTypes=["MetricAlarm", "CompositeAlarm"], AlarmNamePrefix="all-")
    found["policies"] = read("iam", "list_policies", Scope="Local")
    return found


def settings():
    """The inventory, and what only a resource's own calls show."""
    pages = stacks.get_paginator("list_stack_resources").paginate(StackName="all").search("StackResourceSummaries")
    ids = {it["LogicalResourceId"]: it["PhysicalResourceId"] for it in pages}
    shop, role = {"repositoryName": "shop"}, {"RoleName": ids["Role"]}
    scalable = {"ServiceNamespace": "ecs", "ResourceId": ids["Scalable"].split("|")[0]}
    calls = [
        ("application-autoscaling", "describe_scalable_targets", {"ServiceNamespace": "ecs", "ResourceIds": [scalable["ResourceId"]]}),
        ("application-autoscaling", "describe_scaling_policies", scalable),
        ("application-autoscaling", "describe_scheduled_actions", scalable),
        ("codedeploy", "get_deployment_group", {"applicationName": "shop", "deploymentGroupName": "web"}),
        ("ec2", "describe_vpc_attribute", {"VpcId": ids["Vpc"], "Attribute": "enableDnsHostnames"}),
        ("ecr", "get_lifecycle_policy", shop),
        ("ecr", "get_repository_policy", shop),
        ("ecs", "describe_clusters", {"clusters": ["shop"], "include": ["SETTINGS", "TAGS"]}),
        ("ecs", "describe_services", {"cluster": "shop", "services": [ids["Service"], ids["Coded"]], "include": ["TAGS"]}),
        ("elb", "describe_load_balancer_attributes", {"LoadBalancerName": ids["Classic"]}),
        ("elbv2", "describe_listener_attributes", {"ListenerArn": ids["Listener"]}),
        ("elbv2", "describe_listeners", {"ListenerArns": [ids["Listener"]]}),
        ("elbv2", "describe_load_balancer_attributes", {"LoadBalancerArn": ids["Balancer"]}),
        ("elbv2", "describe_rules", {"ListenerArn": ids["Listener"]}),
        ("elbv2", "describe_tags", {"ResourceArns": [ids["Balancer"], ids["Blue"]]}),
        ("elbv2", "describe_target_group_attributes", {"TargetGroupArn": ids["Blue"]}),
        ("events", "describe_rule", {"Name": "orders", "EventBusName": "shop"}),
        ("events", "list_targets_by_rule", {"Rule": "orders", "EventBusName": "shop"}),
        ("guardduty", "get_detector", {"DetectorId": ids["Detector"]}),
        ("guardduty", "get_filter", {"DetectorId": ids["Detector"], "FilterName": ids["Suppression"]}),
        ("iam", "get_role", role),
        ("iam", "get_role_policy", role | {"PolicyName": "own"}),
        ("iam", "list_attached_role_policies", role),
        ("iam", "list_groups_for_user", {"UserName": "ana"}),
        ("iam", "list_role_policies", role),
        ("iam", "list_user_policies", {"UserName": "ana"}),
        ("route53", "list_resource_record_sets", {"HostedZoneId": ids["Zone"]}),
        ("route53", "list_tags_for_resource", {"ResourceType": "hostedzone", "ResourceId": ids["Zone"]}),
        ("s3", "get_bucket_lifecycle_configuration", {"Bucket": "shop"}),
        ("s3", "get_bucket_tagging", {"Bucket": "shop"}),
        ("s3", "get_public_access_block", {"Bucket": "shop"}),
        ("scheduler", "get_schedule", {"Name": "yearly", "GroupName": "shop"}),
        ("servicediscovery", "list_instances", {"ServiceId": ids["Database"]}),
        ("sns", "get_topic_attributes", {"TopicArn": ids["Topic"]}),
        ("ssm", "get_parameter", {"Name": ids["Parameter"]}),
    ]
    return inventory(), {f"{service} {name}": stable(read(service, name, **request)) for service, name, request in calls}


def assert_same(one, other):
    lines = [json.dumps(stable(list(it) if isinstance(it, tuple) else it), indent=1).splitlines() for it in (one, other)]
    assert lines[0] == lines[1], "\n".join(difflib.unified_diff(*lines, n=8, lineterm=""))


def secret():
    return read("secretsmanager", "get_secret_value", SecretId="token")["SecretString"]


read("s3", "create_bucket", Bucket="pki")
root = issue("root", kind="authority")
files = {"one": root, "two": root + issue("middle", "root", "authority"), "none": revoke("root"), "revoked": revoke("root", "middle")}
for key, body in files.items():
    read("s3", "put_object", Bucket="pki", Key=key, Body=body)
empty, bare = inventory(), template(False)
untested = set(ATTRIBUTES) - {it["Type"] for it in bare["Resources"].values()}
# stack_idioms.py and stack_hardening.py have these.
untested -= {"AWS::IAM::AccessKey", "AWS::KMS::Alias", "AWS::KMS::Key", "Custom::CDKECRDeployment"}
assert untested == {"AWS::AutoScaling::LifecycleHook", "AWS::Lambda::Permission", "Custom::CloudwatchLogResourcePolicy"}, untested
first = {it["Type"]: name for name, it in reversed(bare["Resources"].items())}
lists = "CidrBlockAssociations DnsEntries Ipv6CidrBlocks LoadBalancerArns NameServers NetworkInterfaceIds SecurityGroups TrustStoreRevocations".split()
outputs = {
    re.sub(r"\W", "", name + attribute): {"Value": {"Fn::GetAtt": [name, attribute]}}
    for kind, name in first.items()
    for attribute in ATTRIBUTES[kind]
    if attribute not in lists
}
stack, _ = apply(stacks.create_stack, bare | {"Outputs": outputs}, "CREATE_COMPLETE")
blank = [it["OutputKey"] for it in stacks.describe_stacks(StackName="all")["Stacks"][0]["Outputs"] if not it["OutputValue"]]
assert not blank, blank
created = settings()

apply(stacks.update_stack, template(True), "UPDATE_COMPLETE", Tags=[{"Key": "stage", "Value": "test"}])
full = settings()
unchanged = {name: response for name, response in full[1].items() if response == created[1][name] or "error" in response}
assert not unchanged, unchanged
assert len(secret()) == 9
apply(stacks.update_stack, bare, "UPDATE_COMPLETE", Tags=[])
assert_same(created, settings())

# It collides with a resource of the stack, which must survive the rollback.
value = secret()
_, failures = apply(stacks.update_stack, template(True, Last=["ECS::Cluster", {"ClusterName": "shop"}, list(DECLARED)]), "UPDATE_ROLLBACK_COMPLETE")
assert failures == ["Last: AWS::ECS::Cluster shop already exists. It was created by the stack all."], failures
assert_same(created, settings())
assert secret() == value

read("s3", "put_object", Bucket="emptied", Key="file", Body=b"text")
stacks.delete_stack(StackName="all")
settle("DELETE_COMPLETE", stack)
assert_same(empty, inventory())
