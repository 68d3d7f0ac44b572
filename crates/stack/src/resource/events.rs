//! EventBridge: rules with their targets, buses, connections and API destinations.

use serde_json::{Value, json};

use super::json::{merged, renamed, text};
use super::spec::Part::{Items, Update};
use super::spec::Source::{Derived, Id, Name, Path};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Set, Spec, named, reusable_name};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[API_DESTINATION, CONNECTION, EVENT_BUS, RULE];

const EVENTS: Spec = Spec { service: "events", ..BASE };

const PUT_RULE: Call = Call("PutRule", |r| {
    let more = json!({"Name": r.name(), "State": r.or("State", "ENABLED"), "Tags": r.old.is_none().then(|| r.tags())});
    r.except("Targets", more)
});

const RULE: Spec = Spec {
    name: "AWS::Events::Rule",
    naming: reusable_name("Name", 64),
    mutable: "Description EventPattern RoleArn ScheduleExpression State Tags Targets",
    immutable: "EventBusName",
    updates_in_place: |property, old, new| property == "EventBusName" && bus(old) == bus(new),
    find: Find::ByName(Read::At(
        Call("DescribeRule", |r| r.only("EventBusName", json!({"Name": r.name()}))),
        "Arn",
    )),
    create: Some(Read::At(PUT_RULE, "RuleArn")),
    id: Derived(|r, _| match bus(&r["EventBusName"]).as_str() {
        "default" => json!(r.name()),
        bus => json!(format!("{bus}|{}", r.name())),
    }),
    attributes: &[("Arn", Path("")), ("RuleName", Name)],
    tags: Some(tag::BY_ARN),
    parts: &[
        Update("Description EventPattern RoleArn ScheduleExpression State", PUT_RULE),
        Items(Set {
            items: |r| r.items("Targets").iter().map(target).collect(),
            key: "Id",
            add: Edit("PutTargets", |r, target| {
                r.only("EventBusName", json!({"Rule": r.name(), "Targets": [target]}))
            }),
            remove: Edit("RemoveTargets", |r, it| {
                r.only("EventBusName", json!({"Rule": r.name(), "Ids": [it["Id"]]}))
            }),
            is_removed_on_delete: true,
        }),
    ],
    delete: Delete::Once(Call("DeleteRule", |r| r.only("EventBusName", json!({"Name": r.name()})))),
    ..EVENTS
};

const EVENT_BUS: Spec = Spec {
    name: "AWS::Events::EventBus",
    naming: named("Name", 256),
    mutable: "Description Tags",
    no_effect: "KmsKeyIdentifier LogConfig",
    check: |r| super::hardening::key_rejection(r, "KmsKeyIdentifier"),
    required: "Name",
    find: Find::ByName(Read::At(Call("DescribeEventBus", by_name), "Arn")),
    create: Some(Read::At(
        Call("CreateEventBus", |r| r.except("", json!({"Tags": r.tags()}))),
        "EventBusArn",
    )),
    attributes: &[("Arn", Path("")), ("Name", Id)],
    tags: Some(tag::BY_ARN),
    parts: &[Update("*", Call("UpdateEventBus", update))],
    delete: Delete::Once(Call("DeleteEventBus", by_name)),
    ..EVENTS
};

const CONNECTION: Spec = Spec {
    name: "AWS::Events::Connection",
    naming: named("Name", 64),
    mutable: "AuthParameters AuthorizationType Description",
    no_effect: "KmsKeyIdentifier",
    check: |r| super::hardening::key_rejection(r, "KmsKeyIdentifier"),
    find: Find::ByName(Read::At(Call("DescribeConnection", by_name), "")),
    create: Some(Read::With(|r| {
        Box::pin(async move {
            r.call("CreateConnection", r.except("", by_name(r))).await?;
            r.call("DescribeConnection", by_name(r)).await
        })
    })),
    validated_call: Some(Call("CreateConnection", |r| r.except("", by_name(r)))),
    attributes: &[
        ("Arn", Path("ConnectionArn")),
        ("ArnForPolicy", Derived(|r, _| r.arn_of("events", &format!("connection/{}", r.id())))),
        ("SecretArn", Path("SecretArn")),
    ],
    parts: &[Update("*", Call("UpdateConnection", update))],
    delete: Delete::Once(Call("DeleteConnection", by_name)),
    ..EVENTS
};

const API_DESTINATION: Spec = Spec {
    name: "AWS::Events::ApiDestination",
    naming: named("Name", 64),
    mutable: "ConnectionArn Description HttpMethod InvocationEndpoint InvocationRateLimitPerSecond",
    required: "ConnectionArn HttpMethod InvocationEndpoint",
    find: Find::ByName(Read::At(Call("DescribeApiDestination", by_name), "")),
    create: Some(Read::At(Call("CreateApiDestination", |r| r.except("", by_name(r))), "")),
    attributes: &[
        ("Arn", Path("ApiDestinationArn")),
        ("ArnForPolicy", Derived(|r, _| r.arn_of("events", &format!("api-destination/{}", r.id())))),
    ],
    parts: &[Update(
        "*",
        Call("UpdateApiDestination", |r| {
            merged(
                update(r),
                &json!({"InvocationRateLimitPerSecond": r.changed("InvocationRateLimitPerSecond", 300)}),
            )
        }),
    )],
    delete: Delete::Once(Call("DeleteApiDestination", by_name)),
    ..EVENTS
};

fn by_name(r: Step<'_>) -> Value {
    json!({"Name": r.name()})
}

fn update(r: Step<'_>) -> Value {
    r.except("Tags", json!({"Name": r.name(), "Description": r.or("Description", "")}))
}

/// Returns the name of an event bus that is given by name or ARN, or that of the default bus if none is given.
fn bus(given: &Value) -> String {
    let given = text(given);
    let name = given.split_once(":event-bus/").map_or(given.as_str(), |(_, name)| name);
    if name.is_empty() { "default" } else { name }.to_owned()
}

fn target(given: &Value) -> Value {
    let parameters = renamed(&given["EcsParameters"], "PlacementStrategies", "PlacementStrategy");
    merged(given.clone(), &json!({"EcsParameters": renamed(&parameters, "TagList", "Tags")}))
}
