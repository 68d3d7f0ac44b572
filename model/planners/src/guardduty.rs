//! Plans what follows from time and coverage: events for repeats and gaps, and the deletion of old findings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::command::Command;
use berth_state::guardduty::view::coverage::{self, Status};
use berth_state::guardduty::view::needs_sensor;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::guardduty::limits::{EVENTS_PER_COMMAND, RETENTION, SHORTEST_GAP, SILENCE};
use berth_types::guardduty::{Action, CoverageChange, SensorStatus};

use crate::Plan;

/// Plans the events that are due in a region. The reconciler calls it every few seconds.
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let (tables, mut plan) = (view.guardduty(), Plan::default());
    let Some(detector) = &tables.detector else { return plan };
    let due =
        tables.findings().filter(|it| it.has_unsent_repeats && now.since(it.sent_at) >= detector.frequency());
    let due: Vec<String> = due.take(EVENTS_PER_COMMAND).map(|finding| finding.id.clone()).collect();
    if !due.is_empty() {
        plan.commands.push(Command::on_detector(detector, Action::Publish(due)));
    }
    let changes = coverage_changes(view, now);
    if !changes.is_empty() {
        plan.commands.push(Command::on_detector(detector, Action::SetCoverage(changes)));
    }
    plan
}

/// Plans the deletion of old findings, and of the sensors of deleted instances.
pub fn expire(view: &State, now: Timestamp) -> Plan {
    let (tables, before) = (view.guardduty(), now.minus(RETENTION));
    let is_due = tables.findings().any(|it| it.updated_at < before)
        || tables.sensors.keys().any(|id| view.instance(*id).is_none());
    let command = tables
        .detector
        .as_deref()
        .filter(|_| is_due)
        .map(|it| Command::on_detector(it, Action::Expire(before)));
    Plan { commands: command.into_iter().collect(), ..Plan::default() }
}

/// Records that the sensors of `silent` hosts are out of reach. The state alone would not show it, because no host is
/// declared lost while all are silent. The agent's next session replaces the status.
pub fn silence(view: &State, silent: &BTreeMap<InstanceId, Duration>) -> Plan {
    let Some(detector) = view.guardduty().monitoring() else { return Plan::default() };
    let status = SensorStatus { failure: Some(coverage::DISCONNECTED.to_owned()), ..SensorStatus::default() };
    let hosts = silent.iter().filter(|(_, since)| **since >= SILENCE).map(|(id, _)| *id);
    let hosts = hosts.filter(|id| {
        view.instance(*id).is_some_and(|instance| instance.has_agent())
            && view.guardduty().sensor_status(*id) != Some(&status)
            && needs_sensor(view, *id)
    });
    let report = |instance| {
        Command::on_detector(
            detector,
            Action::Report { instance, status: Some(status.clone()), batch: None, occurrences: Vec::new() },
        )
    };
    Plan { commands: hosts.take(EVENTS_PER_COMMAND).map(report).collect(), ..Plan::default() }
}

fn coverage_changes(view: &State, now: Timestamp) -> Vec<CoverageChange> {
    let (gaps, resources) = (&view.guardduty().gaps, coverage::resources(view, now));
    let changed = resources.iter().filter(|resource| match gaps.get(&resource.arn) {
        Some(since) => resource.status == Status::Healthy && now.since(*since) >= SHORTEST_GAP,
        None => resource.status == Status::Gap,
    });
    let changed = changed.map(|resource| CoverageChange {
        arn: resource.arn.clone(),
        is_healthy: resource.status == Status::Healthy,
        detail: Some(resource.event(view, now).to_string()),
    });
    let monitored: BTreeSet<&String> =
        resources.iter().filter(|it| it.status != Status::Excluded).map(|it| &it.arn).collect();
    let gone = gaps.keys().filter(|arn| !monitored.contains(arn));
    let gone = gone.map(|arn| CoverageChange { arn: arn.clone(), is_healthy: true, detail: None });
    changed.chain(gone).take(EVENTS_PER_COMMAND).collect()
}
