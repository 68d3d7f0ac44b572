//! Launch templates. An update adds a version.

use serde_json::{Value, json};

use super::{EC2, tagged};
use crate::api::Failure;
use crate::resource::autoscaling::init_note;
use crate::resource::json::{at, fingerprint, merged, text};
use crate::resource::spec::Part::When;
use crate::resource::spec::Source::{Derived, Id, Path};
use crate::resource::spec::{Call, Delete, Find, Read, Spec, named};
use crate::resource::step::Step;
use crate::resource::{PhysicalResource, Progress};

pub(super) const LAUNCH_TEMPLATE: Spec = Spec {
    name: "AWS::EC2::LaunchTemplate",
    naming: named("LaunchTemplateName", 128),
    mutable: "LaunchTemplateData TagSpecifications VersionDescription",
    required: "LaunchTemplateData",
    note: |properties| init_note(&properties.get("LaunchTemplateData")?["UserData"]),
    find: Find::ByName(Read::At(
        Call("DescribeLaunchTemplates", |r| json!({"LaunchTemplateName": [r.name()]})),
        "launchTemplates/0",
    )),
    create: Some(Read::At(Call("CreateLaunchTemplate", creation), "launchTemplate")),
    id: Path("launchTemplateId"),
    attributes: &[
        ("DefaultVersionNumber", Derived(|_, it| json!(text(&it["defaultVersionNumber"])))),
        ("LatestVersionNumber", Derived(|_, it| json!(text(&it["latestVersionNumber"])))),
        ("LaunchTemplateId", Id),
    ],
    parts: &[When("LaunchTemplateData VersionDescription", |r, physical| Box::pin(add_version(r, physical)))],
    delete: Delete::Once(Call("DeleteLaunchTemplate", |r| json!({"LaunchTemplateId": r.id()}))),
    ..EC2
};

fn creation(r: Step<'_>) -> Value {
    let more = json!({"LaunchTemplateName": r.name()});
    r.only("LaunchTemplateData VersionDescription", merged(more, &tagged(r, "launch-template")))
}

async fn add_version(r: Step<'_>, physical_resource: &mut PhysicalResource) -> Result<Progress, Failure> {
    if r.old.is_some() {
        let mut request =
            r.only("LaunchTemplateData VersionDescription", json!({"LaunchTemplateId": r.id()}));
        request["ClientToken"] = json!(fingerprint(&json!([r.token(), r.context.step_id, request])));
        let created = r.call("CreateLaunchTemplateVersion", request).await?;
        let number = text(at(&created, "launchTemplateVersion/versionNumber"));
        physical_resource.attributes.insert("LatestVersionNumber".to_owned(), json!(number));
    }
    Ok(Progress::Done)
}
