//! Route 53 hosted zones and records.

use serde_json::{Value, json};

use super::json::{at, find, is_same, list, merged, text};
use super::spec::Part::{Items, Update, When};
use super::spec::Source::{Derived, Id, Path, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Part, Read, Set, Spec, Tagging, reusable_name};
use super::step::{Step, or_missing};
use super::{PhysicalResource, Progress, tag};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[HOSTED_ZONE, RECORD_SET, RECORD_SET_GROUP];

/// The attribute that stores the id of a record's hosted zone, because a template may identify the zone only by name.
const ZONE: &str = "_Zone";

/// The fields that identify a DNS record.
const KEY: &str = "Name Type SetIdentifier";

const ROUTE53: Spec = Spec { service: "route53", ..BASE };

const TAGGING: Tagging = Tagging {
    read: Read::At(Call("ListTagsForResource", |r| tagged(r, json!({}))), "ResourceTagSet/Tags"),
    put: Edit("ChangeTagsForResource", |r, tags| tagged(r, json!({"AddTags": tags}))),
    remove: Edit("ChangeTagsForResource", |r, keys| tagged(r, json!({"RemoveTagKeys": keys}))),
};

const HOSTED_ZONE: Spec = Spec {
    name: "AWS::Route53::HostedZone",
    naming: reusable_name("Name", 253),
    mutable: "HostedZoneConfig HostedZoneTags VPCs",
    no_effect: "HostedZoneFeatures",
    required: "Name",
    find: Find::ByToken(Read::Select(
        Call("ListHostedZonesByName", |r| json!({"DNSName": r.name()})),
        |r, all| find(&all["HostedZones"], "CallerReference", r.token()),
    )),
    create: Some(Read::At(
        Call("CreateHostedZone", |r| {
            r.only("HostedZoneConfig Name", json!({"CallerReference": r.token(), "VPC": at(&r["VPCs"], "0")}))
        }),
        "HostedZone",
    )),
    id: Derived(|_, zone| json!(short_id(&zone["Id"]))),
    attributes: &[("Id", Id), ("NameServers", Derived(|_, _| json!([])))],
    tags: Some(TAGGING),
    parts: &[
        Update(
            "HostedZoneConfig",
            Call(
                "UpdateHostedZoneComment",
                |r| json!({"Id": r.id(), "Comment": text(&r["HostedZoneConfig"]["Comment"])}),
            ),
        ),
        When("Name VPCs", |r, physical| Box::pin(configure_zone(r, physical))),
    ],
    delete: Delete::Once(Call("DeleteHostedZone", |r| json!({"Id": r.id()}))),
    ..ROUTE53
};

const RECORD_SET: Spec = Spec {
    name: "AWS::Route53::RecordSet",
    mutable: "AliasTarget MultiValueAnswer ResourceRecords SetIdentifier TTL Type Weight",
    immutable: "HostedZoneId HostedZoneName Name",
    no_effect: "Comment",
    required: "Name Type",
    create: Some(Read::With(|r| Box::pin(zone(r)))),
    id: Property("Name"),
    attributes: &[(ZONE, Path(""))],
    parts: &[records(|r| {
        Vec::from_iter(r.properties.get("Name").map(|_| record(&r.except("", Value::Null))))
    })],
    ..ROUTE53
};

const RECORD_SET_GROUP: Spec = Spec {
    name: "AWS::Route53::RecordSetGroup",
    mutable: "RecordSets",
    immutable: "HostedZoneId HostedZoneName",
    no_effect: "Comment",
    create: Some(Read::With(|r| Box::pin(zone(r)))),
    attributes: &[("Id", Id), (ZONE, Path(""))],
    parts: &[records(|r| r.items("RecordSets").iter().map(record).collect())],
    ..ROUTE53
};

/// Defines a set of DNS records. A new record is added with `CREATE`, so that an existing record is not overwritten. A
/// deletion includes the values, so that it spares a record that was changed outside the stack.
const fn records(items: fn(Step<'_>) -> Vec<Value>) -> Part {
    Items(Set {
        items,
        key: KEY,
        add: Edit("ChangeResourceRecordSets", |r, new| {
            let before = r.before();
            let old = [vec![before.except("", Value::Null)], before.items("RecordSets")].concat();
            let is_own =
                old.iter().any(|old| KEY.split_whitespace().all(|name| is_same(&old[name], &new[name])));
            change(r, if is_own { "UPSERT" } else { "CREATE" }, new)
        }),
        remove: Edit("ChangeResourceRecordSets", |r, old| change(r, "DELETE", old)),
        is_removed_on_delete: true,
    })
}

fn change(r: Step<'_>, action: &str, record: &Value) -> Value {
    let changes = json!([{"Action": action, "ResourceRecordSet": record}]);
    json!({"HostedZoneId": r.attribute(ZONE), "ChangeBatch": {"Changes": changes}})
}

/// Converts a template's record to the API's format.
fn record(given: &Value) -> Value {
    let values: Vec<Value> = list(&given["ResourceRecords"]).iter().map(|it| json!({"Value": it})).collect();
    let alias = given.get("AliasTarget").map(|alias| merged(json!({"EvaluateTargetHealth": false}), alias));
    let more = json!({
        "AliasTarget": alias,
        "ResourceRecords": (!values.is_empty()).then_some(values),
        "Comment": null,
        "HostedZoneId": null,
        "HostedZoneName": null,
    });
    merged(given.clone(), &more)
}

fn tagged(r: Step<'_>, more: Value) -> Value {
    merged(json!({"ResourceType": "hostedzone", "ResourceId": r.id()}), &more)
}

/// Returns a hosted zone id without the `/hostedzone/` prefix.
fn short_id(id: &Value) -> String {
    text(id).rsplit('/').next().unwrap_or_default().to_owned()
}

/// Returns the id of the hosted zone that a record refers to.
async fn zone(r: Step<'_>) -> Result<Value, Failure> {
    let Some(name) = r["HostedZoneName"].as_str() else {
        let missing = || Failure::new("Either HostedZoneId or HostedZoneName is required.");
        return r.properties.get("HostedZoneId").cloned().ok_or_else(missing);
    };
    let wanted = format!("{}.", name.trim_end_matches('.').to_lowercase());
    let all = r.call("ListHostedZonesByName", json!({"DNSName": wanted})).await?;
    match list(&all["HostedZones"]).iter().filter(|zone| zone["Name"] == wanted).collect::<Vec<_>>()[..] {
        [zone] => Ok(json!(short_id(&zone["Id"]))),
        [] => Err(Failure::new(format!("No hosted zone is named {wanted}"))),
        _ => Err(Failure::new(format!("Several hosted zones are named {wanted} Use HostedZoneId."))),
    }
}

/// Sets what the create call cannot: additional VPCs, and tags. A private zone must always have a VPC, so new VPCs are
/// associated before old ones are removed.
async fn configure_zone(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    let zone = r.call("GetHostedZone", json!({"Id": r.id()})).await?;
    physical_resource
        .attributes
        .insert("NameServers".to_owned(), json!(list(&zone["DelegationSet"]["NameServers"])));
    let has = |all: &Value, vpc: &Value| !find(all, "VPCId", &text(&vpc["VPCId"])).is_null();
    for vpc in list(&r["VPCs"]).iter().filter(|vpc| !has(&zone["VPCs"], vpc)) {
        r.call("AssociateVPCWithHostedZone", json!({"HostedZoneId": r.id(), "VPC": vpc})).await?;
    }
    for vpc in r.before().items("VPCs").iter().filter(|vpc| has(&zone["VPCs"], vpc) && !has(&r["VPCs"], vpc))
    {
        or_missing(
            r.call("DisassociateVPCFromHostedZone", json!({"HostedZoneId": r.id(), "VPC": vpc})).await,
        )?;
    }
    if r.old.is_none() {
        tag::update(r, TAGGING, &tag::Tags::new()).await?;
    }
    Ok(Progress::Done)
}
