"""Tasks that wait for machines: of managed instances, of a group's provider, and of Fargate in a cluster without hosts."""

from berth import client, definition, refused, until
from group import asg, template

ecs, ec2 = client("ecs"), client("ec2")
# Three zones, although the fleet has no host yet.
VPC = ec2.create_vpc(CidrBlock="10.9.0.0/16")["Vpc"]["VpcId"]
SUBNETS = [
    ec2.create_subnet(VpcId=VPC, CidrBlock=f"10.9.{number}.0/24", AvailabilityZone=f"us-east-1{letter}")["Subnet"]["SubnetId"]
    for number, letter in enumerate("abc")
]
NETWORK = {"awsvpcConfiguration": {"subnets": SUBNETS}}


def strategy(name):
    return {"capacityProviderStrategy": [{"capacityProvider": name, "weight": 1}]}


def running(cluster, count, provider):
    """The tasks of a cluster, once exactly this many run and all belong to the provider."""

    def tasks():
        arns = ecs.list_tasks(cluster=cluster)["taskArns"]
        found = ecs.describe_tasks(cluster=cluster, tasks=arns)["tasks"] if arns else []
        seen = [(task["lastStatus"], task.get("capacityProviderName")) for task in found]
        return seen == [("RUNNING", provider)] * count and found

    return until(f"{count} tasks run in {cluster} on {provider}", tasks)


def host(task):
    (found,) = ecs.describe_container_instances(containerInstances=[task["containerInstanceArn"]])["containerInstances"]
    return found


def groups():
    return [group["AutoScalingGroupName"] for group in asg.describe_auto_scaling_groups()["AutoScalingGroups"]]


template("hosts")
ecs.create_cluster(clusterName="default")
ecs.register_task_definition(**definition("web", networkMode="host"))

# Managed instances.
requirements = {"vCpuCount": {"min": 2, "max": 2}, "memoryMiB": {"min": 0}}
launch = {"ec2InstanceProfileArn": "profile", "networkConfiguration": {"subnets": SUBNETS}, "instanceRequirements": requirements}
managed = {"infrastructureRoleArn": "role", "instanceLaunchTemplate": launch}
made = ecs.create_capacity_provider(name="managed", cluster="default", managedInstancesProvider=managed)["capacityProvider"]
assert (made["type"], made["cluster"]) == ("MANAGED_INSTANCES", "default"), made
ecs.create_service(serviceName="web", taskDefinition="web", desiredCount=2, **strategy("managed"))
task = running("default", 2, "managed")[0]
assert task["launchType"] == "MANAGED_INSTANCES", task
assert host(task)["capacityProviderName"] == "managed"
assert {"name": "ecs.instance-type", "value": "medium"} in host(task)["attributes"]
error = refused("InvalidParameterException", ecs.delete_capacity_provider, capacityProvider="managed")
assert "in use by service web" in error["Error"]["Message"], error

# The service moves to the provider of a group, which also backs Fargate.
tags = [{"Key": "berth:fargate", "Value": "true"}]
asg.create_auto_scaling_group(AutoScalingGroupName="hosts", LaunchTemplate={"LaunchTemplateName": "hosts"}, MinSize=0, MaxSize=3, Tags=tags)
(group,) = asg.describe_auto_scaling_groups(AutoScalingGroupNames=["hosts"])["AutoScalingGroups"]
ecs.create_capacity_provider(name="pool", autoScalingGroupProvider={"autoScalingGroupArn": group["AutoScalingGroupARN"]})
ecs.update_capacity_provider(name="pool", autoScalingGroupProvider={"managedScaling": {"status": "ENABLED"}})
(described,) = ecs.describe_capacity_providers(capacityProviders=["pool"])["capacityProviders"]
assert described["updateStatus"] == "UPDATE_COMPLETE", described
cluster = ecs.put_cluster_capacity_providers(cluster="default", capacityProviders=["pool"], defaultCapacityProviderStrategy=[])["cluster"]
assert cluster["capacityProviders"] == ["pool", "managed"], cluster
assert [attachment["type"] for attachment in cluster["attachments"]] == ["as_policy", "managed_draining"], cluster
ecs.update_service(service="web", forceNewDeployment=True, **strategy("pool"))
task = running("default", 2, "pool")[0]
assert (task["launchType"], host(task)["capacityProviderName"]) == ("EC2", "pool"), task
until("the deployment ends", lambda: len(ecs.describe_services(services=["web"])["services"][0]["deployments"]) == 1)
ecs.delete_capacity_provider(capacityProvider="managed")
until("the group of the managed instances is gone", lambda: groups() == ["hosts"])

# The task needs a whole machine, so the group grows for another cluster.
ecs.create_cluster(clusterName="empty", capacityProviders=["FARGATE"])
ecs.register_task_definition(**definition("large", networkMode="awsvpc", cpu="1024", memory="2048"))
version = ec2.create_launch_template_version(
    LaunchTemplateName="hosts", SourceVersion="1", LaunchTemplateData={"InstanceType": "medium"}
)["LaunchTemplateVersion"]["VersionNumber"]
asg.update_auto_scaling_group(AutoScalingGroupName="hosts", LaunchTemplate={"LaunchTemplateName": "hosts", "Version": str(version)})
(task,) = ecs.run_task(cluster="empty", taskDefinition="large", networkConfiguration=NETWORK, **strategy("FARGATE"))["tasks"]
assert task["lastStatus"] == "PROVISIONING", task
running("empty", 1, "FARGATE")
