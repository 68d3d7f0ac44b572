//! Route tables, network ACLs, and their associations with subnets.
//!
//! A subnet has only one association of each kind, so a replacement association could not exist beside the old one.
//! Unlike on AWS, an association is therefore updated in place.

use serde_json::{Value, json};

use super::{EC2, UNTAGGED, by_token, filters, tagged};
use crate::api::Failure;
use crate::resource::json::{at, find, is_true, list, number, text};
use crate::resource::spec::Part::{Update, When};
use crate::resource::spec::Source::{Derived, Id, Path};
use crate::resource::spec::{Call, Delete, Find, Read, Spec};
use crate::resource::step::Step;
use crate::resource::{PhysicalResource, Progress};

pub(super) const ROUTE_TABLE: Spec = Spec {
    name: "AWS::EC2::RouteTable",
    mutable: "Tags",
    immutable: "VpcId",
    required: "VpcId",
    find: Find::ByToken(Read::At(Call("DescribeRouteTables", by_token), "routeTableSet/0")),
    create: Some(Read::At(
        Call("CreateRouteTable", |r| r.only("VpcId", tagged(r, "route-table"))),
        "routeTable",
    )),
    id: Path("routeTableId"),
    attributes: &[("RouteTableId", Id)],
    delete: Delete::Once(Call("DeleteRouteTable", |r| json!({"RouteTableId": r.id()}))),
    ..EC2
};

pub(super) const ROUTE: Spec = Spec {
    name: "AWS::EC2::Route",
    mutable: "EgressOnlyInternetGatewayId GatewayId NatGatewayId",
    immutable: "DestinationCidrBlock DestinationIpv6CidrBlock RouteTableId",
    required: "RouteTableId",
    find: Find::ByName(Read::Select(
        Call("DescribeRouteTables", |r| json!({"RouteTableId": [r["RouteTableId"]]})),
        |r, all| {
            let is_ipv4 = r["DestinationIpv6CidrBlock"].is_null();
            let member = if is_ipv4 { "destinationCidrBlock" } else { "destinationIpv6CidrBlock" };
            find(at(all, "routeTableSet/0/routeSet"), member, &destination(r))
        },
    )),
    create: Some(Read::At(Call("CreateRoute", |r| r.except("", Value::Null)), "")),
    id: Derived(|r, _| json!(format!("{}|{}", text(&r["RouteTableId"]), destination(r)))),
    attributes: &[("CidrBlock", Derived(|r, _| json!(destination(r))))],
    parts: &[Update("*", Call("ReplaceRoute", |r| r.except("", Value::Null)))],
    delete: Delete::Once(Call("DeleteRoute", |r| {
        r.except("EgressOnlyInternetGatewayId GatewayId NatGatewayId", Value::Null)
    })),
    ..UNTAGGED
};

pub(super) const ROUTE_TABLE_ASSOCIATION: Spec = Spec {
    name: "AWS::EC2::SubnetRouteTableAssociation",
    mutable: "RouteTableId",
    immutable: "SubnetId",
    required: "RouteTableId SubnetId",
    find: Find::ByName(Read::With(|r| Box::pin(route_table_association(r)))),
    create: Some(Read::At(Call("AssociateRouteTable", |r| r.except("", Value::Null)), "associationId")),
    id: Path(""),
    attributes: &[("Id", Id)],
    parts: &[When("RouteTableId", |r, physical| Box::pin(move_route_table(r, physical)))],
    delete: Delete::Once(Call("DisassociateRouteTable", |r| json!({"AssociationId": r.id()}))),
    ..UNTAGGED
};

pub(super) const NETWORK_ACL: Spec = Spec {
    name: "AWS::EC2::NetworkAcl",
    mutable: "Tags",
    immutable: "VpcId",
    required: "VpcId",
    find: Find::ByToken(Read::At(Call("DescribeNetworkAcls", by_token), "networkAclSet/0")),
    create: Some(Read::At(
        Call("CreateNetworkAcl", |r| r.only("VpcId", tagged(r, "network-acl"))),
        "networkAcl",
    )),
    id: Path("networkAclId"),
    attributes: &[("Id", Id)],
    delete: Delete::Once(Call("DeleteNetworkAcl", |r| json!({"NetworkAclId": r.id()}))),
    ..EC2
};

pub(super) const NETWORK_ACL_ENTRY: Spec = Spec {
    name: "AWS::EC2::NetworkAclEntry",
    mutable: "CidrBlock Icmp Ipv6CidrBlock PortRange Protocol RuleAction",
    immutable: "Egress NetworkAclId RuleNumber",
    required: "NetworkAclId Protocol RuleAction RuleNumber",
    find: Find::ByName(Read::Select(
        Call("DescribeNetworkAcls", |r| json!({"NetworkAclId": [r["NetworkAclId"]]})),
        |r, all| {
            let wanted = (number(&r["RuleNumber"]), is_true(&r["Egress"]));
            let mut entries = list(at(all, "networkAclSet/0/entrySet")).iter();
            entries
                .find(|it| (number(&it["ruleNumber"]), is_true(&it["egress"])) == wanted)
                .cloned()
                .unwrap_or_default()
        },
    )),
    create: Some(Read::At(Call("CreateNetworkAclEntry", entry), "")),
    attributes: &[("Id", Id)],
    parts: &[Update("*", Call("ReplaceNetworkAclEntry", entry))],
    delete: Delete::Once(Call("DeleteNetworkAclEntry", |r| {
        r.only("NetworkAclId RuleNumber", json!({"Egress": r.or("Egress", false)}))
    })),
    ..UNTAGGED
};

pub(super) const NETWORK_ACL_ASSOCIATION: Spec = Spec {
    name: "AWS::EC2::SubnetNetworkAclAssociation",
    mutable: "NetworkAclId",
    immutable: "SubnetId",
    required: "NetworkAclId SubnetId",
    attributes: &[("AssociationId", Id)],
    parts: &[When("NetworkAclId", |r, physical| Box::pin(move_acl(r, physical)))],
    delete: Delete::Steps(|r| Box::pin(restore_acl(r))),
    ..UNTAGGED
};

fn destination(r: Step<'_>) -> String {
    text(&r.or("DestinationCidrBlock", r["DestinationIpv6CidrBlock"].clone()))
}

fn entry(r: Step<'_>) -> Value {
    r.except("", json!({"Egress": r.or("Egress", false)}))
}

/// Returns the subnet's route table or network ACL, and the association between the two.
async fn associated(r: Step<'_>, operation: &str, path: &str) -> Result<(Value, Value), Failure> {
    let all = r.call(operation, filters(&[("association.subnet-id", r["SubnetId"].clone())])).await?;
    let association = find(&at(&all, path)["associationSet"], "subnetId", &text(&r["SubnetId"]));
    Ok((at(&all, path).clone(), association))
}

/// Returns the id of the subnet's route table association, or null.
async fn route_table_association(r: Step<'_>) -> Result<Value, Failure> {
    Ok(associated(r, "DescribeRouteTables", "routeTableSet/0").await?.1["routeTableAssociationId"].clone())
}

async fn move_route_table(
    r: Step<'_>,
    physical_resource: &mut PhysicalResource,
) -> Result<Progress, Failure> {
    if r.old.is_some() {
        // Look up the association id again, because an interrupted attempt may have changed it.
        let request = r.only("RouteTableId", json!({"AssociationId": route_table_association(r).await?}));
        physical_resource.id =
            text(&r.call("ReplaceRouteTableAssociation", request).await?["newAssociationId"]);
        physical_resource.attributes.insert("Id".to_owned(), json!(physical_resource.id));
    }
    Ok(Progress::Done)
}

async fn move_acl(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let (_, association) = associated(r, "DescribeNetworkAcls", "networkAclSet/0").await?;
    let request = r.only("NetworkAclId", json!({"AssociationId": association["networkAclAssociationId"]}));
    physical_resource.id = text(&r.call("ReplaceNetworkAclAssociation", request).await?["newAssociationId"]);
    physical_resource.attributes.insert("AssociationId".to_owned(), json!(physical_resource.id));
    Ok(Progress::Done)
}

/// Associates the subnet with its VPC's default network ACL again.
async fn restore_acl(r: Step<'_>) -> Result<Progress, Failure> {
    let (acl, association) = associated(r, "DescribeNetworkAcls", "networkAclSet/0").await?;
    if acl["networkAclId"] == r["NetworkAclId"] {
        let wanted = filters(&[("vpc-id", acl["vpcId"].clone()), ("default", json!("true"))]);
        let default =
            at(&r.call("DescribeNetworkAcls", wanted).await?, "networkAclSet/0/networkAclId").clone();
        let request =
            json!({"AssociationId": association["networkAclAssociationId"], "NetworkAclId": default});
        r.call("ReplaceNetworkAclAssociation", request).await?;
    }
    Ok(Progress::Done)
}
