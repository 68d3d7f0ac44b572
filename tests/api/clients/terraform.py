"""Takes the stack STACK of tests/compat/terraform through its life with OpenTofu and the AWS provider: it is checked, applied,
serves requests or runs its jobs, plans no changes, is changed and destroyed, and leaves nothing behind.

TOFU, BERTH and BERTH_AWS_PROVIDER are programs. IMAGES names two revisions of berth-app, and JOB_IMAGE one that exits with 0.
The change, which takes as long as the rest, needs WITH_CHANGE. PROXY_HOST is where load balancers without an address of their own listen.
"""

import http.client
import json
import os
import shutil
import subprocess
import tempfile
import time
import urllib.parse
from pathlib import Path

from berth import client, until
from pki import issue, revoke

STACK = os.environ["STACK"]
IMAGES = os.environ.get("IMAGES", "berth-app:1 berth-app:2").split()
WORK = tempfile.TemporaryDirectory()
FOLDER = Path(WORK.name, "stack")
# What a stack may leave: service, operation, and the path to the names in the response.
LISTS = [
    ("acm", "list_certificates", "CertificateSummaryList[].CertificateArn"),
    ("autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups[].AutoScalingGroupName"),
    ("autoscaling", "describe_launch_configurations", "LaunchConfigurations[].LaunchConfigurationName"),
    ("cloudwatch", "describe_alarms", "MetricAlarms[].AlarmName"),
    ("cloudwatch", "list_dashboards", "DashboardEntries[].DashboardName"),
    ("codedeploy", "list_deployment_configs", "deploymentConfigsList"),
    ("codedeploy", "list_applications", "applications"),
    ("ec2", "describe_internet_gateways", "InternetGateways[].InternetGatewayId"),
    ("ec2", "describe_launch_templates", "LaunchTemplates[].LaunchTemplateId"),
    ("ec2", "describe_nat_gateways", "NatGateways[?State!='deleted'].NatGatewayId"),
    ("ec2", "describe_network_interfaces", "NetworkInterfaces[].NetworkInterfaceId"),
    ("ec2", "describe_security_groups", "SecurityGroups[].GroupId"),
    ("ec2", "describe_vpcs", "Vpcs[].VpcId"),
    ("ecr", "describe_repositories", "repositories[].repositoryName"),
    ("ecs", "list_clusters", "clusterArns"),
    ("ecs", "list_services", "serviceArns"),
    ("ecs", "list_task_definitions", "taskDefinitionArns"),
    ("elb", "describe_load_balancers", "LoadBalancerDescriptions[].LoadBalancerName"),
    ("elbv2", "describe_load_balancers", "LoadBalancers[].LoadBalancerName"),
    ("elbv2", "describe_target_groups", "TargetGroups[].TargetGroupName"),
    ("elbv2", "describe_trust_stores", "TrustStores[].Name"),
    ("events", "list_rules", "Rules[].Name"),
    ("guardduty", "list_detectors", "DetectorIds"),
    ("iam", "list_instance_profiles", "InstanceProfiles[].InstanceProfileName"),
    ("iam", "list_policies", "Policies[].Arn"),
    ("iam", "list_roles", "Roles[].RoleName"),
    # Access logs outlive their load balancer, in a log group with the name of the bucket.
    ("logs", "describe_log_groups", "logGroups[?!starts_with(logGroupName, 'logs-')].logGroupName"),
    ("logs", "describe_resource_policies", "resourcePolicies[].policyName"),
    ("route53", "list_hosted_zones", "HostedZones[].Name"),
    ("scheduler", "list_schedules", "Schedules[].Name"),
    ("secretsmanager", "list_secrets", "SecretList[].Name"),
    ("servicediscovery", "list_namespaces", "Namespaces[].Name"),
    ("sns", "list_topics", "Topics[].TopicArn"),
    ("ssm", "describe_parameters", "Parameters[].Name"),
]
CLIENTS = {service: client(service) for service, _, _ in LISTS}
environment = os.environ | {"TF_CLI_CONFIG_FILE": f"{WORK.name}/tofurc", "TF_CLI_ARGS": "-no-color", "TF_INPUT": "0"}


def inventory():
    return {
        (operation, name)
        for service, operation, path in LISTS
        for name in CLIENTS[service].get_paginator(operation).paginate().search(path)
        if name
    }


def tofu(step, *arguments):
    began = time.monotonic()
    command = [os.environ["TOFU"], *arguments]
    done = subprocess.run(command, cwd=FOLDER, env=environment, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, f"{STACK}: {step} failed\n{done.stderr if done.returncode == 1 else done.stdout[-9000:]}"
    print(f"{time.monotonic() - began:4.0f} s  {STACK}: {step}", flush=True)
    return done.stdout


def serves(revision):
    state = json.loads((FOLDER / "terraform.tfstate").read_text())
    if port := state["outputs"].get("classic_port"):
        until(f"the Classic Load Balancer serves revision {revision}", lambda: responds("127.0.0.1", port["value"], revision), 120)
    if "url" not in state["outputs"]:
        return
    name = urllib.parse.urlsplit(state["outputs"]["url"]["value"]).hostname
    [balancer] = [one for one in CLIENTS["elbv2"].describe_load_balancers()["LoadBalancers"] if one["DNSName"] == name]
    addresses = [one["IpAddress"] for zone in balancer["AvailabilityZones"] for one in zone.get("LoadBalancerAddresses", [])]
    host = addresses[0] if addresses else os.environ.get("PROXY_HOST", "127.0.0.1")
    until(f"{name} serves revision {revision}", lambda: responds(host, 80, revision), 120)


def responds(host, port, revision):
    connection = http.client.HTTPConnection(host, port, timeout=5)
    try:
        connection.request("GET", "/")
        return f"revision={revision}" in connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def import_again():
    """Forgets the resources of the output `imports`, and imports them by their ids."""
    ids = json.loads((FOLDER / "terraform.tfstate").read_text())["outputs"].get("imports", {}).get("value")
    if ids:
        (FOLDER / "import.tf").write_text("".join(f'import {{\n  to = {to}\n  id = "{id}"\n}}\n' for to, id in ids.items()))
        tofu("forget", "state", "rm", *ids)
        output = tofu("import", "apply", "-auto-approve")
        assert f"{len(ids)} imported, 0 added, 0 changed, 0 destroyed" in output, output


def jobs_ran():
    ecs = CLIENTS["ecs"]
    arns = ecs.list_tasks(cluster="reports", desiredStatus="STOPPED")["taskArns"]
    tasks = ecs.describe_tasks(cluster="reports", tasks=arns)["tasks"] if arns else []
    succeeded = [task["overrides"] for task in tasks if task["containers"][0].get("exitCode") == 0]
    return {one["containerOverrides"][0]["environment"][0]["value"] for one in succeeded} == {"export", "cleanup"}


shutil.copytree(Path(__file__).parents[2] / "compat/terraform" / STACK, FOLDER)
# A development override needs no `tofu init` and no registry.
provider = json.dumps(str(Path(os.environ["BERTH_AWS_PROVIDER"]).parent))
Path(WORK.name, "tofurc").write_text(f'provider_installation {{\n  dev_overrides {{\n    "hashicorp/aws" = {provider}\n  }}\n}}\n')
source = "".join(file.read_text() for file in FOLDER.glob("*.tf"))
if "key.pem" in source:
    request = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=shop.example.com"
    subprocess.run(["openssl", *request.split(), "-addext", "subjectAltName=DNS:shop.example.com"], cwd=FOLDER, capture_output=True, check=True)
if STACK == "mutual-tls":
    files = {"root": issue("root", kind="authority"), "middle": issue("middle", "root", "authority"), "revoked": revoke("root", "middle")}
    environment["TF_VAR_files"] = json.dumps(files)
has_jobs = STACK == "stack-jobs"
before = inventory()

environment["TF_VAR_image"] = os.environ["JOB_IMAGE"] if has_jobs else IMAGES[0]
tofu("plan", "plan", "-out=plan")
flags = ["--ignore-hardening"] if STACK == "hardened" else []
checked = subprocess.run([os.environ["BERTH"], "check", "-", *flags], input=tofu("show", "show", "-json", "plan"), capture_output=True, text=True, check=False)
assert checked.returncode == 0, checked.stdout + checked.stderr
tofu("apply", "apply", "-parallelism=30", "plan")
serves(1)
if has_jobs:
    until("the rule and the schedule have each run a task", jobs_ran, 180)
tofu("the second plan is empty", "plan", "-detailed-exitcode")

if os.environ.get("WITH_CHANGE") and ('variable "step"' in source or 'variable "image"' in source):
    environment |= {"TF_VAR_step": "2", "TF_VAR_schedule": "cron(0 3 1 1 ? *)"} | ({} if has_jobs else {"TF_VAR_image": IMAGES[1]})
    assert "No changes" not in tofu("change", "apply", "-auto-approve", "-parallelism=30")
    serves(2)
    tofu("the plan after the change is empty", "plan", "-detailed-exitcode")

if STACK == "guardduty":
    CLIENTS[STACK].delete_detector(DetectorId=CLIENTS[STACK].list_detectors()["DetectorIds"][0])
    assert "5 added, 0 changed, 0 destroyed" in tofu("a deleted detector is created again", "apply", "-auto-approve")

import_again()
tofu("destroy", "destroy", "-auto-approve", "-parallelism=30")
try:
    until("nothing is left", lambda: not inventory() - before)
except AssertionError as error:
    raise AssertionError(f"left behind: {sorted(inventory() - before)}") from error
