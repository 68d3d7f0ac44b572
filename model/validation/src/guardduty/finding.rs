//! Validates the operations on findings.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::agent::v1::{DetectedProcess, Detection};
use berth_proto::guardduty::v1 as pb;
use berth_state::command::Command;
use berth_state::guardduty::view::finding::render;
use berth_state::guardduty::view::seconds;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order};
use berth_types::core::time::Timestamp;
use berth_types::guardduty::finding::Finding;
use berth_types::guardduty::{Action, criteria, finding_type};
use serde_json::{Value, json};

use super::report::filtered;
use super::{bounds, document, one_of, order};
use crate::{Accepted, Admission};

/// Returns the members that identify a finding's group, given the account id.
type Grouping = fn(&Finding, &str) -> Value;

/// Each value of `groupBy`, with its member of the response.
const GROUPINGS: [(&str, &str, Grouping); 5] = [
    ("ACCOUNT", "groupedByAccount", |_, account| json!({"accountId": account})),
    (
        "DATE",
        "groupedByDate",
        |it, _| json!({"date": seconds(it.updated_at) / 86_400 * 86_400, "severity": it.severity}),
    ),
    ("FINDING_TYPE", "groupedByFindingType", |it, _| json!({"findingType": it.detection.finding_type})),
    (
        "RESOURCE",
        "groupedByResource",
        |it, account| json!({"accountId": account, "resourceType": "ECSCluster", "resourceId": it.cluster.as_str()}),
    ),
    ("SEVERITY", "groupedBySeverity", |it, _| json!({"severity": it.severity})),
];

pub fn list(request: &pb::ListFindingsRequest, view: &State) -> Result<pb::ListFindingsResponse, ApiError> {
    let (detector, bounds) = (request.detector_id(), bounds(request.next_token(), request.max_results)?);
    let (path, order) = sorting(request.sort_criteria.as_ref())?;
    let findings = select(detector, request.finding_criteria.as_ref(), view)?;
    let page = bounds.paginate(findings, order, |finding| match path {
        "updatedAt" => format!("{:020} {}", finding.updated_at.unix_ms(), finding.id),
        _ => format!("{} {}", criteria::sort_key(path, &render(finding, detector, view)), finding.id),
    });
    let finding_ids = page.items.iter().map(|finding| finding.id.clone()).collect();
    Ok(pb::ListFindingsResponse { finding_ids, next_token: page.next_token })
}

/// Serves GetFindings. Unknown ids are left out, because a finding can expire after it was listed.
pub fn get(request: &pb::GetFindingsRequest, view: &State) -> Result<pb::GetFindingsResponse, ApiError> {
    let detector = view.guardduty.detector(request.detector_id())?;
    let findings = request.finding_ids.iter().filter_map(|id| view.guardduty.finding(id));
    let mut findings: Vec<Value> = findings.map(|finding| render(finding, &detector.id, view)).collect();
    if request.sort_criteria.is_some() {
        let (path, order) = sorting(request.sort_criteria.as_ref())?;
        findings = bounds("", None)?
            .paginate(findings, order, |it| format!("{} {}", criteria::sort_key(path, it), it["id"]))
            .items;
    }
    Ok(pb::GetFindingsResponse { findings: findings.iter().map(document).collect() })
}

pub fn archive(request: &pb::ArchiveFindingsRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    let detector = view.guardduty.detector(request.detector_id())?;
    Ok(((), Command::on_detector(detector, Action::SetArchived(existing(&request.finding_ids, view)?, true))))
}

pub fn unarchive(request: &pb::UnarchiveFindingsRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    let detector = view.guardduty.detector(request.detector_id())?;
    Ok((
        (),
        Command::on_detector(detector, Action::SetArchived(existing(&request.finding_ids, view)?, false)),
    ))
}

pub fn feedback(
    request: &pb::UpdateFindingsFeedbackRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<()> {
    let detector = view.guardduty.detector(request.detector_id())?;
    one_of("feedback", request.feedback(), &["USEFUL", "NOT_USEFUL"])?;
    Ok((
        (),
        Command::on_detector(
            detector,
            Action::SetFeedback(existing(&request.finding_ids, view)?, request.feedback().to_owned()),
        ),
    ))
}

pub fn create_samples(
    request: &pb::CreateSampleFindingsRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let (detector, wanted) = (view.guardduty.detector(request.detector_id())?, &request.finding_types);
    let names: Vec<&str> = finding_type::ALL.iter().map(|it| it.0).collect();
    for name in wanted {
        one_of("A finding type", name, &names)?;
    }
    let types =
        finding_type::ALL.iter().filter(|it| wanted.is_empty() || wanted.iter().any(|name| name == it.0));
    let samples =
        types.map(|(name, severity, _)| filtered(sample(name, *severity, admission), &detector.id, view));
    Ok(((), Command::on_detector(detector, Action::AddSamples(samples.collect()))))
}

pub fn statistics(
    request: &pb::GetFindingsStatisticsRequest,
    view: &State,
) -> Result<pb::GetFindingsStatisticsResponse, ApiError> {
    let findings = select(request.detector_id(), request.finding_criteria.as_ref(), view)?;
    if request.finding_statistic_types.is_empty() == request.group_by.is_none() {
        return Err(ApiError::invalid("Specify either findingStatisticTypes or groupBy."));
    }
    for name in &request.finding_statistic_types {
        one_of("findingStatisticTypes", name, &["COUNT_BY_SEVERITY"])?;
    }
    let statistics = if request.group_by.is_some() {
        grouped(request, &findings, &view.scope().account)?
    } else {
        let mut counts = BTreeMap::<String, usize>::new();
        findings.iter().for_each(|it| *counts.entry(format!("{}.0", it.severity)).or_default() += 1);
        json!({"countBySeverity": counts})
    };
    Ok(pb::GetFindingsStatisticsResponse { finding_statistics: Some(document(&statistics)) })
}

fn grouped(
    request: &pb::GetFindingsStatisticsRequest,
    findings: &[&Finding],
    account: &str,
) -> Result<Value, ApiError> {
    let (_, member, grouping) = GROUPINGS[one_of("groupBy", request.group_by(), &GROUPINGS.map(|it| it.0))?];
    let mut groups = BTreeMap::<String, (Value, usize, Timestamp)>::new();
    for finding in findings {
        let group = grouping(finding, account);
        let (_, total, last) = groups.entry(group.to_string()).or_insert((group, 0, finding.updated_at));
        (*total, *last) = (*total + 1, finding.updated_at.max(*last));
    }
    let groups = groups.into_values().map(|(mut group, total, last)| {
        group["totalFindings"] = total.into();
        group["lastGeneratedAt"] = seconds(last).into();
        group
    });
    let order = order(request.order_by.as_deref(), Order::Descending)?;
    let key = |group: &Value| format!("{} {group}", criteria::sort_key("totalFindings", group));
    // Source of the default: GuardDuty API, `GetFindingsStatistics.maxResults`.
    let groups = page::parse(None, request.max_results, 25)?.paginate(groups, order, key).items;
    Ok(json!({member: groups}))
}

fn select<'a>(
    detector: &str,
    wanted: Option<&pb::FindingCriteria>,
    view: &'a State,
) -> Result<Vec<&'a Finding>, ApiError> {
    view.guardduty.detector(detector)?;
    let findings = view.guardduty.findings().map(Arc::as_ref);
    let Some(wanted) = wanted else { return Ok(findings.collect()) };
    criteria::check(wanted)?;
    if wanted.criterion.values().any(|it| !it.matches.is_empty() || !it.not_matches.is_empty()) {
        return Err(ApiError::invalid("Only filters can use matches and notMatches."));
    }
    Ok(findings.filter(|finding| criteria::matches(wanted, &render(finding, detector, view))).collect())
}

fn sorting(given: Option<&pb::SortCriteria>) -> Result<(&str, Order), ApiError> {
    let path = given.and_then(|it| it.attribute_name.as_deref()).unwrap_or("updatedAt");
    criteria::check_path(path)?;
    Ok((path, order(given.and_then(|it| it.order_by.as_deref()), Order::Descending)?))
}

fn existing(ids: &[String], view: &State) -> Result<Vec<String>, ApiError> {
    match ids.iter().find(|id| view.guardduty.finding(id).is_none()) {
        Some(id) => {
            Err(ApiError::new(Exception::ResourceNotFound, format!("The finding {id:?} does not exist.")))
        }
        None => Ok(ids.to_vec()),
    }
}

fn sample(name: &str, severity: u8, admission: &mut Admission) -> Finding {
    let placeholder = |what: &str| format!("GeneratedFinding{what}");
    let process = |what: &str, pid: u32| DetectedProcess {
        name: placeholder(what) + "Name",
        executable_path: placeholder(what) + "Path",
        pid,
        ..DetectedProcess::default()
    };
    let detection = Detection {
        finding_type: name.to_owned(),
        container: placeholder("ContainerName"),
        runtime_id: placeholder("ContainerId"),
        image: placeholder("ContainerImage"),
        group: placeholder("TaskGroup"),
        process: Some(process("Process", 2)),
        lineage: vec![process("Parent", 1)],
        ..Detection::default()
    };
    let cluster = placeholder("ClusterName").as_str().into();
    Finding {
        host: placeholder("Host"),
        ..Finding::new(admission.ids.number(), cluster, detection, severity, admission.now)
    }
}
