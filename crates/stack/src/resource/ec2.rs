//! EC2: VPCs, subnets, gateways and endpoints. Routing, security groups and launch templates have their own modules.
//!
//! EC2's fields use their wire names, such as `TagSpecification` and `vpcSet`. Most resources have no name, so they are
//! tagged with an idempotency token, by which a retried creation finds them.

use serde_json::{Value, json};

use super::json::{at, is_true, list, merged};
use super::spec::Part::{Items, Setting, Update, When};
use super::spec::Source::{Derived, Id, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, Tagging};
use super::step::Step;
use super::{PhysicalResource, Progress, tag};
use crate::api::Failure;

mod cidr_block;
mod launch_template;
mod route;
pub(super) mod security_group;

pub(super) const TYPES: &[Spec] = &[
    EIP,
    EGRESS_ONLY_GATEWAY,
    INTERNET_GATEWAY,
    launch_template::LAUNCH_TEMPLATE,
    NAT_GATEWAY,
    PREFIX_LIST,
    route::NETWORK_ACL,
    route::NETWORK_ACL_ENTRY,
    route::ROUTE,
    route::ROUTE_TABLE,
    security_group::SECURITY_GROUP,
    security_group::EGRESS,
    security_group::INGRESS,
    SUBNET,
    cidr_block::SUBNET_CIDR_BLOCK,
    route::NETWORK_ACL_ASSOCIATION,
    route::ROUTE_TABLE_ASSOCIATION,
    VPC,
    cidr_block::VPC_CIDR_BLOCK,
    VPC_ENDPOINT,
    GATEWAY_ATTACHMENT,
];

const UNTAGGED: Spec = Spec { service: "ec2", ..BASE };

const EC2: Spec = Spec {
    tags: Some(Tagging {
        read: Read::At(Call("DescribeTags", |r| filters(&[("resource-id", json!(r.id()))])), "tagSet"),
        put: Edit("CreateTags", |r, tags| json!({"ResourceId": [r.id()], "Tag": tags})),
        remove: Edit("DeleteTags", |r, keys| json!({"ResourceId": [r.id()], "Tag": tag::keys(keys)})),
    }),
    ..UNTAGGED
};

const VPC: Spec = Spec {
    name: "AWS::EC2::VPC",
    mutable: "EnableDnsHostnames EnableDnsSupport Tags",
    immutable: "CidrBlock InstanceTenancy",
    required: "CidrBlock",
    updates_in_place: |property, old, new| {
        property == "InstanceTenancy" && [old, new].iter().all(|it| it.is_null() || *it == "default")
    },
    find: Find::ByToken(Read::At(Call("DescribeVpcs", by_token), "vpcSet/0")),
    create: Some(Read::At(
        Call("CreateVpc", |r| r.only("CidrBlock InstanceTenancy", tagged(r, "vpc"))),
        "vpc",
    )),
    id: Path("vpcId"),
    attributes: &[
        ("CidrBlock", Path("cidrBlock")),
        (
            "CidrBlockAssociations",
            Derived(|_, vpc| {
                list(&vpc["cidrBlockAssociationSet"]).iter().map(|it| it["associationId"].clone()).collect()
            }),
        ),
        ("DefaultNetworkAcl", Path("defaultNetworkAcl")),
        ("DefaultSecurityGroup", Path("defaultSecurityGroup")),
        ("Ipv6CidrBlocks", Derived(|_, _| json!([]))),
        ("VpcId", Id),
    ],
    parts: &[
        Setting(
            "EnableDnsSupport",
            Call(
                "ModifyVpcAttribute",
                |r| json!({"VpcId": r.id(), "EnableDnsSupport": {"Value": r.or("EnableDnsSupport", true)}}),
            ),
        ),
        Setting(
            "EnableDnsHostnames",
            Call(
                "ModifyVpcAttribute",
                |r| json!({"VpcId": r.id(), "EnableDnsHostnames": {"Value": r.or("EnableDnsHostnames", false)}}),
            ),
        ),
        When("CidrBlock", |r, physical| Box::pin(read_defaults(r, physical))),
    ],
    delete: Delete::Once(Call("DeleteVpc", |r| json!({"VpcId": r.id()}))),
    ..EC2
};

const SUBNET: Spec = Spec {
    name: "AWS::EC2::Subnet",
    mutable: "AssignIpv6AddressOnCreation EnableDns64 Ipv6CidrBlock MapPublicIpOnLaunch Tags",
    immutable: "AvailabilityZone AvailabilityZoneId CidrBlock VpcId",
    no_effect: "PrivateDnsNameOptionsOnLaunch",
    required: "CidrBlock VpcId",
    find: Find::ByToken(Read::At(Call("DescribeSubnets", by_token), "subnetSet/0")),
    create: Some(Read::At(
        Call("CreateSubnet", |r| {
            r.except("AssignIpv6AddressOnCreation EnableDns64 MapPublicIpOnLaunch Tags", tagged(r, "subnet"))
        }),
        "subnet",
    )),
    id: Path("subnetId"),
    attributes: &[
        ("AvailabilityZone", Path("availabilityZone")),
        ("AvailabilityZoneId", Path("availabilityZoneId")),
        ("CidrBlock", Path("cidrBlock")),
        ("Ipv6CidrBlocks", Derived(|_, _| json!([]))),
        ("SubnetId", Id),
        ("VpcId", Path("vpcId")),
    ],
    parts: &[
        When("Ipv6CidrBlock", |r, _| Box::pin(cidr_block::change_subnet_block(r))),
        Setting(
            "AssignIpv6AddressOnCreation",
            Call("ModifySubnetAttribute", |r| subnet_attribute(r, "AssignIpv6AddressOnCreation")),
        ),
        Setting("EnableDns64", Call("ModifySubnetAttribute", |r| subnet_attribute(r, "EnableDns64"))),
        Setting(
            "MapPublicIpOnLaunch",
            Call("ModifySubnetAttribute", |r| subnet_attribute(r, "MapPublicIpOnLaunch")),
        ),
    ],
    delete: Delete::Once(Call("DeleteSubnet", |r| json!({"SubnetId": r.id()}))),
    ..EC2
};

const PREFIX_LIST: Spec = Spec {
    name: "AWS::EC2::PrefixList",
    mutable: "Entries MaxEntries PrefixListName Tags",
    immutable: "AddressFamily",
    required: "AddressFamily MaxEntries PrefixListName",
    find: Find::ByToken(Read::At(Call("DescribeManagedPrefixLists", by_token), "prefixListSet/0")),
    create: Some(Read::At(
        Call("CreateManagedPrefixList", |r| {
            r.only("AddressFamily MaxEntries PrefixListName", tagged(r, "prefix-list"))
        }),
        "prefixList",
    )),
    id: Path("prefixListId"),
    attributes: &[("Arn", Path("prefixListArn")), ("OwnerId", Path("ownerId")), ("PrefixListId", Id)],
    parts: &[When("Entries MaxEntries PrefixListName", |r, _| Box::pin(replace_entries(r)))],
    delete: Delete::Once(Call("DeleteManagedPrefixList", |r| json!({"PrefixListId": r.id()}))),
    ..EC2
};

const INTERNET_GATEWAY: Spec = Spec {
    name: "AWS::EC2::InternetGateway",
    mutable: "Tags",
    find: Find::ByToken(Read::At(Call("DescribeInternetGateways", by_token), "internetGatewaySet/0")),
    create: Some(Read::At(
        Call("CreateInternetGateway", |r| tagged(r, "internet-gateway")),
        "internetGateway",
    )),
    id: Path("internetGatewayId"),
    attributes: &[("InternetGatewayId", Id)],
    delete: Delete::Once(Call("DeleteInternetGateway", |r| json!({"InternetGatewayId": r.id()}))),
    ..EC2
};

const EGRESS_ONLY_GATEWAY: Spec = Spec {
    name: "AWS::EC2::EgressOnlyInternetGateway",
    mutable: "Tags",
    immutable: "VpcId",
    required: "VpcId",
    find: Find::ByToken(Read::At(
        Call("DescribeEgressOnlyInternetGateways", by_token),
        "egressOnlyInternetGatewaySet/0",
    )),
    create: Some(Read::At(
        Call("CreateEgressOnlyInternetGateway", |r| {
            r.only("VpcId", tagged(r, "egress-only-internet-gateway"))
        }),
        "egressOnlyInternetGateway",
    )),
    id: Path("egressOnlyInternetGatewayId"),
    attributes: &[("Id", Id)],
    delete: Delete::Once(Call(
        "DeleteEgressOnlyInternetGateway",
        |r| json!({"EgressOnlyInternetGatewayId": r.id()}),
    )),
    ..EC2
};

const GATEWAY_ATTACHMENT: Spec = Spec {
    name: "AWS::EC2::VPCGatewayAttachment",
    mutable: "InternetGatewayId",
    immutable: "VpcId",
    required: "InternetGatewayId VpcId",
    id: Derived(|r, _| json!(format!("IGW|{}", r["VpcId"].as_str().unwrap_or_default()))),
    attributes: &[("AttachmentType", Derived(|_, _| json!("IGW")))],
    parts: &[Items(Set {
        items: |r| r.items("InternetGatewayId"),
        key: "",
        add: Edit("AttachInternetGateway", |r, id| json!({"InternetGatewayId": id, "VpcId": r["VpcId"]})),
        remove: Edit("DetachInternetGateway", |r, id| json!({"InternetGatewayId": id, "VpcId": r["VpcId"]})),
        is_removed_on_delete: true,
    })],
    ..UNTAGGED
};

const EIP: Spec = Spec {
    name: "AWS::EC2::EIP",
    mutable: "Tags",
    immutable: "Domain",
    no_effect: "NetworkBorderGroup",
    updates_in_place: |_, _, _| true,
    find: Find::ByToken(Read::At(Call("DescribeAddresses", by_token), "addressesSet/0")),
    create: Some(Read::At(Call("AllocateAddress", |r| r.only("Domain", tagged(r, "elastic-ip"))), "")),
    id: Path("allocationId"),
    attributes: &[("AllocationId", Id), ("PublicIp", Path("publicIp")), ("Ref", Path("publicIp"))],
    delete: Delete::Once(Call("ReleaseAddress", |r| json!({"AllocationId": r.id()}))),
    ..EC2
};

const NAT_GATEWAY: Spec = Spec {
    name: "AWS::EC2::NatGateway",
    mutable: "Tags",
    immutable: "AllocationId AvailabilityMode ConnectivityType PrivateIpAddress SubnetId VpcId",
    no_effect: "AvailabilityZoneAddresses MaxDrainDurationSeconds SecondaryAllocationIds SecondaryPrivateIpAddressCount \
        SecondaryPrivateIpAddresses",
    find: Find::ByToken(Read::At(Call("DescribeNatGateways", by_token), "natGatewaySet/0")),
    create: Some(Read::At(
        Call("CreateNatGateway", |r| r.except("Tags", tagged(r, "natgateway"))),
        "natGateway",
    )),
    id: Path("natGatewayId"),
    attributes: &[("NatGatewayId", Id)],
    delete: Delete::Once(Call("DeleteNatGateway", |r| json!({"NatGatewayId": r.id()}))),
    ..EC2
};

const VPC_ENDPOINT: Spec = Spec {
    name: "AWS::EC2::VPCEndpoint",
    mutable: "DnsOptions PolicyDocument PrivateDnsEnabled RouteTableIds SecurityGroupIds SubnetIds Tags",
    immutable: "ServiceName VpcEndpointType VpcId",
    no_effect: "IpAddressType",
    required: "ServiceName VpcId",
    find: Find::ByToken(Read::At(Call("DescribeVpcEndpoints", by_token), "vpcEndpointSet/0")),
    create: Some(Read::At(
        Call("CreateVpcEndpoint", |r| {
            let lists = json!({
                "RouteTableId": r["RouteTableIds"],
                "SecurityGroupId": r["SecurityGroupIds"],
                "SubnetId": r["SubnetIds"],
            });
            r.except(
                "RouteTableIds SecurityGroupIds SubnetIds Tags",
                merged(lists, &tagged(r, "vpc-endpoint")),
            )
        }),
        "vpcEndpoint",
    )),
    id: Path("vpcEndpointId"),
    attributes: &[
        ("DnsEntries", Derived(|_, _| json!([]))),
        ("Id", Id),
        ("NetworkInterfaceIds", Derived(|_, _| json!([]))),
    ],
    parts: &[Update("*", Call("ModifyVpcEndpoint", modify_endpoint))],
    delete: Delete::Once(Call("DeleteVpcEndpoints", |r| json!({"VpcEndpointId": [r.id()]}))),
    ..EC2
};

/// Returns the fields of a create request that tag the new resource.
fn tagged(r: Step<'_>, resource_type: &str) -> Value {
    json!({"TagSpecification": [{"ResourceType": resource_type, "Tag": r.tags()}]})
}

/// Builds a request with one value per filter. Filters whose value is null are left out.
fn filters(filters: &[(&str, Value)]) -> Value {
    let given = filters.iter().filter(|(_, value)| !value.is_null());
    json!({"Filter": given.map(|(name, value)| json!({"Name": name, "Value": [value]})).collect::<Value>()})
}

fn subnet_attribute(r: Step<'_>, name: &str) -> Value {
    json!({"SubnetId": r.id(), name: {"Value": r.or(name, false)}})
}

fn by_token(r: Step<'_>) -> Value {
    filters(&[(&format!("tag:{}", tag::TOKEN), json!(r.token()))])
}

/// Reads the ids of the default resources that EC2 creates with a VPC.
async fn read_defaults(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let vpc = ("vpc-id", json!(r.id()));
    let groups =
        r.call("DescribeSecurityGroups", filters(&[vpc.clone(), ("group-name", json!("default"))])).await?;
    let acls = r.call("DescribeNetworkAcls", filters(&[vpc, ("default", json!("true"))])).await?;
    physical_resource.attributes.extend([
        ("DefaultSecurityGroup".to_owned(), at(&groups, "securityGroupInfo/0/groupId").clone()),
        ("DefaultNetworkAcl".to_owned(), at(&acls, "networkAclSet/0/networkAclId").clone()),
    ]);
    Ok(Progress::Done)
}

fn modify_endpoint(r: Step<'_>) -> Value {
    let is_reset = r["PolicyDocument"].is_null() && r.changes("PolicyDocument");
    let more = json!({
        "VpcEndpointId": r.id(),
        "ResetPolicy": is_reset.then_some(true),
        "PrivateDnsEnabled": r.changes("PrivateDnsEnabled").then(|| is_true(&r["PrivateDnsEnabled"])),
    });
    let mut request = r.only("DnsOptions PolicyDocument", more);
    for kind in ["RouteTableId", "SecurityGroupId", "SubnetId"] {
        let (old, new) = (r.before().items(&format!("{kind}s")), r.items(&format!("{kind}s")));
        request[format!("Add{kind}")] = new.iter().filter(|id| !old.contains(id)).cloned().collect();
        request[format!("Remove{kind}")] = old.iter().filter(|id| !new.contains(id)).cloned().collect();
    }
    request
}

/// Replaces all entries of a prefix list in one call, so that no address is shut out in between.
async fn replace_entries(r: Step<'_>) -> Result<Progress, Failure> {
    let known = r.call("GetManagedPrefixListEntries", json!({"PrefixListId": r.id()})).await?;
    let entries = json!({"PrefixListId": r.id(), "RemoveEntry": known["entrySet"], "AddEntry": r["Entries"]});
    r.call("ModifyManagedPrefixList", r.only("MaxEntries PrefixListName", entries)).await?;
    Ok(Progress::Done)
}
