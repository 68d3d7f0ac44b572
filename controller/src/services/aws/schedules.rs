//! The EventBridge Scheduler handlers.

use berth_proto::schedules::v1 as pb;
use berth_proto::schedules::v1::schedules_server::Schedules;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::schedules::{PRINCIPAL, group_arn};
use berth_validation::schedules::{self as validate, group};
use tonic::Request;

use crate::api::authorization::trusts_service;
use crate::api::client::Client;
use crate::api::handlers::{Handlers, Reply};
use crate::api::tagging::tag_handlers;

pub(crate) mod definition;
mod permissions;
mod reconcile;

impl Schedules for Handlers {
    fn create_schedule(
        &self,
        request: Request<pb::CreateScheduleRequest>,
    ) -> Reply<'_, pb::CreateScheduleResponse> {
        self.decide(
            request,
            |request, view, admission| {
                let decided = validate::create(request, view, admission)?;
                check_target(self, request.target.as_ref(), request.group_name(), view).map(|()| decided)
            },
            |done| Ok(pb::CreateScheduleResponse { schedule_arn: Some(done.subject) }),
        )
    }

    fn update_schedule(
        &self,
        request: Request<pb::UpdateScheduleRequest>,
    ) -> Reply<'_, pb::UpdateScheduleResponse> {
        self.change(
            request,
            |request, view, admission| {
                let accepted = validate::update(request, view, admission)?;
                check_target(self, request.target.as_ref(), request.group_name(), view).map(|()| accepted)
            },
            |arn, _| Ok(pb::UpdateScheduleResponse { schedule_arn: Some(arn) }),
        )
    }

    fn get_schedule(&self, request: Request<pb::GetScheduleRequest>) -> Reply<'_, pb::GetScheduleResponse> {
        self.read(request, |request, view| validate::get(request, view))
    }

    fn list_schedules(
        &self,
        request: Request<pb::ListSchedulesRequest>,
    ) -> Reply<'_, pb::ListSchedulesResponse> {
        self.read(request, |request, view| validate::list(request, view))
    }

    fn delete_schedule(
        &self,
        request: Request<pb::DeleteScheduleRequest>,
    ) -> Reply<'_, pb::DeleteScheduleResponse> {
        self.change(request, validate::delete, |(), _| Ok(pb::DeleteScheduleResponse {}))
    }

    fn create_schedule_group(
        &self,
        request: Request<pb::CreateScheduleGroupRequest>,
    ) -> Reply<'_, pb::CreateScheduleGroupResponse> {
        self.decide(request, group::create, |done| {
            Ok(pb::CreateScheduleGroupResponse { schedule_group_arn: Some(done.subject) })
        })
    }

    fn get_schedule_group(
        &self,
        request: Request<pb::GetScheduleGroupRequest>,
    ) -> Reply<'_, pb::GetScheduleGroupResponse> {
        self.read(request, |request, view| group::get(request, view))
    }

    fn list_schedule_groups(
        &self,
        request: Request<pb::ListScheduleGroupsRequest>,
    ) -> Reply<'_, pb::ListScheduleGroupsResponse> {
        self.read(request, |request, view| group::list(request, view))
    }

    fn delete_schedule_group(
        &self,
        request: Request<pb::DeleteScheduleGroupRequest>,
    ) -> Reply<'_, pb::DeleteScheduleGroupResponse> {
        self.change(request, group::delete, |(), _| Ok(pb::DeleteScheduleGroupResponse {}))
    }

    tag_handlers!(group::change_tags, group::tags_of);
}

fn check_target(
    handlers: &Handlers,
    target: Option<&pb::Target>,
    group: &str,
    view: &State,
) -> Result<(), ApiError> {
    target.map_or(Ok(()), |target| {
        check_call(handlers, target).and_then(|()| check_role(handlers, target, group, view))
    })
}

/// Rejects a universal target whose operation or input is invalid, because every run of the schedule would fail.
fn check_call(handlers: &Handlers, target: &pb::Target) -> Result<(), ApiError> {
    let (Some((service, operation)), Some(client)) =
        (validate::universal(target.arn()), Client::of(handlers))
    else {
        return Ok(());
    };
    let input = serde_json::from_str(target.input()).unwrap_or_else(|_| serde_json::json!({}));
    let errors = match client.schema().field_names(service, &operation) {
        Some(_) => client.schema().unknown_fields(service, &operation, &input),
        None => vec![format!("Berth does not serve the operation {operation} of {service}.")],
    };
    if errors.is_empty() { Ok(()) } else { Err(ApiError::new(Exception::Validation, errors.join(" "))) }
}

/// Rejects a role that the schedule could not assume. Terraform recognises the first sentence of the error message, and
/// retries.
fn check_role(handlers: &Handlers, target: &pb::Target, group: &str, view: &State) -> Result<(), ApiError> {
    let (arn, deployment) = (target.role_arn(), handlers.shared().parts.consensus.view());
    let source_arn = group_arn(view.scope(), validate::group_name(group));
    let reason = match deployment.role(berth_types::access::role_name(arn)) {
        Some(role) if trusts_service(role, PRINCIPAL, &source_arn, &deployment, handlers.shared().now()) => {
            return Ok(());
        }
        Some(_) => format!("The trust policy of {arn} does not allow {PRINCIPAL}."),
        None => format!("The role {arn} does not exist."),
    };
    let text = format!(
        "The execution role you provide must allow AWS EventBridge Scheduler to assume the role. {reason}"
    );
    Err(ApiError::new(Exception::Validation, text))
}
