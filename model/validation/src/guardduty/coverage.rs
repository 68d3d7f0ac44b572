//! Serves the operations on coverage.

use std::collections::BTreeMap;

use berth_proto::guardduty::v1 as pb;
use berth_proto::rpc::Portable as _;
use berth_state::guardduty::view::coverage::resources;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::page::Order;
use berth_types::core::time::Timestamp;
use berth_types::guardduty::criteria;
use berth_types::guardduty::limits::CRITERIA_BYTES;
use serde_json::{Value, json};

use super::{bounds, document, one_of, order};

/// The keys for filtering and sorting, with their paths in a resource. Those without a path are for EKS.
const KEYS: [(&str, &[&str]); 13] = [
    ("ACCOUNT_ID", &["accountId"]),
    ("COVERAGE_STATUS", &["coverageStatus"]),
    ("ISSUE", &["issue"]),
    ("UPDATED_AT", &["updatedAt"]),
    ("RESOURCE_TYPE", &["resourceDetails.resourceType"]),
    ("ECS_CLUSTER_NAME", &["resourceDetails.ecsClusterDetails.clusterName"]),
    ("INSTANCE_ID", &["resourceDetails.ec2InstanceDetails.instanceId"]),
    ("CLUSTER_ARN", &["resourceDetails.ec2InstanceDetails.clusterArn"]),
    ("AGENT_VERSION", &["resourceDetails.ec2InstanceDetails.agentDetails.version"]),
    (
        "MANAGEMENT_TYPE",
        &[
            "resourceDetails.ecsClusterDetails.fargateDetails.managementType",
            "resourceDetails.ec2InstanceDetails.managementType",
        ],
    ),
    ("ADDON_VERSION", &[]),
    ("CLUSTER_NAME", &[]),
    ("EKS_CLUSTER_NAME", &[]),
];

/// Each statistic, with its member of the response and the path that it counts.
const STATISTICS: [(&str, &str, &str); 2] = [
    ("COUNT_BY_RESOURCE_TYPE", "countByResourceType", "resourceDetails.resourceType"),
    ("COUNT_BY_COVERAGE_STATUS", "countByCoverageStatus", "coverageStatus"),
];

pub fn list(
    request: &pb::ListCoverageRequest,
    view: &State,
    now: Timestamp,
) -> Result<pb::ListCoverageResponse, ApiError> {
    let selected = select(request.detector_id(), request.filter_criteria.as_ref(), view, now)?;
    let sort = request.sort_criteria.clone().unwrap_or_default();
    let paths = paths("attributeName", sort.attribute_name.as_deref().unwrap_or("ACCOUNT_ID"))?;
    let key = |(arn, resource): &(String, Value)| {
        format!("{} {arn}", paths.iter().map(|path| criteria::sort_key(path, resource)).collect::<String>())
    };
    let order = order(sort.order_by.as_deref(), Order::Ascending)?;
    let page = bounds(request.next_token(), request.max_results)?.paginate(selected, order, key);
    let resources = page.items.iter().map(|(_, resource)| document(resource)).collect();
    Ok(pb::ListCoverageResponse { resources, next_token: page.next_token })
}

pub fn statistics(
    request: &pb::GetCoverageStatisticsRequest,
    view: &State,
    now: Timestamp,
) -> Result<pb::GetCoverageStatisticsResponse, ApiError> {
    let selected = select(request.detector_id(), request.filter_criteria.as_ref(), view, now)?;
    if !(1..=STATISTICS.len()).contains(&request.statistics_type.len()) {
        return Err(ApiError::invalid("statisticsType must have one or two values."));
    }
    let mut statistics = json!({});
    for name in &request.statistics_type {
        let (_, member, path) = STATISTICS[one_of("statisticsType", name, &STATISTICS.map(|it| it.0))?];
        let mut counts = BTreeMap::<String, usize>::new();
        selected.iter().for_each(|(_, it)| *counts.entry(criteria::sort_key(path, it)).or_default() += 1);
        statistics[member] = json!(counts);
    }
    Ok(pb::GetCoverageStatisticsResponse { coverage_statistics: Some(document(&statistics)) })
}

/// Returns the ARN and the JSON of each resource that matches.
fn select(
    detector: &str,
    wanted: Option<&pb::CoverageFilterCriteria>,
    view: &State,
    now: Timestamp,
) -> Result<Vec<(String, Value)>, ApiError> {
    view.guardduty.detector(detector)?;
    if wanted.is_some_and(|wanted| wanted.written().len() > CRITERIA_BYTES) {
        return Err(ApiError::invalid(format!("filterCriteria can have at most {CRITERIA_BYTES} bytes.")));
    }
    let mut selected: Vec<_> =
        resources(view, now).iter().map(|it| (it.arn.clone(), it.render(detector, view))).collect();
    for criterion in wanted.into_iter().flat_map(|wanted| &wanted.filter_criterion) {
        let paths = paths("criterionKey", criterion.criterion_key())?;
        let pb::Condition { equals, not_equals, .. } = criterion.filter_condition.clone().unwrap_or_default();
        if equals.is_empty() && not_equals.is_empty() {
            return Err(ApiError::invalid("filterCondition must have equals or notEquals."));
        }
        let condition = pb::Condition { equals, not_equals, ..pb::Condition::default() };
        selected.retain(|(_, resource)| paths.iter().any(|path| criteria::holds(&condition, path, resource)));
    }
    Ok(selected)
}

fn paths(member: &str, key: &str) -> Result<&'static [&'static str], ApiError> {
    Ok(KEYS[one_of(member, key, &KEYS.map(|it| it.0))?].1)
}
