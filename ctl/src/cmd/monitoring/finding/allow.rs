//! `berth finding allow`: a filter that matches the repeats of one finding.

use berth_proto::guardduty::v1 as pb;
use serde_json::Value;

use crate::client::Client;
use crate::cmd::deployment::apply::checksum;
use crate::failure::Failure;

const PROGRAM: &str = "service.runtimeDetails.process.executablePath";
const SCRIPT: &str = "service.runtimeDetails.context.scriptPath";
const MOUNT: &str = "service.runtimeDetails.context.mountTarget";
/// The members in which a repeat equals its finding.
const MEMBERS: [&str; 8] = [
    "type",
    "resource.ecsClusterDetails.name",
    "resource.ecsClusterDetails.taskDetails.group",
    "resource.containerDetails.name",
    "service.runtimeDetails.context.libraryPath",
    PROGRAM,
    SCRIPT,
    MOUNT,
];

/// Returns the filter's name. The name depends only on the criteria, so a suppressed repeat leads to it too.
pub(super) async fn run(
    client: &Client,
    detector_id: Option<String>,
    finding: &Value,
    undo: bool,
) -> Result<String, Failure> {
    let members = members(finding)?;
    let name = format!("allow-{}", &checksum(&serde_json::json!(members).to_string())[..12]);
    let finding_ids = Vec::from_iter(finding["id"].as_str().map(str::to_owned));
    if undo {
        client
            .call(pb::DeleteFilterRequest {
                detector_id: detector_id.clone(),
                filter_name: Some(name.clone()),
            })
            .await?;
        client.call(pb::UnarchiveFindingsRequest { detector_id, finding_ids }).await?;
        return Ok(name);
    }
    let equals = |value: &str| pb::Condition { equals: vec![value.to_owned()], ..Default::default() };
    let criterion = members.into_iter().map(|(path, value)| (path.to_owned(), equals(value))).collect();
    let request = pb::CreateFilterRequest {
        detector_id: detector_id.clone(),
        name: Some(name.clone()),
        action: Some("ARCHIVE".to_owned()),
        finding_criteria: Some(pb::FindingCriteria { criterion }),
        client_token: Some(name.clone()),
        ..Default::default()
    };
    client.call(request).await?;
    client.call(pb::ArchiveFindingsRequest { detector_id, finding_ids }).await?;
    Ok(name)
}

fn members(finding: &Value) -> Result<Vec<(&'static str, &str)>, Failure> {
    let text = |path: &str| path.split('.').fold(finding, |value, name| &value[name]).as_str();
    // Without these, the filter would also hide other services or programs.
    if MEMBERS[..3].iter().any(|path| text(path).is_none())
        || text(PROGRAM).is_none_or(|it| it == "(other programs)")
    {
        return Err(Failure::rejected(
            "this finding is not about one program of a known service or task family",
        )
        .hint("`berth finding archive` hides it, and docs/security/runtime-monitoring.md describes wider filters"));
    }
    // The scripts of a volume are one finding.
    let compared = MEMBERS.into_iter().filter(|path| *path != SCRIPT || text(MOUNT).is_none());
    Ok(compared.filter_map(|path| Some((path, text(path)?))).collect())
}
