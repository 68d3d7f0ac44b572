//! Formats placement explanations, instance drains and rebalancing moves as tables and text.

use berth_proto::scheduler::v1::{Drain, DrainPhase, ExplainResponse, RebalanceResponse, RefusalGroup};

use crate::host_names::HostNames;
use crate::names::short_id;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::terminal;
use crate::time::date_time;

/// Formats a placement explanation: its summary, and the number of instances that rejected the task for each reason.
pub(crate) fn explanation(response: &ExplainResponse) -> String {
    let diagnosis = response.diagnosis.iter().flat_map(super::diagnosis::lines);
    let mut text: String = diagnosis.map(|line| line + "\n").collect();
    text.push_str(&terminal::one_line(&response.summary));
    if !response.groups.is_empty() {
        text.push_str(&format!("\nRejected by {}.", groups(&response.groups)));
    }
    if let Some(recorded) = &response.recorded {
        text.push_str(&format!(
            "\nLast rejected {}: {}; closest {}: {}.",
            date_time(recorded.at.as_ref()),
            groups(&recorded.groups),
            short_id(&recorded.closest_container_instance_arn),
            terminal::one_line(&recorded.closest_detail)
        ));
    }
    text
}

/// Returns a table with one row per container instance, showing whether the task fits there and why not.
pub(crate) fn verdicts(response: &ExplainResponse, hosts: &HostNames) -> Table {
    let mut table = Table::new(&[
        ("HOST", Visibility::Always),
        ("ZONE", Visibility::IfRoom(1)),
        ("RESULT", Visibility::Always),
        ("REASON", Visibility::Wrapped(0)),
    ]);
    for verdict in &response.verdicts {
        let is_chosen = verdict.container_instance_arn == response.chosen_container_instance_arn;
        let answer = match (verdict.reasons.as_slice(), is_chosen) {
            ([], true) => Cell::with_tone("chosen", Tone::Good),
            ([], false) => Cell::from("fits"),
            (_, _) => Cell::with_tone("rejected", Tone::Bad),
        };
        let why: Vec<&str> = verdict.reasons.iter().map(|reason| reason.detail.as_str()).collect();
        table.row([
            hosts.get(&verdict.container_instance_arn).into(),
            verdict.availability_zone.as_str().into(),
            answer,
            why.join("; ").into(),
        ]);
    }
    table
}

/// Returns a table with one row per task that blocks a drain, and one row for each drain that no task blocks.
pub(crate) fn drains(drains: &[Drain], hosts: &HostNames) -> Table {
    let mut table = Table::new(&[
        ("HOST", Visibility::Always),
        ("PHASE", Visibility::Always),
        ("DEADLINE", Visibility::IfRoom(2)),
        ("REMAINING", Visibility::IfRoom(1)),
        ("TASK", Visibility::Always),
        ("SERVICE", Visibility::IfRoom(1)),
        ("WAITING FOR", Visibility::Wrapped(0)),
    ]);
    for drain in drains {
        let left = format!("{}/{}", drain.blockers.len(), drain.tasks_at_start);
        let row = |task: &str, service: &str, reason: &str| {
            [
                hosts.get(&drain.container_instance_arn).into(),
                phase(drain.phase()),
                date_time(drain.deadline.as_ref()).into(),
                left.as_str().into(),
                short_id(task).into(),
                service.into(),
                reason.into(),
            ]
        };
        if drain.blockers.is_empty() {
            table.row(row("", "", ""));
        }
        for blocker in &drain.blockers {
            table.row(row(&blocker.task_arn, &blocker.service, &blocker.reason));
        }
    }
    table
}

/// Returns a table with one row per task that rebalancing moves.
pub(crate) fn moves(response: &RebalanceResponse, hosts: &HostNames) -> Table {
    let mut table = Table::new(&[
        ("SERVICE", Visibility::Always),
        ("TASK", Visibility::Always),
        ("FROM", Visibility::Always),
        ("TO", Visibility::Always),
        ("REASON", Visibility::Wrapped(0)),
    ]);
    let place = |arn: &str, zone: &str| match zone {
        "" => hosts.get(arn).to_owned(),
        zone => format!("{} ({zone})", hosts.get(arn)),
    };
    for one in &response.moves {
        table.row([
            one.service.as_str().into(),
            short_id(&one.task_arn).into(),
            place(&one.from_container_instance_arn, &one.from_availability_zone).into(),
            place(&one.to_container_instance_arn, &one.to_availability_zone).into(),
            one.reason.as_str().into(),
        ]);
    }
    table
}

/// Formats the number of instances per rejection reason, such as `5 instances: memory; 2: port 8080 taken`.
fn groups(groups: &[RefusalGroup]) -> String {
    let one = |(place, group): (usize, &RefusalGroup)| match (place, group.instances) {
        (0, 1) => format!("1 instance: {}", group.reason),
        (0, instances) => format!("{instances} instances: {}", group.reason),
        (_, instances) => format!("{instances}: {}", group.reason),
    };
    groups.iter().enumerate().map(one).collect::<Vec<_>>().join("; ")
}

fn phase(phase: DrainPhase) -> Cell {
    match phase {
        DrainPhase::Draining => Cell::with_tone("DRAINING", Tone::Busy),
        DrainPhase::Done => Cell::with_tone("DONE", Tone::Good),
        DrainPhase::Lost => Cell::with_tone("LOST", Tone::Bad),
        DrainPhase::NotDraining => Cell::with_tone("NOT DRAINING", Tone::Quiet),
        DrainPhase::Unspecified => Cell::from(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_are_counted_on_one_line() {
        let group = |reason: &str, instances| RefusalGroup { reason: reason.to_owned(), instances };
        let all = [group("memory", 5), group("port 8080 taken", 2)];
        assert_eq!(groups(&all), "5 instances: memory; 2: port 8080 taken");
        assert_eq!(groups(&[group("cpu", 1)]), "1 instance: cpu");
    }
}
