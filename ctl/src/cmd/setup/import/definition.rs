//! Converts a task definition, and notes what its containers need from the source.

use serde_json::{Value, json};

use super::draft::{logical_id, reference, stack_of, substitution};
use super::properties::{self, convert, is_blank, objects, omit};
use super::{Aws, Draft, items, text};
use crate::failure::Failure;

const REQUEST: (&str, &str) = (
    "ecs.v1.RegisterTaskDefinitionRequest",
    "compatibilities deleteRequestedAt deregisteredAt registeredAt registeredBy requiresAttributes revision status taskDefinitionArn",
);
const UNSUPPORTED: [&str; 4] = [
    "ContainerDefinitions/CredentialSpecs",
    "InferenceAccelerators",
    "ProxyConfiguration",
    "TrustedExecutionConfiguration",
];
/// Words in the name of a variable that suggest a secret.
const SECRET_WORDS: [&str; 4] = ["PASS", "SECRET", "TOKEN", "_KEY"];

/// Adds the task definition of a service, and returns its logical id, unless Berth cannot run it.
pub(super) fn add(draft: &mut Draft, service: &str, described: &Value) -> Option<String> {
    let (subject, given) = (&format!("service {service}"), &described["taskDefinition"]);
    if let Some(reason) = obstacle(given) {
        draft.note(subject, format!("is left out, because {reason}"));
        return None;
    }
    let mut own = convert(draft, subject, given, REQUEST);
    for path in UNSUPPORTED {
        omit(draft, subject, &mut own, path);
    }
    own["Tags"] = properties::tags(&described["tags"]);
    note_constraints(draft, subject, &own);
    for one in objects(&mut own, "/ContainerDefinitions") {
        container(draft, subject, one);
    }
    let id = logical_id("TaskDefinition", service);
    draft.add(&stack_of(service), &id, "ECS::TaskDefinition", own);
    Some(id)
}

pub(super) fn note_constraints(draft: &mut Draft, subject: &str, properties: &Value) {
    for expression in items(&properties["PlacementConstraints"]).filter_map(|one| one["Expression"].as_str())
    {
        draft.note(subject, format!("needs hosts that match `{expression}`"));
    }
    if properties["RuntimePlatform"]["CpuArchitecture"] == "ARM64" {
        draft.note(subject, "needs ARM64 hosts");
    }
}

pub(super) async fn read_log_groups(aws: &Aws, draft: &mut Draft) -> Result<(), Failure> {
    let requests = draft.index.log_groups.keys().map(|name| json!({"logGroupNamePrefix": name}));
    let groups = aws.list("logs describe-log-groups", requests, "logGroups").await?;
    for group in groups {
        let name = text(&group["logGroupName"]);
        let Some(days) = draft.index.log_groups.get_mut(name) else { continue };
        *days = group["retentionInDays"].as_i64().and_then(|days| days.try_into().ok());
        draft.note("log groups", "their events, filters and KMS keys are not copied");
    }
    Ok(())
}

fn obstacle(given: &Value) -> Option<&'static str> {
    let has_volume = |kind: &str| items(&given["volumes"]).any(|volume| !is_blank(&volume[kind]));
    if !given.is_object() {
        Some("its task definition does not exist")
    } else if text(&given["runtimePlatform"]["operatingSystemFamily"]).starts_with("WINDOWS") {
        Some("it needs Windows")
    } else if has_volume("fsxWindowsFileServerVolumeConfiguration")
        || has_volume("s3filesVolumeConfiguration")
    {
        Some("it mounts FSx or S3 Files")
    } else if given.to_string().contains("{{resolve:") {
        // A stack would fill in the target's secrets, with the rights of whoever applies it.
        Some("its task definition contains `{{resolve:`, which a template cannot hold as text")
    } else {
        None
    }
}

fn container(draft: &mut Draft, subject: &str, own: &mut Value) {
    let image = text(&own["Image"]).to_owned();
    if let Some((_, name)) =
        image.split_once('/').filter(|(host, _)| host.contains(".dkr.ecr.") || host.contains(".dkr-ecr."))
    {
        own["Image"] = substitution("${AWS::AccountId}.dkr.ecr.${AWS::Region}.amazonaws.com/", name);
        draft
            .note(&format!("image {image}"), format!("is not copied; push it to Berth's registry as {name}"));
    }
    for variable in items(&own["Environment"]) {
        let (name, value) = (text(&variable["Name"]), text(&variable["Value"]));
        if value.contains(".amazonaws.com") || value.contains("arn:aws") {
            draft.note(subject, format!("the variable {name} still names a resource of AWS"));
        } else if SECRET_WORDS.iter().any(|word| name.to_ascii_uppercase().contains(word)) {
            draft.note(subject, format!("{name} is a plain variable, so its value is in the template"));
        }
    }
    for file in items(&own["EnvironmentFiles"]) {
        draft.note(
            subject,
            format!("the environment file {} is not copied; put it into Berth's S3", text(&file["Value"])),
        );
    }
    if own["LogConfiguration"]["LogDriver"] == "awsfirelens" {
        draft.note(subject, "FireLens keeps its destination and configuration file, which are not imported");
    }
    localise_logs(draft, own);
}

/// Points the `LogConfiguration` of a container or of Service Connect at the same log group in the target.
pub(super) fn localise_logs(draft: &mut Draft, own: &mut Value) {
    if let Some(group) = own["LogConfiguration"]["Options"]["awslogs-group"].as_str() {
        draft.index.log_groups.insert(group.to_owned(), None);
        own["LogConfiguration"]["Options"]["awslogs-region"] = reference("AWS::Region");
    }
}
