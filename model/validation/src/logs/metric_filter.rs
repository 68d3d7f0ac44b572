//! Validates requests for metric filters.

use berth_proto::cloudwatch::v1::Dimension;
use berth_proto::logs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{Order, Page};
use berth_types::core::wire::Wire;
use berth_types::logs::limits::METRIC_FILTERS_PER_GROUP;
use berth_types::logs::metric_filter::Filter;
use berth_types::logs::pattern::Pattern;

use super::{NAME_LENGTH, changed, find, page_of};
use crate::cloudwatch::samples::is_built_in;
use crate::cloudwatch::{check_names, check_unit};
use crate::{Accepted, Admission, ListResult};

/// The maximum number of messages to test. Source: CloudWatch Logs API, `TestMetricFilter.logEventMessages`.
const TEST_MESSAGES: usize = 50;

/// Validates a `PutMetricFilter` request. The filter applies only to events that arrive later.
pub fn put(request: &pb::PutMetricFilterRequest, view: &State, admission: &mut Admission) -> Accepted<()> {
    let (group, name) = (find(Some(request.log_group_name()), None, view)?, request.filter_name());
    if !(1..=NAME_LENGTH).contains(&name.chars().count()) || name.contains([':', '*']) {
        return Err(ApiError::invalid(format!(
            "filterName must have 1 to {NAME_LENGTH} characters, without : and *."
        )));
    }
    let known = group.metric_filters.get(name);
    if known.is_none() && group.metric_filters.len() >= METRIC_FILTERS_PER_GROUP {
        let text = format!("A log group can have at most {METRIC_FILTERS_PER_GROUP} metric filters.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let filter = pb::MetricFilter {
        filter_name: Some(name.to_owned()),
        filter_pattern: Some(request.filter_pattern().to_owned()),
        metric_transformations: request.metric_transformations.clone(),
        creation_time: Some(known.map_or_else(|| admission.now.unix_ms(), |known| known.creation_time())),
        log_group_name: Some(group.name.clone()),
        apply_on_transformed_logs: Some(request.apply_on_transformed_logs()),
    };
    Filter::new(&filter).map_err(ApiError::invalid)?;
    filter.metric_transformations.iter().try_for_each(check_metric)?;
    Ok(((), changed(group, |group| drop(group.metric_filters.insert(name.to_owned(), Wire::new(filter))))))
}

/// Returns a page of filters for a `DescribeMetricFilters` request.
pub fn describe(request: &pb::DescribeMetricFiltersRequest, view: &State) -> ListResult<pb::MetricFilter> {
    let bounds = page_of(request.next_token.as_deref(), request.limit)?;
    if request.metric_name.is_some() != request.metric_namespace.is_some() {
        return Err(ApiError::invalid("metricName and metricNamespace must be specified together."));
    }
    let groups = match request.log_group_name.as_deref() {
        Some(name) => vec![find(Some(name), None, view)?],
        None => view.log_groups().collect(),
    };
    let is_wanted = |filter: &&Wire<pb::MetricFilter>| {
        let has_metric = |one: &pb::MetricTransformation| {
            one.metric_name == request.metric_name && one.metric_namespace == request.metric_namespace
        };
        filter.filter_name().starts_with(request.filter_name_prefix())
            && (request.metric_name.is_none() || filter.metric_transformations.iter().any(has_metric))
    };
    let found = groups.into_iter().flat_map(|group| group.metric_filters.values()).filter(is_wanted);
    let page = bounds.paginate(found, Order::Ascending, |filter| {
        format!("{}\u{1}{}", filter.filter_name(), filter.log_group_name())
    });
    Ok(Page {
        items: page.items.into_iter().map(Wire::to_owned_message).collect(),
        next_token: page.next_token,
    })
}

/// Validates a `DeleteMetricFilter` request.
pub fn delete(request: &pb::DeleteMetricFilterRequest, view: &State) -> Accepted<()> {
    let (group, name) = (find(Some(request.log_group_name()), None, view)?, request.filter_name());
    if !group.metric_filters.contains_key(name) {
        return Err(ApiError::new(
            Exception::ResourceNotFound,
            "The specified metric filter does not exist.",
        ));
    }
    Ok(((), changed(group, |group| drop(group.metric_filters.remove(name)))))
}

/// Returns the matches for a `TestMetricFilter` request. Events are numbered from 1.
pub fn test(request: &pb::TestMetricFilterRequest) -> Result<Vec<pb::MetricFilterMatchRecord>, ApiError> {
    let pattern =
        Pattern::parse(request.filter_pattern()).map_err(|error| ApiError::invalid(error.to_string()))?;
    if !(1..=TEST_MESSAGES).contains(&request.log_event_messages.len()) {
        return Err(ApiError::invalid(format!("logEventMessages must have 1 to {TEST_MESSAGES} elements.")));
    }
    let record = |(number, message): (i64, &String)| {
        Some(pb::MetricFilterMatchRecord {
            extracted_values: pattern.extract(message)?.columns,
            event_number: Some(number),
            event_message: Some(message.clone()),
        })
    };
    Ok((1..).zip(&request.log_event_messages).filter_map(record).collect())
}

/// Checks a filter's metric against the same rules as `PutMetricData`.
fn check_metric(given: &pb::MetricTransformation) -> Result<(), ApiError> {
    let namespace = given.metric_namespace();
    if is_built_in(namespace) {
        return Err(ApiError::invalid(format!(
            "The namespace {namespace} is reserved and cannot be used for custom metrics."
        )));
    }
    let dimension = |(name, value): (&String, &String)| Dimension {
        name: Some(name.clone()),
        value: Some(value.clone()),
    };
    let dimensions: Vec<Dimension> = given.dimensions.iter().map(dimension).collect();
    let checked =
        check_names(namespace, given.metric_name(), &dimensions).and_then(|()| check_unit(given.unit()));
    checked.map_err(|error| ApiError::invalid(error.message))
}
