//! GuardDuty: the detector and its filters.

use serde_json::{Value, json};

use super::json::{self, at, list, text};
use super::spec::Part::Update;
use super::spec::Source::{Derived, Id, Path};
use super::spec::{BASE, Call, Delete, Find, Read, Spec, reusable_name};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[DETECTOR, FILTER];

const GUARDDUTY: Spec = Spec { service: "guardduty", tags: Some(tag::MAP_BY_ARN), ..BASE };

const DETECTOR: Spec = Spec {
    name: "AWS::GuardDuty::Detector",
    mutable: "DataSources Enable Features FindingPublishingFrequency Tags",
    required: "Enable",
    find: Find::ByName(Read::At(Call("ListDetectors", |_| json!({})), "DetectorIds/0")),
    create: Some(Read::At(
        Call("CreateDetector", |r| r.except("", json!({"Tags": r.tag_map()}))),
        "DetectorId",
    )),
    id: Path(""),
    attributes: &[
        ("Id", Id),
        ("_Arn", Derived(|r, _| r.arn_of("guardduty", &format!("detector/{}", r.id())))),
    ],
    parts: &[Update("*", Call("UpdateDetector", update_detector))],
    delete: Delete::Once(Call("DeleteDetector", |r| json!({"DetectorId": r.id()}))),
    ..GUARDDUTY
};

const FILTER: Spec = Spec {
    name: "AWS::GuardDuty::Filter",
    naming: reusable_name("Name", 64),
    mutable: "Action Description FindingCriteria Rank Tags",
    immutable: "DetectorId",
    required: "DetectorId FindingCriteria Name",
    find: Find::ByName(Read::At(Call("GetFilter", by_name), "Name")),
    create: Some(Read::At(Call("CreateFilter", |r| r.except("", json!({"Tags": r.tag_map()}))), "Name")),
    attributes: &[("_Arn", Derived(filter_arn))],
    parts: &[Update("*", Call("UpdateFilter", update_filter))],
    delete: Delete::Once(Call("DeleteFilter", by_name)),
    ..GUARDDUTY
};

fn update_detector(r: Step<'_>) -> Value {
    let more = json!({
        "DetectorId": r.id(),
        "FindingPublishingFrequency": r.or("FindingPublishingFrequency", "SIX_HOURS"),
        "Features": with_removed(&r["Features"], &r.before()["Features"]),
    });
    r.only("DataSources Enable", more)
}

/// The API merges features and their additional configuration, so what the template no longer has must be disabled.
fn with_removed(new: &Value, old: &Value) -> Value {
    const PARTS: &str = "AdditionalConfiguration";
    let namesake = |items: &Value, item: &Value| json::find(items, "Name", &text(at(item, "Name")));
    let removed = list(old).iter().filter(|item| namesake(new, item).is_null());
    let removed = removed.map(|item| json!({"Name": at(item, "Name"), "Status": "DISABLED"}));
    let complete = |item: Value| match at(&namesake(old, &item), PARTS) {
        Value::Null => item,
        before => json::merged(item.clone(), &json!({PARTS: with_removed(at(&item, PARTS), before)})),
    };
    list(new).iter().cloned().chain(removed).map(complete).collect()
}

fn update_filter(r: Step<'_>) -> Value {
    let more = json!({
        "FilterName": r.name(), "Action": r.or("Action", "NOOP"), "Rank": r.or("Rank", 1),
        "Description": r.changed("Description", ""),
    });
    r.only("DetectorId FindingCriteria", more)
}

fn filter_arn(r: Step<'_>, _: &Value) -> Value {
    r.arn_of("guardduty", &format!("detector/{}/filter/{}", text(&r["DetectorId"]), r.name()))
}

fn by_name(r: Step<'_>) -> Value {
    r.only("DetectorId", json!({"FilterName": r.name()}))
}
