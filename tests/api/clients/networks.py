"""A task of Fargate, in a subnet and a security group that EC2 describes; and its address, looked up there again."""

from berth import client, definition, refused, until

ecs, ec2 = client("ecs"), client("ec2")

vpc = ec2.describe_vpcs(Filters=[{"Name": "is-default", "Values": ["true"]}])["Vpcs"][0]
in_vpc = [{"Name": "vpc-id", "Values": [vpc["VpcId"]]}]
assert vpc["Tags"] == [{"Key": "Name", "Value": "us-east-1"}], vpc
subnets = ec2.describe_subnets(Filters=in_vpc)["Subnets"]
zones = ec2.describe_availability_zones()["AvailabilityZones"]
assert len(subnets) == 3 and {it["AvailabilityZone"] for it in subnets} == {it["ZoneName"] for it in zones}, subnets
# The third letter names no zone yet.
zones = [it for it in zones if "GroupLongName" in it]
group = ec2.describe_security_groups(Filters=[*in_vpc, {"Name": "group-name", "Values": ["def*"]}])["SecurityGroups"][0]
assert group["IpPermissions"][0]["IpRanges"] == [{"CidrIp": "0.0.0.0/0"}], group

fargate = {"requiresCompatibilities": ["FARGATE"], "networkMode": "awsvpc", "cpu": "256", "memory": "512"}
ecs.register_task_definition(**definition("far", **fargate))
for subnet in subnets:
    network = {"subnets": [subnet["SubnetId"]], "securityGroups": [group["GroupId"]], "assignPublicIp": "ENABLED"}
    asked = {"taskDefinition": "far", "launchType": "FARGATE", "networkConfiguration": {"awsvpcConfiguration": network}}
    task = ecs.run_task(**asked)["tasks"][0]["taskArn"]

    def address():
        found = ecs.describe_tasks(tasks=[task])["tasks"][0]
        assert found["lastStatus"] != "STOPPED", found
        return {it["name"]: it["value"] for it in found["attachments"][0]["details"]} if found["lastStatus"] == "RUNNING" else None

    told = until("the task has an address", address)
    interface = ec2.describe_network_interfaces(NetworkInterfaceIds=[told["networkInterfaceId"]])["NetworkInterfaces"][0]
    assert interface["PrivateIpAddress"] == told["privateIPv4Address"], (interface, told)
    assert interface["SubnetId"] == subnet["SubnetId"], (interface, subnet)
    assert subnet["AvailabilityZone"] in (interface["AvailabilityZone"], "us-east-1c"), (interface, subnet)
    assert interface["Groups"] == [{"GroupId": group["GroupId"], "GroupName": "default"}], interface

refused("InvalidSubnetID.NotFound", ec2.describe_subnets, SubnetIds=["subnet-1"])
refused("InvalidParameterValue", ec2.describe_vpcs, Filters=[{"Name": "colour", "Values": ["red"]}])
refused("DryRunOperation", ec2.describe_vpcs, DryRun=True)
assert ec2.describe_vpcs(DryRun=False)["Vpcs"] == [vpc]
refused("InvalidAction", ec2.describe_volumes)

# A security group as Terraform and the AWS CLI make and change it.
tags = [{"Key": "Name", "Value": "web"}]
made = ec2.create_security_group(
    GroupName="web", Description="for the web", VpcId=vpc["VpcId"], TagSpecifications=[{"ResourceType": "security-group", "Tags": tags}]
)
web = made["GroupId"]
assert made["Tags"] == tags, made
refused("InvalidGroup.Duplicate", ec2.create_security_group, GroupName="web", Description="again")
refused("InvalidVpcID.NotFound", ec2.create_security_group, GroupName="other", Description="x", VpcId="vpc-1")
https = {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "IpRanges": [{"CidrIp": "10.0.0.0/8", "Description": "inside"}, {"CidrIp": "192.168.0.0/16"}]}
everything = {"IpProtocol": "tcp", "FromPort": 0, "ToPort": 65535, "UserIdGroupPairs": [{"GroupId": web}]}
added = ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[https, everything])["SecurityGroupRules"]
assert len(added) == 3 and all(rule["GroupId"] == web and not rule["IsEgress"] for rule in added), added


def ingress():
    [group] = ec2.describe_security_groups(Filters=[{"Name": "tag:Name", "Values": ["web"]}])["SecurityGroups"]
    return [{name: value for name, value in one.items() if value != []} for one in group["IpPermissions"]]


account = made["SecurityGroupArn"].split(":")[4]
assert ingress() == [https, {**everything, "UserIdGroupPairs": [{"GroupId": web, "UserId": account}]}], ingress()
refused("InvalidPermission.Duplicate", ec2.authorize_security_group_ingress, GroupId=web, IpPermissions=[https])
refused("InvalidGroup.NotFound", ec2.authorize_security_group_ingress, GroupId="sg-1", IpPermissions=[https])
refused("InvalidParameterValue", ec2.authorize_security_group_ingress, GroupId=web, IpPermissions=[{"IpProtocol": "tcp", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}])
everywhere = {"IpProtocol": "TCP", "FromPort": 80, "ToPort": 80, "Ipv6Ranges": [{"CidrIpv6": "::/0"}]}
ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[everywhere])
assert ingress()[2] == {**everywhere, "IpProtocol": "tcp"}, ingress()
ec2.revoke_security_group_ingress(GroupId=web, IpPermissions=[everywhere])
rules = ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [web]}])["SecurityGroupRules"]
assert len(rules) == 4 and sum(rule["IsEgress"] for rule in rules) == 1, rules
ec2.revoke_security_group_ingress(GroupId=web, SecurityGroupRuleIds=[added[2]["SecurityGroupRuleId"]])
ec2.revoke_security_group_ingress(GroupId=web, IpProtocol="tcp", FromPort=443, ToPort=443, CidrIp="192.168.0.0/16")
assert ingress() == [{**https, "IpRanges": https["IpRanges"][:1]}], ingress()
refused("InvalidPermission.NotFound", ec2.revoke_security_group_ingress, GroupId=web, IpPermissions=[everything])
ec2.revoke_security_group_egress(GroupId=web, IpPermissions=[{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}])
assert ec2.describe_security_groups(GroupIds=[web])["SecurityGroups"][0]["IpPermissionsEgress"] == []

ec2.create_tags(Resources=[web], Tags=[{"Key": "team", "Value": "a"}])
told = ec2.describe_tags(Filters=[{"Name": "resource-id", "Values": [web]}])["Tags"]
assert {tag["Key"]: tag["Value"] for tag in told} == {"Name": "web", "team": "a"}, told
ec2.delete_tags(Resources=[web], Tags=[{"Key": "team"}])
assert ec2.describe_security_groups(GroupIds=[web])["SecurityGroups"][0]["Tags"] == tags
refused("InvalidID", ec2.create_tags, Resources=[web, "vol-1"], Tags=tags)
ec2.delete_security_group(GroupId=web)
refused("InvalidGroup.NotFound", ec2.delete_security_group, GroupId=web)

# The hosts have the names that ECS tells, and the way out is that of the VPC.
hosts = ecs.describe_container_instances(containerInstances=ecs.list_container_instances()["containerInstanceArns"])["containerInstances"]
found = ec2.describe_instances(InstanceIds=[host["ec2InstanceId"] for host in hosts])["Reservations"]
assert {one["Instances"][0]["Placement"]["AvailabilityZone"] for one in found} == {it["ZoneName"] for it in zones}, found
assert all(one["Instances"][0]["State"]["Name"] == "running" for one in found), found
refused("InvalidInstanceID.NotFound", ec2.describe_instances, InstanceIds=["i-1"])
[table] = ec2.describe_route_tables(Filters=[*in_vpc, {"Name": "association.main", "Values": ["true"]}])["RouteTables"]
assert [route["DestinationCidrBlock"] for route in table["Routes"]] == [vpc["CidrBlock"], "0.0.0.0/0"], table
