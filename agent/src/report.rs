//! The outbox of task reports that are waiting to be sent to a controller.
//!
//! Only the newest report of each task is retained, because a report contains the task's whole state. A report stays
//! until a controller has acknowledged it, so a new session resends the reports that the previous one left
//! unacknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits;

/// The messages that no controller has received yet: task reports, and proposals to stop tasks that are not in the
/// manifest.
#[derive(Debug, Default)]
pub struct Outbox {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<String, Arc<wire::TaskReport>>,
    sent: VecDeque<Sent>,
    sequence: u64,
    candidates: Option<wire::StopCandidates>,
}

#[derive(Debug)]
struct Sent {
    sequence: u64,
    reports: Vec<Arc<wire::TaskReport>>,
}

// === impl Outbox ===

impl Outbox {
    /// Queues reports, which are retained until they are acknowledged.
    pub fn put(&self, reports: Vec<Arc<wire::TaskReport>>) {
        let mut state = self.state.lock();
        reports.into_iter().for_each(|report| state.keep(report));
        drop(state);
        self.changed.notify_one();
    }

    /// Queues the tasks that the agent proposes to stop, replacing any earlier proposal that was not sent yet.
    pub fn offer(&self, generation: u64, task_ids: Vec<String>, services: BTreeMap<String, String>) {
        let candidates =
            (!task_ids.is_empty()).then_some(wire::StopCandidates { generation, task_ids, services });
        self.state.lock().candidates = candidates;
        self.changed.notify_one();
    }

    /// Prepares for a new session: requeues all unacknowledged reports and restarts the sequence numbers at 1.
    pub fn begin_session(&self) {
        let mut state = self.state.lock();
        state.requeue_sent();
        state.sequence = 0;
    }

    /// Requeues all unacknowledged reports. Called when the acknowledgement times out.
    pub fn resend(&self) {
        self.state.lock().requeue_sent();
        self.changed.notify_one();
    }

    /// Returns the next message to send. Returns `None` if nothing is queued or too many messages are unacknowledged.
    pub fn next_message(&self) -> Option<wire::agent_message::Message> {
        let mut state = self.state.lock();
        if let Some(candidates) = state.candidates.take() {
            return Some(wire::agent_message::Message::StopCandidates(candidates));
        }
        if state.waiting.is_empty() || state.sent.len() >= limits::REPORT_MESSAGES_IN_FLIGHT {
            return None;
        }
        let mut reports = Vec::new();
        while reports.len() < limits::REPORTS_PER_MESSAGE {
            let Some((_, report)) = state.waiting.pop_first() else { break };
            reports.push(report);
        }
        state.sequence += 1;
        let sequence = state.sequence;
        let tasks = reports.iter().map(|report| (**report).clone()).collect();
        state.sent.push_back(Sent { sequence, reports });
        Some(wire::agent_message::Message::Reports(wire::Reports { sequence, tasks }))
    }

    /// Acknowledges all messages up to this sequence number. Returns the task id and version of each report in them.
    pub fn acknowledge(&self, sequence: u64) -> Vec<(String, u64)> {
        let mut state = self.state.lock();
        let mut acknowledged = Vec::new();
        while state.sent.front().is_some_and(|sent| sent.sequence <= sequence) {
            let sent = state.sent.pop_front();
            let reports = sent.into_iter().flat_map(|sent| sent.reports);
            acknowledged.extend(reports.map(|report| (report.task_id.clone(), report.version)));
        }
        drop(state);
        // Wake the sender, because the acknowledgement may have made room for more messages.
        self.changed.notify_one();
        acknowledged
    }

    /// Returns whether any sent message is still unacknowledged.
    #[must_use]
    pub fn is_unacknowledged(&self) -> bool {
        !self.state.lock().sent.is_empty()
    }

    /// Returns the number of reports that are queued or unacknowledged.
    #[must_use]
    pub fn backlog(&self) -> usize {
        let state = self.state.lock();
        state.waiting.len() + state.sent.iter().map(|sent| sent.reports.len()).sum::<usize>()
    }

    /// Waits until there may be a message to send.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

// === impl State ===

impl State {
    fn keep(&mut self, report: Arc<wire::TaskReport>) {
        let is_newer = self.waiting.get(&report.task_id).is_none_or(|kept| kept.version < report.version);
        if is_newer {
            self.waiting.insert(report.task_id.clone(), report);
        }
    }

    fn requeue_sent(&mut self) {
        while let Some(sent) = self.sent.pop_front() {
            sent.reports.into_iter().for_each(|report| self.keep(report));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: &str, version: u64) -> Arc<wire::TaskReport> {
        Arc::new(wire::TaskReport { task_id: id.to_owned(), version, ..Default::default() })
    }

    fn next(outbox: &Outbox) -> Option<(u64, Vec<(String, u64)>)> {
        match outbox.next_message()? {
            wire::agent_message::Message::Reports(reports) => {
                let tasks = reports.tasks.into_iter().map(|task| (task.task_id, task.version)).collect();
                Some((reports.sequence, tasks))
            }
            other => panic!("not reports: {other:?}"),
        }
    }

    #[test]
    fn only_the_newest_report_of_a_task_is_sent() {
        let outbox = Outbox::default();
        outbox.put(vec![report("a", 2), report("b", 1)]);
        outbox.put(vec![report("a", 3)]);
        outbox.put(vec![report("a", 1)]);
        assert_eq!(next(&outbox), Some((1, vec![("a".to_owned(), 3), ("b".to_owned(), 1)])));
        assert_eq!(next(&outbox), None);
    }

    #[test]
    fn unacknowledged_reports_are_resent_in_the_next_session() {
        let outbox = Outbox::default();
        outbox.put(vec![report("a", 1)]);
        next(&outbox);
        outbox.put(vec![report("b", 1)]);
        next(&outbox);
        assert_eq!(outbox.acknowledge(1), [("a".to_owned(), 1)]);
        outbox.begin_session();
        assert_eq!(next(&outbox), Some((1, vec![("b".to_owned(), 1)])));
        assert_eq!(outbox.acknowledge(1), [("b".to_owned(), 1)]);
        assert!(!outbox.is_unacknowledged());
        assert_eq!(outbox.backlog(), 0);
    }

    #[test]
    fn a_newer_report_replaces_an_unacknowledged_one() {
        let outbox = Outbox::default();
        outbox.put(vec![report("a", 1)]);
        next(&outbox);
        outbox.put(vec![report("a", 2)]);
        outbox.resend();
        assert_eq!(next(&outbox), Some((2, vec![("a".to_owned(), 2)])));
    }

    #[test]
    fn a_slow_controller_holds_up_reports_but_not_stop_candidates() {
        let outbox = Outbox::default();
        for at in 0..=limits::REPORT_MESSAGES_IN_FLIGHT {
            outbox.put(vec![report(&at.to_string(), 1)]);
            let _ = outbox.next_message();
        }
        assert_eq!(next(&outbox), None);
        outbox.offer(7, vec!["orphan".to_owned()], BTreeMap::new());
        assert!(matches!(outbox.next_message(), Some(wire::agent_message::Message::StopCandidates(_))));
        outbox.acknowledge(1);
        assert!(next(&outbox).is_some());
    }
}
