//! Validates requests for log groups, with the error messages of CloudWatch Logs. Streams and events are in [`event`].

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::logs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::arn;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::logs::limits::LOG_GROUPS;
use berth_types::logs::{LogGroup, RETENTION_DAYS};

use crate::{Accepted, Admission, ListResult};

pub mod event;
pub mod metric_filter;
pub mod policy;
pub mod tail;

/// The maximum length of a name. Source: CloudWatch Logs API, `logGroupName` and `logStreamName`.
const NAME_LENGTH: usize = 512;
/// The default and maximum page size. Source: CloudWatch Logs API, `DescribeLogGroups.limit` and
/// `DescribeLogStreams.limit`.
const DESCRIBE_PAGE_SIZE: i32 = 50;

/// Looks up a log group by name or ARN. Exactly one of `name` and `identifier` must be given.
pub fn find<'a>(
    name: Option<&str>,
    identifier: Option<&str>,
    view: &'a State,
) -> Result<&'a Arc<LogGroup>, ApiError> {
    let named = match (name, identifier) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid("logGroupName and logGroupIdentifier cannot be given together."));
        }
        (None, None) => return Err(ApiError::invalid("A logGroupName or a logGroupIdentifier is required.")),
        (Some(name), None) | (None, Some(name)) => name,
    };
    let own = name_of(named, view)?;
    check_name("logGroupName", own)?;
    view.log_group(own).ok_or_else(group_not_found)
}

/// Returns the log group name in an ARN of this region and account, or `text` itself if it is not an ARN.
pub fn name_of<'a>(text: &'a str, view: &State) -> Result<&'a str, ApiError> {
    if !text.starts_with("arn:") {
        return Ok(text);
    }
    let (_, rest) = text.split_once(":log-group:").ok_or_else(group_not_found)?;
    view.scope().check(text).map_err(|_| group_not_found())?;
    Ok(rest.strip_suffix(":*").unwrap_or(rest))
}

/// Returns the error for a log group that does not exist.
pub fn group_not_found() -> ApiError {
    ApiError::new(Exception::ResourceNotFound, "The specified log group does not exist.")
}

/// Validates a `CreateLogGroup` request.
pub fn create(request: &pb::CreateLogGroupRequest, view: &State, admission: &mut Admission) -> Accepted<()> {
    check_tags(&request.tags)?;
    let group = LogGroup {
        tags: request.tags.clone(),
        key_id: request.kms_key_id().to_owned(),
        is_protected: request.deletion_protection_enabled(),
        ..new(request.log_group_name(), view, admission)?
    };
    let group = match request.log_group_class() {
        "" => group,
        class @ ("STANDARD" | "INFREQUENT_ACCESS") => LogGroup { class: class.to_owned(), ..group },
        other => {
            let text = format!("logGroupClass must be STANDARD or INFREQUENT_ACCESS, is {other}.");
            return Err(ApiError::invalid(text));
        }
    };
    Ok(((), Command::PutLogGroup(Box::new(group))))
}

/// Creates the log group of a container whose log configuration requests its creation.
pub fn create_for_container(name: &str, view: &State, admission: &mut Admission) -> Accepted<()> {
    Ok(((), Command::PutLogGroup(Box::new(new(name, view, admission)?))))
}

fn new(name: &str, view: &State, admission: &mut Admission) -> Result<LogGroup, ApiError> {
    check_name("logGroupName", name)?;
    if view.log_group(name).is_some() {
        return Err(ApiError::new(
            Exception::ResourceAlreadyExists,
            "The specified log group already exists",
        ));
    }
    if view.log_groups().count() >= LOG_GROUPS {
        let text = format!("Resource limit exceeded: there are {LOG_GROUPS} log groups.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    Ok(LogGroup::new(name.to_owned(), admission.ids.short(), admission.now))
}

/// Validates a `DeleteLogGroup` request.
pub fn delete(request: &pb::DeleteLogGroupRequest, view: &State) -> Accepted<()> {
    let group = find(Some(request.log_group_name()), None, view)?;
    if group.is_protected {
        let text = "The log group is protected from deletion. Turn that off with PutLogGroupDeletionProtection first.";
        return Err(ApiError::new(Exception::Validation, text));
    }
    Ok(((), Command::DeleteLogGroup { name: group.name.clone(), id: group.id }))
}

/// Returns a page of log groups for a `DescribeLogGroups` request.
pub fn describe(request: &pb::DescribeLogGroupsRequest, view: &State) -> ListResult<Arc<LogGroup>> {
    let bounds = page_of(request.next_token.as_deref(), request.limit)?;
    if request.log_group_name_prefix.is_some() && request.log_group_name_pattern.is_some() {
        let text = "LogGroup name prefix and LogGroup name pattern are mutually exclusive parameters.";
        return Err(ApiError::invalid(text));
    }
    let (prefix, pattern) = (request.log_group_name_prefix(), request.log_group_name_pattern());
    let named = request.log_group_identifiers.iter().map(|named| name_of(named, view));
    let named = named.collect::<Result<Vec<_>, _>>()?;
    let is_wanted = |group: &&Arc<LogGroup>| {
        group.name.starts_with(prefix)
            && group.name.contains(pattern)
            && (named.is_empty() || named.contains(&group.name.as_str()))
            && request.log_group_class.as_ref().is_none_or(|class| *class == group.class)
    };
    let found = view.log_groups().filter(is_wanted).cloned();
    Ok(bounds.paginate(found, Order::Ascending, |group| group.name.clone()))
}

/// Validates a `PutRetentionPolicy` request.
pub fn put_retention(request: &pb::PutRetentionPolicyRequest, view: &State) -> Accepted<()> {
    let group = find(Some(request.log_group_name()), None, view)?;
    let days = u32::try_from(request.retention_in_days()).ok().filter(|days| RETENTION_DAYS.contains(days));
    let Some(days) = days else {
        let text = format!(
            "1 validation error detected: Value '{}' at 'retentionInDays' failed to satisfy constraint: Member must \
             satisfy enum value set: {RETENTION_DAYS:?}",
            request.retention_in_days()
        );
        return Err(ApiError::invalid(text));
    };
    Ok(((), changed(group, |group| group.retention_days = Some(days))))
}

/// Validates a `PutLogGroupDeletionProtection` request.
pub fn protect(request: &pb::PutLogGroupDeletionProtectionRequest, view: &State) -> Accepted<()> {
    let group = find(None, request.log_group_identifier.as_deref(), view)?;
    let Some(is_protected) = request.deletion_protection_enabled else {
        return Err(ApiError::invalid("deletionProtectionEnabled is required."));
    };
    Ok(((), changed(group, |group| group.is_protected = is_protected)))
}

/// Validates a `DeleteRetentionPolicy` request.
pub fn delete_retention(request: &pb::DeleteRetentionPolicyRequest, view: &State) -> Accepted<()> {
    let group = find(Some(request.log_group_name()), None, view)?;
    Ok(((), changed(group, |group| group.retention_days = None)))
}

/// Validates `TagResource` and `UntagResource`.
pub fn change_resource_tags(
    arn: &str,
    add: &BTreeMap<String, String>,
    remove: &[String],
    view: &State,
) -> Accepted<()> {
    change_tags(find_by_arn(arn, view)?, add, remove)
}

/// Adds and removes tags of a log group. Also serves `TagLogGroup` and `UntagLogGroup`, which identify the group by
/// name.
pub fn change_tags(group: &LogGroup, add: &BTreeMap<String, String>, remove: &[String]) -> Accepted<()> {
    check_tags(add)?;
    let tags = tag::update(&group.tags, add.clone(), remove, |count| {
        let text = format!("A resource can have at most {TAGS_PER_RESOURCE} tags, got {count}.");
        ApiError::invalid(text)
    })?;
    Ok(((), changed(group, |group| group.tags = tags)))
}

/// Returns the tags for `ListTagsForResource`.
pub fn tags_of(arn: &str, view: &State) -> Result<BTreeMap<String, String>, ApiError> {
    find_by_arn(arn, view).map(|group| group.tags.clone())
}

fn find_by_arn<'a>(arn: &str, view: &'a State) -> Result<&'a Arc<LogGroup>, ApiError> {
    if arn::region_of(arn).is_none() {
        return Err(ApiError::invalid(format!("resourceArn is not an ARN: {arn}")));
    }
    view.log_group(name_of(arn, view)?).ok_or_else(group_not_found)
}

fn changed(group: &LogGroup, change: impl FnOnce(&mut LogGroup)) -> Command {
    let mut group = LogGroup { generation: group.generation + 1, ..group.clone() };
    change(&mut group);
    Command::PutLogGroup(Box::new(group))
}

fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), ApiError> {
    use berth_proto::ecs::v1::Tag;
    let tag = |(key, value): (&String, &String)| Tag { key: Some(key.clone()), value: Some(value.clone()) };
    tag::parse(&tags.iter().map(tag).collect::<Vec<_>>()).map(drop)
}

fn page_of(next_token: Option<&str>, limit: Option<i32>) -> Result<page::Bounds, ApiError> {
    if let Some(limit) = limit.filter(|limit| !(1..=DESCRIBE_PAGE_SIZE).contains(limit)) {
        return Err(ApiError::invalid(format!(
            "limit must be between 1 and {DESCRIBE_PAGE_SIZE}, is {limit}."
        )));
    }
    page::parse(next_token, Some(limit.unwrap_or(DESCRIBE_PAGE_SIZE)), page::DEFAULT_RESULTS)
}

fn check_name(member: &str, name: &str) -> Result<(), ApiError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_/#".contains(&byte);
    if (1..=NAME_LENGTH).contains(&name.len()) && name.bytes().all(allowed) {
        return Ok(());
    }
    let text = format!(
        "1 validation error detected: Value '{name}' at '{member}' failed to satisfy constraint: Member must satisfy \
         regular expression pattern: [\\.\\-_/#A-Za-z0-9]+ and have 1 to {NAME_LENGTH} characters"
    );
    Err(ApiError::invalid(text))
}

#[cfg(test)]
mod tests;
