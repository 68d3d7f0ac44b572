//! Serves the operations on DB subnet groups, which the usual VPC module creates even if a stack has no database.

use berth_proto::rds::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, PlaceholderError};

use super::{Found, all, arn, delete, find};
use crate::{Accepted, Admission};

const PREFIX: &str = "subgrp:";
/// Source: RDS API, `CreateDBSubnetGroup`.
const NAME_LENGTH: usize = 255;

pub fn create_db_subnet_group(
    request: &pb::CreateDbSubnetGroupRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<pb::SubnetGroupResponse> {
    let name = request.name().to_lowercase();
    if !(1..=NAME_LENGTH).contains(&name.len())
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._- ".contains(&byte))
    {
        return Err(ApiError::invalid(format!(
            "DBSubnetGroupName must be 1 to {NAME_LENGTH} letters, digits, spaces, ., _ or -."
        )));
    }
    if group(&name, view).is_ok() {
        return Err(ApiError::new(
            PlaceholderError::SubnetGroupExists.into(),
            format!("The DB subnet group {name} already exists."),
        ));
    }
    let group = Found::new(format!("{PREFIX}{name}"))
        .with_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
    put(group, request.description(), &request.subnet_ids, view)
}

pub fn modify_db_subnet_group(
    request: &pb::ModifyDbSubnetGroupRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<pb::SubnetGroupResponse> {
    let group = group(request.name(), view)?;
    let description = request.description.clone().or_else(|| group.get("Description")).unwrap_or_default();
    put(group, &description, &request.subnet_ids, view)
}

pub fn describe_db_subnet_groups(
    request: &pb::DescribeDbSubnetGroupsRequest,
    view: &State,
) -> Result<pb::DescribeDbSubnetGroupsResponse, ApiError> {
    let found = if request.name().is_empty() {
        all(PREFIX, view).collect()
    } else {
        vec![group(request.name(), view)?]
    };
    Ok(pb::DescribeDbSubnetGroupsResponse { groups: found.iter().map(|group| render(group, view)).collect() })
}

pub fn delete_db_subnet_group(
    request: &pb::DeleteDbSubnetGroupRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<pb::EmptyResponse> {
    Ok((pb::EmptyResponse {}, delete(vec![group(request.name(), view)?.name])))
}

pub fn list_tags_for_resource(
    request: &pb::ListTagsForResourceRequest,
    view: &State,
) -> Result<pb::ListTagsForResourceResponse, ApiError> {
    let tags = group(request.resource_name(), view)?.value.tags.into_iter();
    Ok(pb::ListTagsForResourceResponse {
        tag_list: tags.map(|(key, value)| pb::Tag { key: Some(key), value: Some(value) }).collect(),
    })
}

pub fn add_tags_to_resource(
    request: &pb::AddTagsToResourceRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<pb::EmptyResponse> {
    let tags = request.tags.iter().map(|tag| (tag.key(), tag.value()));
    Ok((pb::EmptyResponse {}, group(request.resource_name(), view)?.with_tags(tags).put(view)?))
}

pub fn remove_tags_from_resource(
    request: &pb::RemoveTagsFromResourceRequest,
    view: &State,
    _: &mut Admission,
) -> Accepted<pb::EmptyResponse> {
    Ok((
        pb::EmptyResponse {},
        group(request.resource_name(), view)?.without_tags(&request.tag_keys).put(view)?,
    ))
}

/// Finds a group by its name or ARN.
fn group(reference: &str, view: &State) -> Result<Found, ApiError> {
    let name = reference.strip_prefix(&arn("rds", PREFIX, view)).unwrap_or(reference).to_lowercase();
    find(&format!("{PREFIX}{name}"), view).ok_or_else(|| {
        ApiError::new(
            PlaceholderError::SubnetGroupNotFound.into(),
            format!("The DB subnet group '{name:.255}' does not exist."),
        )
    })
}

fn put(
    group: Found,
    description: &str,
    subnets: &[String],
    view: &State,
) -> Accepted<pb::SubnetGroupResponse> {
    let group = group.with("Description", description).with("SubnetIds", &subnets.join(" "));
    Ok((pb::SubnetGroupResponse { group: Some(render(&group, view)) }, group.put(view)?))
}

fn render(group: &Found, view: &State) -> pb::SubnetGroup {
    let subnets = group.get("SubnetIds").unwrap_or_default();
    pb::SubnetGroup {
        name: group.name.strip_prefix(PREFIX).map(str::to_owned),
        description: group.get("Description"),
        arn: Some(arn("rds", &group.name, view)),
        status: Some("Complete".to_owned()),
        subnets: subnets
            .split_whitespace()
            .map(|id| pb::Subnet { subnet_identifier: Some(id.to_owned()) })
            .collect(),
    }
}
