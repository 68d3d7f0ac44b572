//! Reads the subnets and security groups in use, and their VPCs. These keep their IPv4 blocks, so that rules keep their
//! meaning. The default VPC becomes the target's. A rule that cannot be carried over is dropped, which only closes a group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use serde_json::{Value, json};

use super::draft::{NETWORK, attribute, logical_id, reference, substitution};
use super::properties::has;
use super::{Aws, Draft, items, text};
use crate::failure::Failure;

/// Stands for the VPC of the tasks until that is known. Berth reads it as the default VPC.
pub(super) const MAIN_VPC: &str = "default";
const GROUPS: &str = "SecurityGroup SecurityGroups";
const ANYWHERE: &str = "0.0.0.0/0";
const ANYWHERE_IPV6: &str = "::/0";

pub(super) async fn read(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let (subnet_ids, group_ids, mut vpc_ids) =
        (draft.values("Subnets"), draft.values(GROUPS), draft.values("VpcId"));
    let all = |wanted: &BTreeSet<String>| wanted.first().map(|_| json!({}));
    let mut subnets = aws.list("ec2 describe-subnets", all(&subnet_ids), "Subnets").await?;
    subnets.retain(|subnet| subnet_ids.contains(text(&subnet["SubnetId"])));
    let mut groups = aws.list("ec2 describe-security-groups", all(&group_ids), "SecurityGroups").await?;
    groups.retain(|group| ["GroupId", "GroupName"].iter().any(|key| group_ids.contains(text(&group[key]))));
    vpc_ids.extend(subnets.iter().chain(&groups).map(|one| text(&one["VpcId"]).to_owned()));
    let mut vpcs = aws.list("ec2 describe-vpcs", all(&vpc_ids), "Vpcs").await?;
    vpcs.retain(|vpc| vpc_ids.contains(text(&vpc["VpcId"])));
    let ids: BTreeMap<&str, String> = groups
        .iter()
        .map(|one| {
            (
                text(&one["GroupId"]),
                logical_id("Group", &format!("{} {}", text(&one["GroupName"]), text(&one["VpcId"]))),
            )
        })
        .collect();
    for given in &groups {
        group(draft, given, &ids);
    }
    for given in &vpcs {
        if given["IsDefault"] == true {
            draft.note(
                "default VPC",
                format!("becomes Berth's, so check rules for addresses in {}", text(&given["CidrBlock"])),
            );
            continue;
        }
        let request = json!({"Filters": [{"Name": "vpc-id", "Values": [given["VpcId"]]}]});
        let tables = aws.list("ec2 describe-route-tables", [request], "RouteTables").await?;
        let (id, blocks) = vpc(draft, given);
        for one in subnets.iter().filter(|one| one["VpcId"] == given["VpcId"]) {
            subnet(draft, one, (&id, &blocks), &tables);
        }
    }
    for id in draft.values("VpcId") {
        draft.replace("VpcId", &id, &Value::Null);
    }
    for (number, id) in (1..).zip(draft.values("Subnets")) {
        draft.replace("Subnets", &id, &format!("default-{number}").into());
    }
    for id in draft.values(GROUPS) {
        draft.note(&format!("security group {id}"), "does not exist in the source, and restricts nothing");
    }
    Ok(())
}

/// Adds a VPC with an internet gateway. Returns its logical id, and those of its further CIDR blocks.
fn vpc(draft: &mut Draft, given: &Value) -> (String, Vec<String>) {
    let source = text(&given["VpcId"]);
    let (id, mut blocks) = (logical_id("", source), Vec::new());
    let (own, gateway) = (reference(&id), format!("{id}Gateway"));
    draft.add(NETWORK, &id, "EC2::VPC", json!({"CidrBlock": given["CidrBlock"], "EnableDnsHostnames": true}));
    for block in items(&given["CidrBlockAssociationSet"])
        .filter(|it| it["CidrBlock"] != given["CidrBlock"] && it["CidrBlockState"]["State"] == "associated")
    {
        let block_id = logical_id(&id, text(&block["CidrBlock"]));
        draft.add(
            NETWORK,
            &block_id,
            "EC2::VPCCidrBlock",
            json!({"VpcId": own, "CidrBlock": block["CidrBlock"]}),
        );
        blocks.push(block_id);
    }
    if let Some(block) = ipv6_block(given) {
        draft.add(
            NETWORK,
            &format!("{id}Ipv6"),
            "EC2::VPCCidrBlock",
            json!({"VpcId": own, "AmazonProvidedIpv6CidrBlock": true}),
        );
        draft.note(
            &format!("VPC {source}"),
            format!("gets another IPv6 block, so check rules for addresses in {block}"),
        );
    }
    let attachment = format!("{gateway}Attachment");
    draft.add(NETWORK, &gateway, "EC2::InternetGateway", json!({}));
    draft.add(
        NETWORK,
        &attachment,
        "EC2::VPCGatewayAttachment",
        json!({"VpcId": own, "InternetGatewayId": reference(&gateway)}),
    );
    draft.replace("VpcId", source, &own);
    draft.replace("Vpc", MAIN_VPC, &own);
    (id, blocks)
}

fn subnet(draft: &mut Draft, given: &Value, (vpc, blocks): (&str, &[String]), tables: &[Value]) {
    let source = text(&given["SubnetId"]);
    let (id, subject) = (logical_id("", source), &format!("subnet {source}"));
    let letter =
        text(&given["AvailabilityZone"]).chars().last().filter(char::is_ascii_lowercase).unwrap_or('a');
    let zone = substitution("${AWS::Region}", &letter.to_string());
    // The subnet keeps its position among the 256 /64 blocks of the VPC's /56.
    let ipv6 = ipv6_block(given).and_then(|block| block.split('/').next()?.parse::<Ipv6Addr>().ok()).map(|first| {
        json!({"Fn::Select": [first.octets()[7], {"Fn::Cidr": [attribute(&format!("{vpc}Ipv6"), "Ipv6CidrBlock"), 256, 64]}]})
    });
    if given["CidrBlock"].is_null() {
        draft.note(subject, "has only IPv6; give it a CidrBlock in network.json");
    }
    draft.add(
        NETWORK,
        &id,
        "EC2::Subnet",
        json!({"VpcId": reference(vpc), "CidrBlock": given["CidrBlock"], "Ipv6CidrBlock": ipv6, "AvailabilityZone": zone}),
    );
    depend(draft, &id, blocks);
    draft.replace("Subnets", source, &reference(&id));
    let with = |key: &str, value: Value| {
        tables.iter().find(|table| items(&table["Associations"]).any(|one| one[key] == value))
    };
    let table = with("SubnetId", source.into()).or_else(|| with("Main", true.into()));
    for route in table
        .into_iter()
        .flat_map(|table| items(&table["Routes"]))
        .filter(|route| route["GatewayId"] != "local")
    {
        let Some((property, destination)) =
            ["DestinationCidrBlock", "DestinationIpv6CidrBlock", "DestinationPrefixListId"]
                .into_iter()
                .find_map(|property| Some((property, route[property].as_str()?)))
        else {
            continue;
        };
        if !matches!(destination, ANYWHERE | ANYWHERE_IPV6) {
            draft.note(subject, format!("the route to {destination} is left out"));
            continue;
        }
        if route["NatGatewayId"].is_null()
            && route["EgressOnlyInternetGatewayId"].is_null()
            && !text(&route["GatewayId"]).starts_with("igw-")
        {
            draft.note(
                subject,
                "its traffic leaves through the hosts, instead of a transit gateway or an appliance",
            );
        }
        default_route(draft, (vpc, &id), property, destination);
    }
}

/// Gives a subnet a route table of its own, with a route to the internet gateway.
fn default_route(draft: &mut Draft, (vpc, subnet): (&str, &str), property: &str, destination: &str) {
    let (table, route) = (format!("{subnet}Routes"), format!("{subnet}{property}"));
    draft.add(NETWORK, &table, "EC2::RouteTable", json!({"VpcId": reference(vpc)}));
    let own = json!({"SubnetId": reference(subnet), "RouteTableId": reference(&table)});
    draft.add(NETWORK, &format!("{table}Association"), "EC2::SubnetRouteTableAssociation", own);
    let own = json!({"RouteTableId": reference(&table), property: destination, "GatewayId": reference(&format!("{vpc}Gateway"))});
    draft.add(NETWORK, &route, "EC2::Route", own);
    depend(draft, &route, &[format!("{vpc}GatewayAttachment")]);
}

/// Returns the first IPv6 block of a VPC or a subnet.
fn ipv6_block(given: &Value) -> Option<&str> {
    items(&given["Ipv6CidrBlockAssociationSet"])
        .find(|one| one["Ipv6CidrBlockState"]["State"] == "associated")?["Ipv6CidrBlock"]
        .as_str()
}

fn group(draft: &mut Draft, given: &Value, ids: &BTreeMap<&str, String>) {
    let (name, id) = (text(&given["GroupName"]), &ids[text(&given["GroupId"])]);
    let mut own = json!({
        "GroupName": (name != "default").then_some(name),
        "GroupDescription": given["Description"].as_str().filter(|it| !it.is_empty()).unwrap_or(name),
        "VpcId": given["VpcId"],
    });
    for (list, kind, side) in [
        ("IpPermissions", "SecurityGroupIngress", "Source"),
        ("IpPermissionsEgress", "SecurityGroupEgress", "Destination"),
    ] {
        let mut inline = Vec::new();
        for (mut rule, property, peer) in items(&given[list]).flat_map(rules) {
            let is_known = has("-1 tcp udp icmp icmpv6", text(&rule["IpProtocol"]));
            if is_known && property.starts_with("Cidr") {
                rule[property] = peer.into();
                inline.push(rule);
            } else if let Some(other) = ids.get(peer).filter(|_| is_known) {
                // Groups may name each other, so such a rule is a resource of its own.
                let rule_id = logical_id(
                    &format!("{id}{side}"),
                    &format!("{} {} {} {other}", rule["IpProtocol"], rule["FromPort"], rule["ToPort"]),
                );
                rule["GroupId"] = reference(id);
                rule[format!("{side}SecurityGroupId")] = reference(other);
                draft.add(NETWORK, &rule_id, &format!("EC2::{kind}"), rule);
            } else {
                draft.note(
                    &format!("security group {name}"),
                    format!("a rule with the {} {peer} is left out", side.to_ascii_lowercase()),
                );
            }
        }
        if inline.is_empty() && side == "Destination" {
            inline.push(json!({"IpProtocol": "-1", "CidrIp": "127.0.0.1/32", "Description": "Replaces the default rule"}));
        }
        own[kind] = inline.into();
    }
    draft.add(NETWORK, id, "EC2::SecurityGroup", own);
    for source in [text(&given["GroupId"]), name] {
        draft.replace(GROUPS, source, &reference(id));
    }
}

/// Splits a permission into one rule for each peer, with the kind of the peer and its value.
fn rules(permission: &Value) -> Vec<(Value, &'static str, &str)> {
    let mut all = Vec::new();
    for (list, property) in [
        ("IpRanges", "CidrIp"),
        ("Ipv6Ranges", "CidrIpv6"),
        ("PrefixListIds", "PrefixListId"),
        ("UserIdGroupPairs", "GroupId"),
    ] {
        for peer in items(&permission[list]) {
            // Without a description, an open egress rule would be taken for the default one, and removed.
            let description = peer["Description"].as_str().filter(|it| !it.is_empty()).unwrap_or("Imported");
            let rule = json!({"IpProtocol": permission["IpProtocol"], "FromPort": permission["FromPort"], "ToPort": permission["ToPort"], "Description": description});
            all.push((rule, property, text(&peer[property])));
        }
    }
    all
}

fn depend(draft: &mut Draft, id: &str, others: &[String]) {
    if let Some((_, resource)) = draft.resources.get_mut(id) {
        resource["DependsOn"] = json!(others);
    }
}
