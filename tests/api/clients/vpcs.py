"""A VPC with all its resources, from creation to deletion, and the default VPC. The hosts are in one zone."""

from concurrent.futures import ThreadPoolExecutor

from berth import client, refused, until

ec2, elb = client("ec2"), client("elbv2")
ANYWHERE = {"DestinationCidrBlock": "0.0.0.0/0"}
TAGS = [{"Key": "Name", "Value": "shop (a <b> & c)"}]


def tagged(kind):
    return {"TagSpecifications": [{"ResourceType": kind, "Tags": TAGS}]}


def where(**filters):
    return {"Filters": [{"Name": name.replace("_", "-"), "Values": [value]} for name, value in filters.items()]}


def only(response):
    (items,) = (value for value in response.values() if isinstance(value, list))
    (item,) = items
    return item


# The default VPC has three public subnets, whatever the fleet, and its parts cannot be deleted.
until("the host has registered", lambda: client().list_container_instances()["containerInstanceArns"])
zones = ec2.describe_availability_zones()["AvailabilityZones"]
assert [(it["ZoneName"], it["ZoneId"]) for it in zones] == [(f"us-east-1{it}", f"use1-az{n + 1}") for n, it in enumerate("abc")], zones
default = only(ec2.describe_vpcs(**where(is_default="true")))["VpcId"]
defaults = ec2.describe_subnets()["Subnets"]
assert sorted(it["AvailabilityZone"] for it in defaults if it["MapPublicIpOnLaunch"]) == [it["ZoneName"] for it in zones], defaults
assert only(ec2.describe_route_tables())["Routes"][1]["GatewayId"] == only(ec2.describe_internet_gateways())["InternetGatewayId"]
assert ec2.describe_vpn_gateways(**where(state="available"))["VpnGateways"] == []
refused("OperationNotPermitted", ec2.delete_vpc, VpcId=default)
refused("DefaultVpcAlreadyExists", ec2.create_default_vpc)
refused("DefaultSubnetAlreadyExistsInAvailabilityZone", ec2.create_default_subnet, AvailabilityZone="us-east-1a")
assert ec2.create_default_subnet(AvailabilityZone="us-east-1f")["Subnet"]["DefaultForAz"]
ec2.modify_subnet_attribute(SubnetId=defaults[0]["SubnetId"], MapPublicIpOnLaunch={"Value": False})
assert only(ec2.describe_subnets(**where(map_public_ip_on_launch="false")))["SubnetId"] == defaults[0]["SubnetId"]
group = only(ec2.describe_security_groups(**where(vpc_id=default, group_name="default")))
ec2.revoke_security_group_ingress(GroupId=group["GroupId"], IpPermissions=group["IpPermissions"])
assert only(ec2.describe_security_groups(GroupNames=["default"])) == group | {"IpPermissions": []}
refused("CannotDelete", ec2.delete_security_group, GroupId=group["GroupId"])

# A VPC, and subnets that are created in parallel.
refused("InvalidVpc.Range", ec2.create_vpc, CidrBlock="10.0.0.0/8")
vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16", **tagged("vpc"))["Vpc"]["VpcId"]
ec2.modify_vpc_attribute(VpcId=vpc, EnableDnsHostnames={"Value": True})
assert ec2.describe_vpc_attribute(VpcId=vpc, Attribute="enableDnsHostnames")["EnableDnsHostnames"] == {"Value": True}
second = ec2.associate_vpc_cidr_block(VpcId=vpc, CidrBlock="10.1.0.0/16")["CidrBlockAssociation"]["AssociationId"]


def subnet(cidr, letter):
    return ec2.create_subnet(VpcId=vpc, CidrBlock=cidr, AvailabilityZone=f"us-east-1{letter}")["Subnet"]["SubnetId"]


with ThreadPoolExecutor(3) as pool:
    public, private, third = pool.map(subnet, ["10.0.0.0/24", "10.0.1.0/24", "10.1.0.0/24"], "abc")
refused("InvalidSubnet.Conflict", ec2.create_subnet, VpcId=vpc, CidrBlock="10.0.0.128/25")
refused("InvalidSubnet.Range", ec2.create_subnet, VpcId=vpc, CidrBlock="10.2.0.0/24")
refused("InvalidParameterValue", ec2.create_subnet, VpcId=vpc, CidrBlock="10.0.9.0/24", AvailabilityZone="eu-west-1a")
refused("DependencyViolation", ec2.disassociate_vpc_cidr_block, AssociationId=second)
assert only(ec2.describe_subnets(**where(vpc_id=vpc, availability_zone=zones[0]["GroupLongName"])))["SubnetId"] == public

# Gateways and routes.
igw = ec2.create_internet_gateway(**tagged("internet-gateway"))["InternetGateway"]["InternetGatewayId"]
table = ec2.create_route_table(VpcId=vpc, ClientToken="t", **tagged("route-table"))["RouteTable"]["RouteTableId"]
assert ec2.create_route_table(VpcId=vpc, ClientToken="t")["RouteTable"]["RouteTableId"] == table
refused("IdempotentParameterMismatch", ec2.create_route_table, VpcId=default, ClientToken="t")
refused("InvalidParameterValue", ec2.create_route, RouteTableId=table, GatewayId=igw, **ANYWHERE)
ec2.attach_internet_gateway(InternetGatewayId=igw, VpcId=vpc)
ec2.create_route(RouteTableId=table, GatewayId=igw, **ANYWHERE)
address = ec2.allocate_address(Domain="vpc", **tagged("elastic-ip"))["AllocationId"]
nat = ec2.create_nat_gateway(SubnetId=public, AllocationId=address, **tagged("natgateway"))["NatGateway"]["NatGatewayId"]
refused("InvalidIPAddress.InUse", ec2.release_address, AllocationId=address)
refused("RouteAlreadyExists", ec2.create_route, RouteTableId=table, NatGatewayId=nat, **ANYWHERE)
ec2.replace_route(RouteTableId=table, NatGatewayId=nat, **ANYWHERE)
association = ec2.associate_route_table(RouteTableId=table, SubnetId=private)["AssociationId"]
refused("DependencyViolation", ec2.delete_route_table, RouteTableId=table)
main = only(ec2.describe_route_tables(**where(vpc_id=vpc, **{"association.main": "true"})))
association = ec2.replace_route_table_association(AssociationId=association, RouteTableId=main["RouteTableId"])["NewAssociationId"]
ec2.disassociate_route_table(AssociationId=association)
ec2.replace_route_table_association(AssociationId=main["Associations"][0]["RouteTableAssociationId"], RouteTableId=table)
ec2.delete_route_table(RouteTableId=main["RouteTableId"])

# Endpoints and ACLs reject what would restrict traffic.
s3 = {"VpcId": vpc, "ServiceName": "com.amazonaws.us-east-1.s3", "RouteTableIds": [table]}
refused("InvalidParameterValue", ec2.create_vpc_endpoint, **s3, PolicyDocument='{"Statement": [{"Effect": "Deny"}]}')
endpoint = ec2.create_vpc_endpoint(**s3, **tagged("vpc-endpoint"))["VpcEndpoint"]["VpcEndpointId"]
prefixes = only(ec2.describe_prefix_lists(**where(prefix_list_name=s3["ServiceName"])))["PrefixListId"]
assert only(ec2.describe_route_tables(RouteTableIds=[table]))["Routes"][-1]["DestinationPrefixListId"] == prefixes
acl = ec2.create_network_acl(VpcId=vpc, **tagged("network-acl"))["NetworkAcl"]["NetworkAclId"]
entry = {"NetworkAclId": acl, "RuleNumber": 100, "Egress": False, "Protocol": "-1", "RuleAction": "allow", "CidrBlock": "0.0.0.0/0"}
for narrower in ({"RuleAction": "deny"}, {"Protocol": "6"}, {"CidrBlock": "10.0.0.0/8"}):
    refused("InvalidParameterValue", ec2.create_network_acl_entry, **entry | narrower)
ec2.create_network_acl_entry(**entry)
assert [it["RuleNumber"] for it in only(ec2.describe_network_acls(NetworkAclIds=[acl]))["Entries"]] == [100, 32767, 32767]

# Each VPC has its own group names. A rule keeps its id and its tags when it changes.
web, other = (ec2.create_security_group(GroupName="web", Description="web", VpcId=it)["GroupId"] for it in (vpc, default))
ping = {"IpProtocol": "icmp", "FromPort": 8, "ToPort": 0, "IpRanges": [{"CidrIp": "10.0.0.0/8"}]}
rule = only(ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[ping], **tagged("security-group-rule")))
assert (rule["FromPort"], rule["ToPort"], rule["Tags"]) == (8, 0, TAGS), rule
named = {"SecurityGroupRuleId": rule["SecurityGroupRuleId"]}
https = {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "PrefixListId": prefixes}
ec2.modify_security_group_rules(GroupId=web, SecurityGroupRules=[named | {"SecurityGroupRule": https}])
ec2.update_security_group_rule_descriptions_ingress(GroupId=web, SecurityGroupRuleDescriptions=[named | {"Description": "S3"}])
changed = only(ec2.describe_security_group_rules(**where(tag_key="Name")))
assert changed.items() >= (named | https | {"Description": "S3", "Tags": TAGS}).items(), changed
again = only(ec2.authorize_security_group_ingress(GroupId=web, IpPermissions=[ping]))
assert again["SecurityGroupRuleId"] != rule["SecurityGroupRuleId"], again

# Tags change on all resources or on none.
everything = {vpc, igw, table, address, nat, endpoint, acl, rule["SecurityGroupRuleId"]}
assert {it["ResourceId"] for it in ec2.describe_tags(**where(value=TAGS[0]["Value"]))["Tags"]} == everything
refused("InvalidSubnetID.NotFound", ec2.delete_tags, Resources=[*everything, "subnet-1"])
ec2.create_tags(Resources=[*everything, web, public], Tags=[{"Key": "team", "Value": "a"}])
ec2.delete_tags(Resources=[*everything], Tags=[{"Key": "team"}])
assert {it["ResourceId"] for it in ec2.describe_tags(**where(key="team"))["Tags"]} == {web, public}

# A load balancer is in the VPC of its subnets, and holds them.
refused("ValidationError", elb.create_load_balancer, Name="web", Subnets=[public, defaults[0]["SubnetId"]])
balancer = only(elb.create_load_balancer(Name="web", Subnets=[public, third], SecurityGroups=[web]))
assert (balancer["VpcId"], [it["ZoneName"] for it in balancer["AvailabilityZones"]]) == (vpc, ["us-east-1a", "us-east-1c"]), balancer
assert only(elb.create_target_group(Name="web", Protocol="HTTP", Port=80, VpcId=vpc))["VpcId"] == vpc
refused("DependencyViolation", ec2.delete_subnet, SubnetId=third)
elb.delete_load_balancer(LoadBalancerArn=balancer["LoadBalancerArn"])

# Options without effect are read back.
spare = [ec2.allocate_address(Domain="vpc")["AllocationId"] for _ in range(2)]
REGIONAL = {"VpcId": vpc, "AvailabilityMode": "regional"}
for options, expected, allocations in [
    (REGIONAL, {**REGIONAL, "AutoProvisionZones": "enabled"}, []),
    ({**REGIONAL, "AvailabilityZoneAddresses": [{"AvailabilityZone": "us-east-1a", "AllocationIds": spare}]}, {"AutoProvisionZones": "disabled"}, spare),
    ({"SubnetId": public, "AllocationId": spare[0], "SecondaryAllocationIds": spare[1:]}, {"AvailabilityMode": "zonal"}, spare),
    ({"SubnetId": public, "ConnectivityType": "private", "SecondaryPrivateIpAddressCount": 2}, {"ConnectivityType": "private"}, [None] * 3),
]:
    made = ec2.create_nat_gateway(**options)["NatGateway"]["NatGatewayId"]
    found = only(ec2.describe_nat_gateways(NatGatewayIds=[made]))
    assert expected.items() <= found.items(), found
    assert [it.get("AllocationId") for it in found["NatGatewayAddresses"]] == allocations, found
    if allocations == spare:
        refused("InvalidIPAddress.InUse", ec2.release_address, AllocationId=spare[1])
    ec2.delete_nat_gateway(NatGatewayId=made)
for allocation in spare:
    ec2.release_address(AllocationId=allocation)
refused("InvalidParameterValue", ec2.create_nat_gateway, SubnetId=public, **REGIONAL)
ec2.modify_vpc_endpoint(VpcEndpointId=endpoint, IpAddressType="dualstack")
assert only(ec2.describe_vpc_endpoints(VpcEndpointIds=[endpoint]))["IpAddressType"] == "dualstack"

# Deletion, with the codes that tell a client that something is gone.
ec2.delete_nat_gateway(NatGatewayId=nat)
assert only(ec2.describe_route_tables(RouteTableIds=[table]))["Routes"][2]["State"] == "blackhole"
assert only(ec2.delete_vpc_endpoints(VpcEndpointIds=[endpoint, "vpce-1"]))["Error"]["Code"] == "InvalidVpcEndpointId.NotFound"
for code, call, parameters in [
    ("InvalidAllocationID.NotFound", ec2.release_address, {"AllocationId": address}),
    ("InvalidRoute.NotFound", ec2.delete_route, {"RouteTableId": table, **ANYWHERE}),
    ("Gateway.NotAttached", ec2.detach_internet_gateway, {"InternetGatewayId": igw, "VpcId": vpc}),
    ("InvalidInternetGatewayID.NotFound", ec2.delete_internet_gateway, {"InternetGatewayId": igw}),
    ("InvalidNetworkAclID.NotFound", ec2.delete_network_acl, {"NetworkAclId": acl}),
    *(("InvalidSubnetID.NotFound", ec2.delete_subnet, {"SubnetId": it}) for it in (public, private, third)),
    ("InvalidGroup.NotFound", ec2.delete_security_group, {"GroupId": web}),
]:
    refused("DependencyViolation", ec2.delete_vpc, VpcId=vpc)
    call(**parameters)
    refused(code, call, **parameters)
ec2.delete_vpc(VpcId=vpc)
refused("InvalidVpcID.NotFound", ec2.describe_vpcs, VpcIds=[vpc])
refused("NatGatewayNotFound", ec2.describe_nat_gateways, NatGatewayIds=[nat])
assert {it["GroupId"] for it in ec2.describe_security_groups()["SecurityGroups"]} == {group["GroupId"], other}
assert only(ec2.describe_route_tables())["VpcId"] == only(ec2.describe_network_acls())["VpcId"] == default
