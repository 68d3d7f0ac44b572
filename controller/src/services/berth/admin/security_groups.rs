//! The admin API's handlers for security groups.

use berth_proto::admin::v1 as pb;
use berth_types::ec2::security_group::{self, SecurityGroup};
use berth_validation::ec2 as validate;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the security group");

pub(super) fn create(
    handlers: &Handlers,
    request: Request<pb::CreateSecurityGroupRequest>,
) -> Reply<'_, pb::CreateSecurityGroupResponse> {
    handlers.change(request, validate::create, |id, view| {
        let security_group = Some(render(view.security_group(&id).ok_or(DELETED_ERROR)?));
        Ok(pb::CreateSecurityGroupResponse { security_group })
    })
}

pub(super) fn change(
    handlers: &Handlers,
    request: Request<pb::ChangeSecurityGroupRequest>,
) -> Reply<'_, pb::ChangeSecurityGroupResponse> {
    let change = |request: &_, view: &_, _: &mut _| validate::change(request, view);
    handlers.change(request, change, |id, view| {
        let security_group = Some(render(view.security_group(&id).ok_or(DELETED_ERROR)?));
        Ok(pb::ChangeSecurityGroupResponse { security_group })
    })
}

pub(super) fn describe(
    handlers: &Handlers,
    request: Request<pb::DescribeSecurityGroupsRequest>,
) -> Reply<'_, pb::DescribeSecurityGroupsResponse> {
    handlers.read(request, |request, view| {
        let security_groups = validate::describe(request, view)?.into_iter().map(render).collect();
        Ok(pb::DescribeSecurityGroupsResponse { security_groups })
    })
}

pub(super) fn delete(
    handlers: &Handlers,
    request: Request<pb::DeleteSecurityGroupRequest>,
) -> Reply<'_, pb::DeleteSecurityGroupResponse> {
    let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
    handlers.change(request, delete, |(), _| Ok(pb::DeleteSecurityGroupResponse {}))
}

fn render(group: &SecurityGroup) -> pb::SecurityGroup {
    pb::SecurityGroup {
        group_id: group.id.clone(),
        name: group.name.clone(),
        description: group.description.clone(),
        ingress: group.ingress.iter().map(security_group::render).collect(),
        egress: group.egress.iter().map(security_group::render).collect(),
    }
}
