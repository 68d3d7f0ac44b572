//! Applies the commands of quarantine, and records the tasks that findings name.

use std::sync::Arc;

use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::limits::QUARANTINES_PER_HOUR;
use berth_types::ecs::quarantine::{Command, Record, Status};
use berth_types::ecs::task::StopCode;
use berth_types::elbv2::TaskTargetStatus;
use berth_types::events::inbox::{EventPayload, Kind};
use serde_json::json;

use super::{service, task};
use crate::apply::{APPLIED, Context, UNCHANGED};
use crate::command::Reply;
use crate::ecs::view::quarantine::is_stopping;
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let state = &*context.state;
    let is_open = |id: &TaskId| state.quarantine.status(*id).is_some_and(Status::is_open);
    let runs =
        |id: &TaskId| state.task(*id).is_some_and(|task| task.is_running() && state.is_reachable(task));
    match command {
        Command::SetSeverity(severity) => set_severity(context, *severity),
        Command::Replace(id) if is_open(id) => set_status(context, *id, Status::Replacing, ""),
        Command::Decline { task, reason } if is_open(task) => {
            set_status(context, *task, Status::Declined, reason)
        }
        Command::Kill { task: id, survivors } if is_open(id) && survivors.iter().all(runs) => {
            let reason = begin(context, *id);
            let code = StopCode::ServiceSchedulerInitiated;
            task::stop(context, &StopTasks { service: None, tasks: vec![*id], code, reason })?;
        }
        Command::Release(ids) => {
            for id in ids {
                remove_record(context, *id);
            }
        }
        Command::Replace(_) | Command::Decline { .. } | Command::Kill { .. } => return UNCHANGED,
    }
    APPLIED
}

/// Quarantines a task that is about to be stopped, if it was waiting for its replacement. Returns its stop reason.
pub(super) fn on_stop(context: &mut Context<'_>, id: TaskId) -> Option<Arc<str>> {
    (context.state.quarantine.status(id) == Some(Status::Replacing)).then(|| begin(context, id).into())
}

/// Does everything but stop the task, and returns its stop reason.
fn begin(context: &mut Context<'_>, id: TaskId) -> String {
    if let Some(task) = context.state.tasks.get_mut(&id).filter(|task| task.standing.is_some()) {
        // Without this, the task would run on until its requests have drained.
        Arc::make_mut(task).standing = Some(TaskTargetStatus::Released);
    }
    set_status(context, id, Status::Quarantined, "");
    let Some(record) = context.state.quarantine.records.get(&id).cloned() else { return String::new() };
    context.manifest_changed(record.instance);
    format!("Quarantined because of finding {} ({})", record.finding_id, record.finding_type)
}

fn set_severity(context: &mut Context<'_>, severity: Option<u8>) {
    context.state.quarantine.severity = severity;
    if severity.is_none() {
        let records = context.state.quarantine.records.clone();
        for (id, _) in records.iter().filter(|(_, record)| record.status.is_open()) {
            remove_record(context, *id);
        }
    }
}

fn remove_record(context: &mut Context<'_>, id: TaskId) {
    if is_stopping(context.state, id) {
        return;
    }
    let Some(record) = context.state.quarantine.records.remove(&id) else { return };
    match record.status {
        Status::Quarantined => context.manifest_changed(record.instance),
        Status::Replacing => replan(context, id),
        Status::Pending | Status::Declined => {}
    }
}

fn set_status(context: &mut Context<'_>, id: TaskId, status: Status, reason: &str) {
    let Some(record) = context.state.quarantine.records.get_mut(&id) else { return };
    let changes_plans = record.status == Status::Replacing || status != Status::Declined;
    record.status = status;
    record.reason = reason.to_owned();
    record.updated_at = context.now;
    let record = record.clone();

    if changes_plans {
        replan(context, id);
    }
    announce(context, id, &record);
}

/// Wakes the task's service, and invalidates the plans that were made for it so far: one of them may stop the tasks
/// that were counted as survivors.
fn replan(context: &mut Context<'_>, id: TaskId) {
    let Some(task) = context.state.task(id).filter(|task| !task.is_stopped()).cloned() else { return };
    if let Some(key) = task.service()
        && let Ok(service) = context.service_mut(&key)
    {
        service.generation += 1;
        service.steady = false;
    }
    context.task_changed(&task);
}

fn announce(context: &mut Context<'_>, id: TaskId, record: &Record) {
    let (name, what) = match record.status {
        Status::Quarantined => (Some("TASK_QUARANTINED"), "was quarantined"),
        Status::Declined => (Some("QUARANTINE_DECLINED"), "was not quarantined"),
        Status::Pending | Status::Replacing => (None, "will be quarantined when its replacement is healthy,"),
    };
    let Record { cluster, group, finding_id, finding_type, reason, .. } = record;
    let text = format!("{what} after finding {finding_id} ({finding_type}). {reason}");
    let text = text.trim_end();
    match context.state.task(id).and_then(|task| task.service()) {
        Some(key) => {
            service::record_event(context, &key, &format!("(service {}) (task {id}) {text}", key.name))
        }
        None => context.record_event(cluster, None, "task", id.to_string(), format!("task {id} {text}")),
    }

    // A release in which every task has the finding must not flood a chat.
    let is_alike = |other: &&Record| {
        other.is_recent(record.status, context.now) && other.group == *group && other.cluster == *cluster
    };
    let is_flood =
        context.state.quarantine.records.values().filter(is_alike).nth(QUARANTINES_PER_HOUR).is_some();
    if is_flood {
        return;
    }
    let Some(name) = name else { return };

    let reason = format!("Task {id} ({group}) in cluster {cluster} {text}");
    let resources = vec![context.state.scope().task(cluster, id)];
    context.state.events.emit(Kind::Notice, context.revision, context.now, || EventPayload::Notice {
        detail_type: "Quarantine State Change".to_owned(),
        resources,
        detail: json!({"eventName": name, "findingId": finding_id, "group": group, "reason": reason})
            .to_string(),
    });
}

// === impl State ===

impl State {
    /// Hands a task to the planner if its finding is severe enough, and the task has no record yet.
    pub fn consider_quarantine(
        &mut self,
        now: Timestamp,
        id: TaskId,
        severity: u8,
        finding_id: &str,
        finding_type: &str,
    ) {
        let tables = &self.quarantine;
        let is_due = tables.severity.is_some_and(|lowest| severity >= lowest) && tables.status(id).is_none();
        if !is_due {
            return;
        }
        let Some(task) = self.task(id) else { return };

        let record = Record {
            cluster: task.cluster.clone(),
            group: task.group.to_string(),
            instance: task.instance,
            finding_id: finding_id.to_owned(),
            finding_type: finding_type.to_owned(),
            status: Status::Pending,
            reason: String::new(),
            updated_at: now,
        };
        self.quarantine.records.insert(id, record);
    }
}
