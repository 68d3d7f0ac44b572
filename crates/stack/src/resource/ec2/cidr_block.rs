//! The CIDR blocks that are associated with VPCs and subnets after their creation.

use serde_json::{Value, json};

use super::{UNTAGGED, filters};
use crate::api::Failure;
use crate::resource::Progress;
use crate::resource::json::{at, find, is_true, list, text};
use crate::resource::spec::Source::{Id, Path};
use crate::resource::spec::{Call, Delete, Find, Read, Spec};
use crate::resource::step::Step;

const SUBNET_BLOCK: &str = "subnetSet/0/ipv6CidrBlockAssociationSet/0";

pub(super) const VPC_CIDR_BLOCK: Spec = Spec {
    name: "AWS::EC2::VPCCidrBlock",
    immutable: "AmazonProvidedIpv6CidrBlock CidrBlock Ipv6CidrBlockNetworkBorderGroup VpcId",
    required: "VpcId",
    find: Find::ByName(Read::With(|r| Box::pin(find_vpc_block(r)))),
    create: Some(Read::Select(
        Call("AssociateVpcCidrBlock", |r| r.except("", Value::Null)),
        |r, response| {
            at(response, if is_ipv6(r) { "ipv6CidrBlockAssociation" } else { "cidrBlockAssociation" }).clone()
        },
    )),
    id: Path("associationId"),
    attributes: &[("Id", Id), ("Ipv6CidrBlock", Path("ipv6CidrBlock"))],
    delete: Delete::Once(Call("DisassociateVpcCidrBlock", |r| json!({"AssociationId": r.id()}))),
    ..UNTAGGED
};

pub(super) const SUBNET_CIDR_BLOCK: Spec = Spec {
    name: "AWS::EC2::SubnetCidrBlock",
    immutable: "Ipv6CidrBlock SubnetId",
    required: "Ipv6CidrBlock SubnetId",
    find: Find::ByName(Read::At(
        Call("DescribeSubnets", |r| {
            filters(&[
                ("subnet-id", r["SubnetId"].clone()),
                ("ipv6-cidr-block-association.ipv6-cidr-block", r["Ipv6CidrBlock"].clone()),
            ])
        }),
        SUBNET_BLOCK,
    )),
    create: Some(Read::At(
        Call("AssociateSubnetCidrBlock", |r| r.except("", Value::Null)),
        "ipv6CidrBlockAssociation",
    )),
    id: Path("associationId"),
    attributes: &[("Id", Id)],
    delete: Delete::Once(Call("DisassociateSubnetCidrBlock", |r| json!({"AssociationId": r.id()}))),
    ..UNTAGGED
};

/// Applies a changed `Ipv6CidrBlock` of a subnet.
pub(super) async fn change_subnet_block(r: Step<'_>) -> Result<Progress, Failure> {
    let subnets = r.call("DescribeSubnets", json!({"SubnetId": [r.id()]})).await?;
    let current = at(&subnets, SUBNET_BLOCK);
    if !current.is_null() {
        if parse(&current["ipv6CidrBlock"]) == parse(&r["Ipv6CidrBlock"]) {
            return Ok(Progress::Done);
        }
        r.call("DisassociateSubnetCidrBlock", json!({"AssociationId": current["associationId"]})).await?;
    }
    if !text(&r["Ipv6CidrBlock"]).is_empty() {
        r.call("AssociateSubnetCidrBlock", r.only("Ipv6CidrBlock", json!({"SubnetId": r.id()}))).await?;
    }
    Ok(Progress::Done)
}

fn is_ipv6(r: Step<'_>) -> bool {
    is_true(&r["AmazonProvidedIpv6CidrBlock"])
}

/// A generated block has no name or tag, so a repeated creation takes the VPC's newest one unless a subnet uses it.
async fn find_vpc_block(r: Step<'_>) -> Result<Value, Failure> {
    let vpcs = r.call("DescribeVpcs", json!({"VpcId": [r["VpcId"]]})).await?;
    if !is_ipv6(r) {
        return Ok(find(at(&vpcs, "vpcSet/0/cidrBlockAssociationSet"), "cidrBlock", &text(&r["CidrBlock"])));
    }
    let newest = list(at(&vpcs, "vpcSet/0/ipv6CidrBlockAssociationSet")).last();
    let Some(newest) = newest.filter(|_| r.context.is_retry) else { return Ok(Value::Null) };
    let subnets = r.all("DescribeSubnets", filters(&[("vpc-id", r["VpcId"].clone())]), "subnetSet").await?;
    let mut blocks =
        list(&subnets).iter().filter_map(|it| parse(at(it, "ipv6CidrBlockAssociationSet/0/ipv6CidrBlock")));
    let is_used = parse(&newest["ipv6CidrBlock"]).is_some_and(|own| blocks.any(|block| own.contains(&block)));
    Ok(if is_used { Value::Null } else { newest.clone() })
}

fn parse(block: &Value) -> Option<ipnet::Ipv6Net> {
    text(block).parse().ok()
}
