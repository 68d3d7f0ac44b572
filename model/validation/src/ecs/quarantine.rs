//! Validates and serves the operations of quarantine.

use std::cmp::Reverse;

use berth_proto::admin::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::quarantine::is_stopping;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::TaskId;
use berth_types::ecs::quarantine::{Command as Step, Record, Status};

use crate::{Accepted, required_text};

/// The lower bounds of GuardDuty's severity levels.
const SEVERITIES: [(&str, Option<u8>); 4] =
    [("OFF", None), ("LOW", Some(1)), ("MEDIUM", Some(4)), ("HIGH", Some(7))];

/// The most records of a response.
const LISTED: usize = 500;

/// Returns the setting, and the records of one finding or, if `finding_id` is empty, of all.
pub fn describe(finding_id: &str, view: &State) -> pb::Quarantine {
    let tables = view.quarantine();
    let mut records: Vec<_> = tables
        .records
        .iter()
        .filter(|(_, it)| finding_id.is_empty() || it.finding_id == finding_id)
        .collect();
    records.sort_by_key(|(_, record)| Reverse(record.updated_at));
    pb::Quarantine {
        severity: SEVERITIES.iter().find(|it| it.1 == tables.severity).map_or("", |it| it.0).to_owned(),
        tasks: records.into_iter().take(LISTED).map(|(id, record)| render(*id, record, view)).collect(),
    }
}

pub fn update(request: &pb::UpdateQuarantineRequest) -> Accepted<()> {
    let found = SEVERITIES.iter().find(|it| it.0 == request.severity);
    let (_, severity) =
        found.ok_or_else(|| ApiError::invalid("severity must be OFF, LOW, MEDIUM or HIGH."))?;
    Ok(((), Command::Quarantine(Step::SetSeverity(*severity))))
}

pub fn release(request: &pb::ReleaseQuarantinedTaskRequest, view: &State) -> Accepted<pb::QuarantinedTask> {
    let prefix = required_text("Task", request.task.rsplit('/').next())?;
    let mut found = view.quarantine().records.iter().filter(|(id, _)| id.to_string().starts_with(prefix));
    let Some((id, record)) = found.next() else {
        return Err(ApiError::new(Exception::ResourceNotFound, "The task has no quarantine record."));
    };
    if found.next().is_some() {
        return Err(ApiError::invalid(format!("The ids of several tasks begin with {prefix}.")));
    }
    if is_stopping(view, *id) {
        return Err(ApiError::invalid(format!(
            "Task {id} may still run, and would get its credentials back. Wait for its host, or deregister container instance {}.",
            record.instance
        )));
    }
    Ok((render(*id, record, view), Command::Quarantine(Step::Release(vec![*id]))))
}

fn render(id: TaskId, record: &Record, view: &State) -> pb::QuarantinedTask {
    let (status, reason) = match record.status {
        Status::Pending => ("PENDING", "It runs until enough other tasks of its service are healthy."),
        Status::Replacing => ("REPLACING", "It runs until its replacement is healthy."),
        Status::Quarantined if is_stopping(view, id) => ("STOPPING", "Its host has not confirmed the kill."),
        Status::Quarantined => ("QUARANTINED", "Its stopped containers are kept on its host."),
        Status::Declined => ("DECLINED", record.reason.as_str()),
    };
    pb::QuarantinedTask {
        task_id: id.to_string(),
        cluster: record.cluster.to_string(),
        group: record.group.clone(),
        container_instance_id: record.instance.to_string(),
        host: view
            .instance(record.instance)
            .map(|it| it.spec.ec2_instance_id().to_owned())
            .unwrap_or_default(),
        finding_id: record.finding_id.clone(),
        finding_type: record.finding_type.clone(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        updated_at: Some(record.updated_at.to_message()),
        expires_at: (record.status == Status::Quarantined).then(|| record.expires_at().to_message()),
    }
}
