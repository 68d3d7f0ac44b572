//! Systems Manager parameters.

use serde_json::{Value, json};

use super::json::merged;
use super::spec::Part::Update;
use super::spec::Source::{Derived, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Spec, Tagging, named};
use super::step::Step;

pub(super) const TYPES: &[Spec] = &[PARAMETER];

const PARAMETER: Spec = Spec {
    name: "AWS::SSM::Parameter",
    service: "ssm",
    naming: named("Name", 255),
    mutable: "AllowedPattern DataType Description Policies Tags Tier Type Value",
    required: "Type Value",
    check: |r| {
        let problem =
            "A template cannot create a SecureString parameter, because its value would be an attribute.";
        (r["Type"] == "SecureString").then(|| problem.to_owned())
    },
    find: Find::ByName(Read::At(Call("GetParameter", |r| json!({"Name": name(r)})), "Parameter")),
    create: Some(Read::At(
        Call("PutParameter", |r| r.except("", json!({"Name": name(r), "Tags": r.tags()}))),
        "",
    )),
    id: Derived(|r, _| json!(name(r))),
    attributes: &[
        ("Arn", Derived(|r, _| r.arn_of("ssm", &format!("parameter/{}", r.id().trim_start_matches('/'))))),
        ("Type", Property("Type")),
        ("Value", Property("Value")),
    ],
    tags: Some(Tagging {
        read: Read::At(Call("ListTagsForResource", |r| tagged(r, json!({}))), "TagList"),
        put: Edit("AddTagsToResource", |r, tags| tagged(r, json!({"Tags": tags}))),
        remove: Edit("RemoveTagsFromResource", |r, keys| tagged(r, json!({"TagKeys": keys}))),
    }),
    parts: &[Update(
        "*",
        Call("PutParameter", |r| {
            let more = json!({
                "Name": r.id(),
                "Overwrite": true,
                "AllowedPattern": r.or("AllowedPattern", r.changed("AllowedPattern", "")),
                "Description": r.or("Description", r.changed("Description", "")),
            });
            r.except("Tags", more)
        }),
    )],
    delete: Delete::Once(Call("DeleteParameter", |r| json!({"Name": r.id()}))),
    ..BASE
};

/// Returns the parameter's name. A generated name gets a prefix, because the stack's name may start with `aws` or
/// `ssm`, which are reserved.
fn name(r: Step<'_>) -> String {
    r.custom_name().unwrap_or_else(|| format!("CFN-{}", r.name()))
}

fn tagged(r: Step<'_>, more: Value) -> Value {
    merged(json!({"ResourceType": "Parameter", "ResourceId": r.id()}), &more)
}
