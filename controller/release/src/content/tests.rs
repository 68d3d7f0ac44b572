//! Tests what a release keeps and rejects.

use berth_proto::admin::v1::ProjectDependency;
use serde_json::json;

use super::*;

fn parse(manifest: String) -> Result<Desired, Failure> {
    read(DeployProjectRequest { manifest, project: "shop".to_owned(), ..Default::default() }, 3)
}

/// Each service depends on the one before it.
fn project(names: &[&str], version: u32) -> Desired {
    let container = json!({
        "name": "main", "image": format!("app:{version}"), "command": [format!("--key=hunter{version}")],
        "environment": [{"name": "KEY", "value": format!("hunter{version}")}],
    });
    let manifest = json!({
        "taskDefinitions": Vec::from_iter(names.iter().map(|it| json!({"family": it, "containerDefinitions": [container]}))),
        "services": Vec::from_iter(names.iter().map(|it| json!({"serviceName": it, "taskDefinition": it}))),
        "secrets": [{"name": "token", "value": format!("hunter{version}")}],
    });
    let mut desired = parse(manifest.to_string()).expect("the manifest is valid");
    for (service, earlier) in desired.content.services.iter_mut().skip(1).zip(names) {
        let goal = if *earlier == "migrate" { ServiceGoal::Completed } else { ServiceGoal::Healthy };
        service.depends_on.push(ProjectDependency {
            service: (*earlier).to_owned(),
            goal: goal.into(),
            ..Default::default()
        });
    }
    desired
}

fn images(content: &ProjectContent) -> Vec<String> {
    let image = |service: &ProjectService| {
        let definition =
            content.task_definitions.iter().find(|definition| definition.family() == service.family());
        format!("{} {}", service.name(), definition.unwrap().container_definitions[0].image())
    };
    content.services.iter().map(image).collect()
}

#[test]
fn a_partial_release_keeps_the_settings_of_the_whole_project() {
    let before = project(&["db", "web", "old"], 1).content;
    let kept = whole(&project(&["web"], 2), &before, &["db".to_owned(), "unknown".to_owned()]);
    assert_eq!(images(&kept), ["web app:2", "db app:1"]);
    assert_eq!(kept.other_services, ["unknown"]);
}

#[test]
fn a_release_that_ends_early_counts_only_for_the_services_that_it_has_deployed() {
    let before = project(&["db", "web"], 1).content;
    let after = after_part(&before, project(&["db", "web", "new"], 2).content, &["db"].into());
    assert_eq!(images(&after), ["db app:2", "web app:1"]);
    assert_eq!(after.secrets, before.secrets, "no service that it has deployed uses the secret");
}

#[test]
fn bad_manifests_are_rejected_without_their_values() {
    let service = "{serviceName: a, taskDefinition: a}";
    for (manifest, expected) in [
        (format!("services: [{}]", [service; 4].join(",")), "the limit is 3"),
        (format!("services: [{service}, {service}]"), "of its own"),
        ("secrets: [hunter]".to_owned(), "a name and a value"),
        ("secrets: [{name: a, value: 4711}]".to_owned(), "a name and a value"),
        (String::new(), "either"),
    ] {
        let text = parse(manifest).unwrap_err().message;
        assert!(text.contains(expected) && !text.contains("hunter") && !text.contains("4711"), "{text}");
    }
}

proptest::proptest! {
    #[test]
    fn a_manifest_is_rejected_or_kept_unchanged(
        key in "desiredCount|expose|scaling|tags|domains|launchType|[a-z]{1,3}",
        value in r"-?[0-9]{1,12}|\[\]|[\[\]{}:,&*!'aé0 -]{0,12}",
    ) {
        if let Ok(desired) = parse(format!("services: [{{serviceName: a, taskDefinition: a, {key}: {value}}}]")) {
            proptest::prop_assert_eq!(whole(&desired, &ProjectContent::default(), &[]), desired.content);
        }
    }
}
