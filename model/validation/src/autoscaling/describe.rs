//! Filtering and paging for the requests that list groups, instances, tags, activities and instance refreshes. Unknown
//! names and ids match nothing.

use berth_proto::asg::v1 as pb;
use berth_state::state::State;
use berth_types::autoscaling::group::GroupTag;
use berth_types::autoscaling::{Activity, Group, Machine, Refresh};
use berth_types::core::error::ApiError;
use berth_types::core::page::{MAX_RESULTS, Order};
use berth_types::core::time::Timestamp;
use chrono::{DateTime, NaiveDateTime};

use super::{bounds, find, one_of};
use crate::ListResult;

/// The maximum number of names or ids in a request, and of values over all its filters.
const SELECTORS: usize = 100;

const FROM: &str = "StartTimeLowerBound";
const UNTIL: &str = "StartTimeUpperBound";

/// Returns a page of groups for `DescribeAutoScalingGroups`.
pub fn groups<'a>(request: &pb::DescribeAutoScalingGroupsRequest, view: &'a State) -> ListResult<&'a Group> {
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let is_named = selector("AutoScalingGroupNames", &request.auto_scaling_group_names)?;
    let general = request.filters.iter().filter(|filter| !filter.name().starts_with("tag:"));
    check_filters(&request.filters, general, &["tag-key", "tag-value", "tag:KEY"])?;
    let passes = |group: &Group, filter: &pb::Filter| match filter.name().strip_prefix("tag:") {
        Some(key) => group.tags.get(key).is_some_and(|tag| allows(filter, &tag.value)),
        None if filter.name() == "tag-key" => group.tags.keys().any(|key| allows(filter, key)),
        None => group.tags.values().any(|tag| allows(filter, &tag.value)),
    };
    let groups = view.asg().groups().map(AsRef::as_ref).filter(|group: &&Group| {
        is_named(&group.name) && request.filters.iter().all(|filter| passes(group, filter))
    });
    Ok(bounds.paginate(groups, Order::Ascending, |group| group.name.clone()))
}

/// Returns a page of machines for `DescribeAutoScalingInstances`.
pub fn instances<'a>(
    request: &pb::DescribeAutoScalingInstancesRequest,
    view: &'a State,
) -> ListResult<&'a Machine> {
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let is_named = selector("InstanceIds", &request.instance_ids)?;
    let machines =
        view.asg().machines().map(AsRef::as_ref).filter(|machine: &&Machine| is_named(&machine.id));
    Ok(bounds.paginate(machines, Order::Ascending, |machine| machine.id.clone()))
}

/// Returns a page of tags for `DescribeTags`. Each item is the group's name, the tag's key and the tag.
pub fn tags<'a>(
    request: &pb::DescribeTagsRequest,
    view: &'a State,
) -> ListResult<(&'a str, &'a str, &'a GroupTag)> {
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let names = ["auto-scaling-group", "key", "value", "propagate-at-launch"];
    check_filters(&request.filters, request.filters.iter(), &names)?;
    let all = view
        .asg()
        .groups()
        .flat_map(|group| group.tags.iter().map(move |(key, tag)| (group.name.as_str(), key.as_str(), tag)));
    let tags = all.filter(|(group, key, tag)| {
        request.filters.iter().all(|filter| match filter.name() {
            "auto-scaling-group" => allows(filter, group),
            "key" => allows(filter, key),
            "value" => allows(filter, &tag.value),
            _ => allows(filter, if tag.propagates { "true" } else { "false" }),
        })
    });
    // A space is a safe separator in the page key, because group names contain no spaces.
    Ok(bounds.paginate(tags, Order::Ascending, |(group, key, _)| format!("{group} {key}")))
}

/// Returns a page of activities for `DescribeScalingActivities`, newest first.
pub fn activities<'a>(
    request: &pb::DescribeScalingActivitiesRequest,
    view: &'a State,
) -> ListResult<(&'a Group, &'a Activity)> {
    let bounds = bounds(request.next_token.as_deref(), request.max_records.or(Some(MAX_RESULTS)))?;
    let is_named = selector("ActivityIds", &request.activity_ids)?;
    check_filters(&request.filters, request.filters.iter(), &[FROM, UNTIL, "Status"])?;
    let named = |name: &'static str| request.filters.iter().filter(move |filter| filter.name() == name);
    let times = |name| named(name).flat_map(|filter| &filter.values).map(|text| time(text));
    let from = times(FROM).collect::<Result<Vec<_>, _>>()?.into_iter().min();
    let until = times(UNTIL).collect::<Result<Vec<_>, _>>()?.into_iter().max();
    let groups = match request.auto_scaling_group_name.as_deref() {
        Some(name) => vec![find(name, view)?],
        None => view.asg().groups().map(AsRef::as_ref).collect(),
    };
    let all =
        groups.into_iter().flat_map(|group| view.asg().activities(&group.name).map(move |it| (group, it)));
    let activities = all.filter(|(_, activity)| {
        is_named(&activity.id)
            && from.is_none_or(|from| from <= activity.started_at)
            && until.is_none_or(|until| activity.started_at <= until)
            && named("Status").all(|filter| allows(filter, activity.status.as_str()))
    });
    Ok(bounds
        .paginate(activities, Order::Descending, |(_, activity)| by_time(activity.started_at, &activity.id)))
}

/// Returns a page of refreshes for `DescribeInstanceRefreshes`, newest first.
pub fn refreshes<'a>(
    request: &pb::DescribeInstanceRefreshesRequest,
    view: &'a State,
) -> ListResult<&'a Refresh> {
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let is_named = selector("InstanceRefreshIds", &request.instance_refresh_ids)?;
    let group = find(request.auto_scaling_group_name(), view)?;
    let refreshes = view.asg().refreshes(&group.name).filter(|refresh| is_named(&refresh.id));
    Ok(bounds.paginate(refreshes, Order::Descending, |refresh| by_time(refresh.started_at, &refresh.id)))
}

fn by_time(time: Timestamp, id: &str) -> String {
    format!("{:020} {id}", time.unix_ms())
}

/// Returns a predicate that tests whether a name is in `names`. An empty list selects everything.
fn selector<'a>(field: &str, names: &'a [String]) -> Result<impl Fn(&str) -> bool + use<'a>, ApiError> {
    check_count(field, names.len())?;
    Ok(move |name: &str| names.is_empty() || names.iter().any(|listed| listed == name))
}

/// Checks that the filters in `all` stay within the limit on the total number of values, and that the name of each
/// filter in `named` is listed in `names`.
fn check_filters<'a>(
    all: &[pb::Filter],
    mut named: impl Iterator<Item = &'a pb::Filter>,
    names: &[&str],
) -> Result<(), ApiError> {
    check_count("Filters", all.iter().map(|filter| filter.values.len().max(1)).sum())?;
    named.try_for_each(|filter| one_of("The name of a filter", filter.name(), names))
}

fn check_count(field: &str, count: usize) -> Result<(), ApiError> {
    if count > SELECTORS {
        return Err(ApiError::invalid(format!("{field} can have at most {SELECTORS} values, got {count}.")));
    }
    Ok(())
}

fn allows(filter: &pb::Filter, value: &str) -> bool {
    filter.values.is_empty() || filter.values.iter().any(|listed| listed == value)
}

/// Parses an ISO 8601 time. A time without an offset is UTC.
fn time(text: &str) -> Result<Timestamp, ApiError> {
    let with_offset = DateTime::parse_from_rfc3339(text).map(|time| time.naive_utc());
    match with_offset.or_else(|_| text.parse::<NaiveDateTime>()) {
        Ok(time) => Ok(Timestamp::from_unix_ms(time.and_utc().timestamp_millis())),
        Err(_) => Err(ApiError::invalid(format!("'{text:.64}' is not a time such as 2030-01-18T08:15:00Z."))),
    }
}
