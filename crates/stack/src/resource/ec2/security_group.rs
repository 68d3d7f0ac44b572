//! Security groups, with inline rules and rules that are separate resources.
//!
//! A new group allows all outbound traffic. As on AWS, the first egress rule of a template replaces that default rule.

use serde_json::{Value, json};

use super::{EC2, UNTAGGED, by_token, filters, tagged};
use crate::api::Failure;
use crate::resource::json::{at, find, list, merged, number, text};
use crate::resource::spec::Part::{Items, Update, When};
use crate::resource::spec::Source::{Id, Path};
use crate::resource::spec::{Call, Delete, Edit, Find, Read, Set, Spec, has, named};
use crate::resource::step::{Step, or_missing};
use crate::resource::{PhysicalResource, Progress, tag};

/// The fields that a security group rule may have in a template.
const RULE_FIELDS: &str = "CidrIp CidrIpv6 Description DestinationPrefixListId DestinationSecurityGroupId FromPort \
    IpProtocol SourcePrefixListId SourceSecurityGroupId SourceSecurityGroupName SourceSecurityGroupOwnerId ToPort";

/// The attribute of a rule resource that repeats a rule of the group itself, which it must neither change nor revoke.
const REPEATS: &str = "_Repeats";

pub(super) const SECURITY_GROUP: Spec = Spec {
    name: "AWS::EC2::SecurityGroup",
    naming: named("GroupName", 255),
    mutable: "SecurityGroupEgress SecurityGroupIngress Tags",
    immutable: "GroupDescription VpcId",
    required: "GroupDescription",
    check: |r| {
        let rules = [r.items("SecurityGroupIngress"), r.items("SecurityGroupEgress")].concat();
        let mut names = rules.iter().filter_map(Value::as_object).flat_map(|rule| rule.keys());
        names.find(|name| !has(RULE_FIELDS, name)).map(|name| format!("{name} is not a property of a rule."))
    },
    find: Find::ByName(Read::With(|r| Box::pin(find_group(r)))),
    create: Some(Read::At(
        Call("CreateSecurityGroup", |r| {
            r.only(
                "GroupDescription VpcId",
                merged(json!({"GroupName": r.name()}), &tagged(r, "security-group")),
            )
        }),
        "",
    )),
    id: Path("groupId"),
    attributes: &[("GroupId", Id), ("Id", Id), ("VpcId", Path("vpcId"))],
    parts: &[
        When("GroupDescription", |r, physical| Box::pin(read_vpc(r, physical))),
        When("SecurityGroupEgress", |r, _| Box::pin(revoke_default_ipv6_egress(r))),
        Items(Set {
            items: |r| r.items("SecurityGroupIngress"),
            key: "",
            add: Edit("AuthorizeSecurityGroupIngress", |r, rule| request(&json!(r.id()), rule)),
            remove: Edit("RevokeSecurityGroupIngress", |r, rule| request(&json!(r.id()), rule)),
            is_removed_on_delete: false,
        }),
        Items(Set {
            items: |r| {
                Some(r.items("SecurityGroupEgress"))
                    .filter(|it| !it.is_empty())
                    .unwrap_or_else(|| vec![default_egress_rule()])
            },
            key: "",
            add: Edit("AuthorizeSecurityGroupEgress", |r, rule| request(&json!(r.id()), rule)),
            remove: Edit("RevokeSecurityGroupEgress", |r, rule| request(&json!(r.id()), rule)),
            is_removed_on_delete: false,
        }),
        When("SecurityGroupEgress", |r, _| Box::pin(restore_default_ipv6_egress(r))),
    ],
    delete: Delete::Once(Call("DeleteSecurityGroup", |r| json!({"GroupId": r.id()}))),
    ..EC2
};

pub(super) const INGRESS: Spec = Spec {
    name: "AWS::EC2::SecurityGroupIngress",
    mutable: "Description",
    immutable: "CidrIp CidrIpv6 FromPort GroupId GroupName IpProtocol SourcePrefixListId SourceSecurityGroupId \
        SourceSecurityGroupName SourceSecurityGroupOwnerId ToPort",
    required: "IpProtocol",
    find: Find::ByToken(Read::With(|r| Box::pin(find_rule(r)))),
    create: Some(Read::With(|r| Box::pin(authorize(r)))),
    id: Path("securityGroupRuleId"),
    attributes: &[("Id", Id), (REPEATS, Path(REPEATS))],
    is_skipped: |r| r.attribute(REPEATS) == true,
    parts: &[Update("Description", Call("UpdateSecurityGroupRuleDescriptionsIngress", own_request))],
    delete: Delete::Once(Call("RevokeSecurityGroupIngress", own_request)),
    ..UNTAGGED
};

pub(super) const EGRESS: Spec = Spec {
    name: "AWS::EC2::SecurityGroupEgress",
    immutable: "CidrIp CidrIpv6 DestinationPrefixListId DestinationSecurityGroupId FromPort GroupId IpProtocol ToPort",
    required: "GroupId IpProtocol",
    create: Some(Read::With(|r| Box::pin(create_egress(r)))),
    parts: &[Update("Description", Call("UpdateSecurityGroupRuleDescriptionsEgress", own_request))],
    delete: Delete::Once(Call("RevokeSecurityGroupEgress", own_request)),
    ..INGRESS
};

/// Returns the default egress rule of a new security group, which allows all outbound traffic.
pub(in crate::resource) fn default_egress_rule() -> Value {
    json!({"IpProtocol": "-1", "CidrIp": "0.0.0.0/0"})
}

/// Returns the second default egress rule, which groups have in a VPC with an IPv6 block.
pub(in crate::resource) fn default_ipv6_egress_rule() -> Value {
    json!({"IpProtocol": "-1", "CidrIpv6": "::/0"})
}

/// Builds the request that authorises or revokes a rule from a template.
pub(in crate::resource) fn request(group: &Value, rule: &Value) -> Value {
    let either = |one: &str, other: &str| if rule[one].is_null() { &rule[other] } else { &rule[one] };
    let peer = |member: &str, value: &Value| {
        (!value.is_null()).then(|| json!([{member: value, "Description": rule["Description"]}]))
    };
    let by_id = peer("GroupId", either("SourceSecurityGroupId", "DestinationSecurityGroupId"));
    let has_ports = text(&rule["IpProtocol"]) != "-1";
    let permission = json!({
        "IpProtocol": rule["IpProtocol"],
        "FromPort": has_ports.then(|| &rule["FromPort"]),
        "ToPort": has_ports.then(|| &rule["ToPort"]),
        "IpRanges": peer("CidrIp", &rule["CidrIp"]),
        "Ipv6Ranges": peer("CidrIpv6", &rule["CidrIpv6"]),
        "PrefixListIds": peer("PrefixListId", either("SourcePrefixListId", "DestinationPrefixListId")),
        "Groups": by_id.or_else(|| peer("GroupName", &rule["SourceSecurityGroupName"])),
    });
    json!({"GroupId": group, "GroupName": rule["GroupName"], "IpPermissions": [permission]})
}

fn own_request(r: Step<'_>) -> Value {
    request(&r["GroupId"], &r.except("", Value::Null))
}

/// Builds the request that creates a security group rule. The rule's only tag is an idempotency token, which lets a
/// retried creation find it.
fn authorization(r: Step<'_>) -> Value {
    let mark = json!({"Key": tag::TOKEN, "Value": r.token()});
    merged(
        own_request(r),
        &json!({"TagSpecification": [{"ResourceType": "security-group-rule", "Tag": [mark]}]}),
    )
}

/// Creates a rule. It may repeat one that is no resource of its own, as CDK's `connections` do. Two rule resources cannot
/// share a rule, because renaming one would revoke it.
async fn authorize(r: Step<'_>) -> Result<Value, Failure> {
    let is_egress = r.spec.name.ends_with("Egress");
    let operation = if is_egress { "AuthorizeSecurityGroupEgress" } else { "AuthorizeSecurityGroupIngress" };
    let duplicate = match r.read(Read::At(Call(operation, authorization), "securityGroupRuleSet/0")).await {
        Err(failure) if failure.code == "InvalidPermission.Duplicate" && !r["GroupId"].is_null() => failure,
        other => return other,
    };
    let of_group = filters(&[("group-id", r["GroupId"].clone())]);
    let rules = r.all("DescribeSecurityGroupRules", of_group, "securityGroupRuleSet").await?;
    let is_repeated = |rule: &&Value| {
        let agrees = |(property, path): (&str, &str)| {
            !r[property].is_null() && text(&r[property]).eq_ignore_ascii_case(&text(at(rule, path)))
        };
        let group = if is_egress { "DestinationSecurityGroupId" } else { "SourceSecurityGroupId" };
        let peers =
            [("CidrIp", "cidrIpv4"), ("CidrIpv6", "cidrIpv6"), (group, "referencedGroupInfo/groupId")];
        (rule["isEgress"] == true) == is_egress
            && agrees(("IpProtocol", "ipProtocol"))
            && (number(&r["IpProtocol"]) == -1
                || (agrees(("FromPort", "fromPort")) && agrees(("ToPort", "toPort"))))
            && peers.into_iter().any(agrees)
            && !tag::parse(&rule["tagSet"]).contains_key(tag::TOKEN)
    };
    let rule = list(&rules).iter().find(is_repeated).ok_or(duplicate)?;
    Ok(json!({"securityGroupRuleId": rule["securityGroupRuleId"], REPEATS: true}))
}

async fn find_rule(r: Step<'_>) -> Result<Value, Failure> {
    Ok(at(&r.all("DescribeSecurityGroupRules", by_token(r), "securityGroupRuleSet").await?, "0").clone())
}

async fn create_egress(r: Step<'_>) -> Result<Value, Failure> {
    let of_group = filters(&[("group-id", r["GroupId"].clone())]);
    let rules = r.all("DescribeSecurityGroupRules", of_group, "securityGroupRuleSet").await?;
    // A rule with a description or a tag was added by a user, so it is not the default egress rule.
    let is_default = |rule: &Value| {
        let is_open = rule["isEgress"] == true && number(&rule["ipProtocol"]) == -1;
        is_open && text(&rule["description"]).is_empty() && list(&rule["tagSet"]).is_empty()
    };
    for (member, all, default) in
        [("cidrIpv4", "0.0.0.0/0", default_egress_rule()), ("cidrIpv6", "::/0", default_ipv6_egress_rule())]
    {
        if list(&rules).iter().any(|rule| is_default(rule) && rule[member] == all) {
            or_missing(r.call("RevokeSecurityGroupEgress", request(&r["GroupId"], &default)).await)?;
        }
    }
    authorize(r).await
}

/// Removes the default IPv6 rule when the template gives the group its first egress rules.
async fn revoke_default_ipv6_egress(r: Step<'_>) -> Result<Progress, Failure> {
    if r.before().items("SecurityGroupEgress").is_empty() && !r.items("SecurityGroupEgress").is_empty() {
        let groups = r.call("DescribeSecurityGroups", json!({"GroupId": [r.id()]})).await?;
        let rules = list(at(&groups, "securityGroupInfo/0/ipPermissionsEgress"));
        if rules.iter().any(|rule| !list(&rule["ipv6Ranges"]).is_empty()) {
            let default = request(&json!(r.id()), &default_ipv6_egress_rule());
            or_missing(r.call("RevokeSecurityGroupEgress", default).await)?;
        }
    }
    Ok(Progress::Done)
}

/// Adds the default IPv6 rule again when the template's egress rules are removed, as in a rollback.
async fn restore_default_ipv6_egress(r: Step<'_>) -> Result<Progress, Failure> {
    if r.old.is_none() || !r.items("SecurityGroupEgress").is_empty() {
        return Ok(Progress::Done);
    }
    let vpcs = r.call("DescribeVpcs", json!({"VpcId": [r.attribute("VpcId")]})).await?;
    if at(&vpcs, "vpcSet/0/ipv6CidrBlockAssociationSet/0").is_null() {
        return Ok(Progress::Done);
    }
    let default = request(&json!(r.id()), &default_ipv6_egress_rule());
    match r.call("AuthorizeSecurityGroupEgress", default).await {
        Err(failure) if failure.code != "InvalidPermission.Duplicate" => Err(failure),
        _ => Ok(Progress::Done),
    }
}

async fn find_group(r: Step<'_>) -> Result<Value, Failure> {
    let mut vpc = r["VpcId"].clone();
    if vpc.is_null() {
        vpc = at(&r.call("DescribeVpcs", filters(&[("is-default", json!("true"))])).await?, "vpcSet/0/vpcId")
            .clone();
    }
    let groups = r.all("DescribeSecurityGroups", filters(&[("vpc-id", vpc)]), "securityGroupInfo").await?;
    Ok(find(&groups, "groupName", &r.name()))
}

async fn read_vpc(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let mut vpc = r["VpcId"].clone();
    if vpc.is_null() {
        let groups = r.call("DescribeSecurityGroups", json!({"GroupId": [r.id()]})).await?;
        vpc = at(&groups, "securityGroupInfo/0/vpcId").clone();
    }
    physical_resource.attributes.insert("VpcId".to_owned(), vpc);
    Ok(Progress::Done)
}
