//! Batches an agent's task reports and proposes them to the Raft log.
//!
//! While one proposal is in flight, further reports accumulate, and only the newest report of each task is retained. A
//! busy instance thus needs few log entries, and a slow log delays only the acknowledgement.

use std::collections::BTreeMap;

use berth_proto::agent::v1 as pb;
use berth_raft::proposer::{ProposeError, Proposer};
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::task::Task;
use berth_validation::ecs::report::observed;

use crate::limits::REPORTS_PER_COMMAND;

/// The task reports that are not proposed yet, and the sequence number to acknowledge once they are committed.
#[derive(Debug, Default)]
pub(super) struct PendingReports {
    tasks: BTreeMap<TaskId, TaskReport>,
    sequence: u64,
}

/// A command with task reports, and the acknowledgement to send to the agent once it is applied.
#[derive(Debug)]
pub(super) struct Batch {
    /// The command to propose, or `None` if the reports contain nothing new.
    pub(super) command: Option<Command>,
    /// The sequence number up to which the agent's reports can be acknowledged, or 0 for no acknowledgement.
    pub(super) sequence: u64,
}

/// Proposes task reports, and retries once if the outcome is unknown. Without the retry, a leader change would end the
/// sessions of all busy hosts at once. Reports have versions, so proposing them twice is safe.
pub(super) async fn commit(proposer: &Proposer, reports: Command) -> Result<(), ProposeError> {
    match proposer.propose(reports.clone()).await {
        Err(ProposeError::Unknown) => proposer.propose(reports).await.map(drop),
        result => result.map(drop),
    }
}

// === impl PendingReports ===

impl PendingReports {
    /// Adds the reports of one message. Each invalid report is logged and dropped.
    pub(super) fn add(&mut self, sequence: u64, reports: &[pb::TaskReport]) {
        self.sequence = self.sequence.max(sequence);
        // Version 0 means that the agent has received the task but has nothing to report yet.
        for report in reports.iter().filter(|report| report.version > 0) {
            match observed(report) {
                Ok(report) => self.add_one(report),
                Err(error) => {
                    tracing::warn!(task = report.task_id, %error, "an agent sent an invalid report")
                }
            }
        }
    }

    fn add_one(&mut self, report: TaskReport) {
        let newest = self.tasks.entry(report.task).or_insert_with(|| report.clone());
        if report.observed.report_version > newest.observed.report_version {
            *newest = report;
        }
    }

    /// Returns whether there is nothing to propose and nothing to acknowledge.
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.sequence == 0
    }

    /// Takes as many pending task reports as fit into one Raft command. Reports that would not change the stored task
    /// are dropped.
    pub(super) fn take(&mut self, instance: InstanceId, state: &State) -> Batch {
        let mut reports = Vec::new();
        while let Some((id, report)) = self.tasks.pop_first() {
            let is_newer = |task: &Task| {
                !task.is_stopped() && report.observed.report_version > task.observed.report_version
            };
            if state.task(id).is_some_and(|task| is_newer(task)) {
                reports.push(report);
            }
            if reports.len() == REPORTS_PER_COMMAND {
                break;
            }
        }

        // Acknowledge only with the last batch, so that the agent resends any reports that may have been lost.
        let sequence = if self.tasks.is_empty() { std::mem::take(&mut self.sequence) } else { 0 };
        let command = (!reports.is_empty()).then_some(Command::ReportTasks { instance, reports });
        Batch { command, sequence }
    }
}
