"""Dual-stack VPCs in the API and in a stack, with a simulated agent."""

import json

from berth import client, definition, refused, until

ecs, ec2, stacks = map(client, ["ecs", "ec2", "cloudformation"])
EVERYWHERE = [{"IpProtocol": "-1", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]


def ipv6_egress(vpc: str) -> set[str]:
    groups = ec2.describe_security_groups(Filters=[{"Name": "vpc-id", "Values": [vpc]}])["SecurityGroups"]
    return {it["GroupName"] for it in groups if any(rule["Ipv6Ranges"] for rule in it["IpPermissionsEgress"])}


def attachment(subnet: str) -> dict[str, str]:
    arn = ecs.run_task(taskDefinition="app", networkConfiguration={"awsvpcConfiguration": {"subnets": [subnet]}})["tasks"][0]["taskArn"]
    ecs.stop_task(task=arn)
    [task] = until("it has stopped", lambda: [it for it in ecs.describe_tasks(tasks=[arn])["tasks"] if it["lastStatus"] == "STOPPED"])
    return {it["name"]: it["value"] for it in task["attachments"][0]["details"]}


vpc = ec2.create_vpc(CidrBlock="10.73.0.0/16")["Vpc"]["VpcId"]
of_vpc = [{"Name": "vpc-id", "Values": [vpc]}]
explicit = ec2.create_security_group(GroupName="explicit", Description="Only IPv4", VpcId=vpc)["GroupId"]
ec2.revoke_security_group_egress(GroupId=explicit, IpPermissions=EVERYWHERE)
ec2.authorize_security_group_egress(GroupId=explicit, IpPermissions=EVERYWHERE)
[added] = ec2.authorize_security_group_ingress(GroupId=explicit, IpProtocol="-1", CidrIp="10.0.0.1/16")["SecurityGroupRules"]
assert added["CidrIpv4"] == "10.0.0.0/16"
association = ec2.associate_vpc_cidr_block(VpcId=vpc, AmazonProvidedIpv6CidrBlock=True)["Ipv6CidrBlockAssociation"]
whole = association["Ipv6CidrBlock"]
ec2.create_security_group(GroupName="later", Description="Both", VpcId=vpc)
assert ipv6_egress(vpc) == {"default", "later"}
entries = ec2.describe_network_acls(Filters=of_vpc)["NetworkAcls"][0]["Entries"]
assert [it["RuleNumber"] for it in entries if "Ipv6CidrBlock" in it] == [101, 101, 32768, 32768]

subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="10.73.0.0/24", Ipv6CidrBlock=whole.replace("/56", "/64"))["Subnet"]
for code, block in [
    ("InvalidSubnet.Conflict", whole),
    ("InvalidSubnet.Range", whole.replace("/56", "/80")),
    ("InvalidSubnet.Range", "2001:db8::/64"),
    ("InvalidParameterValue", "10.0.0.0/24"),
]:
    refused(code, ec2.create_subnet, VpcId=vpc, CidrBlock="10.73.1.0/24", Ipv6CidrBlock=block)
refused("DependencyViolation", ec2.disassociate_vpc_cidr_block, AssociationId=association["AssociationId"])

[gateway] = {ec2.create_egress_only_internet_gateway(VpcId=vpc, ClientToken="once")["EgressOnlyInternetGateway"]["EgressOnlyInternetGatewayId"] for _ in "12"}
route = {"RouteTableId": ec2.describe_route_tables(Filters=of_vpc)["RouteTables"][0]["RouteTableId"], "EgressOnlyInternetGatewayId": gateway}
refused("InvalidParameterValue", ec2.create_route, DestinationCidrBlock="0.0.0.0/0", **route)
refused("InvalidParameterValue", ec2.create_route, DestinationIpv6CidrBlock=whole, **route)
ec2.create_route(DestinationIpv6CidrBlock="::/0", **route)
ec2.delete_egress_only_internet_gateway(EgressOnlyInternetGatewayId=gateway)
refused("InvalidGatewayID.NotFound", ec2.delete_egress_only_internet_gateway, EgressOnlyInternetGatewayId=gateway)
assert not ec2.describe_egress_only_internet_gateways(EgressOnlyInternetGatewayIds=[gateway])["EgressOnlyInternetGateways"]
routes = ec2.describe_route_tables(Filters=of_vpc)["RouteTables"][0]["Routes"]
assert [(it["DestinationIpv6CidrBlock"], it["State"]) for it in routes[1:]] == [(whole, "active"), ("::/0", "blackhole")]

ecs.register_task_definition(**definition("app", networkMode="awsvpc"))
assert "noIpv6AddressReason" not in attachment(subnet["SubnetId"])
ecs.put_account_setting_default(name="dualStackIPv6", value="disabled")
assert "dualStackIPv6" in attachment(subnet["SubnetId"])["noIpv6AddressReason"]
ec2.disassociate_subnet_cidr_block(AssociationId=subnet["Ipv6CidrBlockAssociationSet"][0]["AssociationId"])
ec2.disassociate_vpc_cidr_block(AssociationId=association["AssociationId"])


def resource(kind: str, **properties: object) -> dict:
    return {"Type": f"AWS::EC2::{kind}", "Properties": {"VpcId": {"Ref": "Vpc"}, **properties}}


def first_block(name: str) -> dict:
    return {"Fn::Select": [0, {"Fn::GetAtt": [name, "Ipv6CidrBlocks"]}]}


def settled(status: str) -> dict:
    [stack] = until("the stack settles", lambda: [it for it in stacks.describe_stacks()["Stacks"] if "PROGRESS" not in it["StackStatus"]])
    assert stack["StackStatus"] == status, stack
    return {it["OutputKey"]: it["OutputValue"] for it in stack.get("Outputs", [])}


# An update adds IPv6 to a stack, without DependsOn.
resources = {"Vpc": {"Type": "AWS::EC2::VPC", "Properties": {"CidrBlock": "10.74.0.0/16"}}, "Subnet": resource("Subnet", CidrBlock="10.74.0.0/24")}
stacks.create_stack(StackName="net", TemplateBody=json.dumps({"Resources": resources}))
settled("CREATE_COMPLETE")
https = {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "CidrIp": "0.0.0.0/0"}
resources["Subnet"]["Properties"]["Ipv6CidrBlock"] = {"Fn::Select": [1, {"Fn::Cidr": [first_block("Vpc"), 2, 64]}]}
resources |= {
    "Block": resource("VPCCidrBlock", AmazonProvidedIpv6CidrBlock=True),
    "Open": resource("SecurityGroup", GroupName="open", GroupDescription="Default rules"),
    "Inline": resource("SecurityGroup", GroupDescription="Inline rule", SecurityGroupEgress=[https]),
    "Apart": resource("SecurityGroup", GroupDescription="Separate rule"),
    "Rule": {"Type": "AWS::EC2::SecurityGroupEgress", "Properties": {"GroupId": {"Ref": "Apart"}, **https}},
}
outputs = {"Vpc": {"Value": {"Ref": "Vpc"}}, "Block": {"Value": first_block("Subnet")}}
stacks.update_stack(StackName="net", TemplateBody=json.dumps({"Resources": resources, "Outputs": outputs}))
outputs = settled("UPDATE_COMPLETE")
[subnet] = ec2.describe_subnets(Filters=[{"Name": "ipv6-cidr-block-association.ipv6-cidr-block", "Values": [outputs["Block"]]}])["Subnets"]
assert subnet["VpcId"] == outputs["Vpc"] and outputs["Block"].endswith("1::/64")
assert ipv6_egress(outputs["Vpc"]) == {"default", "open"}
