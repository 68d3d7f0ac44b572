//! Validates the `accessLogConfiguration` of Service Connect.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;

use crate::logs::create_for_container;
use crate::logs::event::check_stream;
use crate::{Admission, required_text, unsupported};

/// Returns the command that creates the log group, if one is needed.
pub(super) fn check(
    given: &pb::ServiceConnectConfiguration,
    view: &State,
    admission: &mut Admission,
) -> Result<Option<Command>, ApiError> {
    let Some(access) = given.access_log_configuration else { return Ok(None) };
    enums::member::<pb::ServiceConnectAccessLoggingFormat>("format", access.format)?
        .ok_or_else(|| ApiError::invalid("accessLogConfiguration needs a format."))?;
    enums::member::<pb::ServiceConnectIncludeQueryParameters>(
        "includeQueryParameters",
        access.include_query_parameters,
    )?;
    // Source: ECS API, `ServiceConnectAccessLogConfiguration`.
    let log = given.log_configuration.as_ref();
    let log = log.ok_or_else(|| ApiError::invalid("accessLogConfiguration needs a logConfiguration."))?;
    if log.log_driver() != pb::LogDriver::Awslogs {
        return Err(unsupported("accessLogConfiguration with a log driver other than awslogs"));
    }
    let option = |name: &str| log.options.get(name).map(String::as_str).filter(|text| !text.is_empty());
    let reworded = |error: ApiError| ApiError::invalid(error.message);
    if let Some(prefix) = option("awslogs-stream-prefix") {
        check_stream(prefix).map_err(reworded)?;
    }
    let group = required_text("awslogs-group", option("awslogs-group"))?;
    let creates = option("awslogs-create-group").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    if !creates || view.log_group(group).is_some() {
        return Ok(None);
    }
    create_for_container(group, view, admission).map(|((), command)| Some(command)).map_err(reworded)
}
