//! The bounded buffer in which access log lines wait until a controller has stored them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use berth_proto::traffic::v1::AccessLogLine;
use parking_lot::Mutex;

use crate::limits;

/// The buffer of undelivered access log lines, by load balancer ARN.
#[derive(Debug, Default)]
pub(crate) struct AccessLogBuffer {
    pending: Mutex<PendingLines>,
    /// The number of lines that were dropped because the buffer was full.
    pub(crate) dropped: AtomicU64,
}

#[derive(Debug, Default)]
struct PendingLines {
    lines: BTreeMap<String, VecDeque<AccessLogLine>>,
    bytes: usize,
    written: u64,
    /// The load balancer whose access log lines were most recently taken from the buffer.
    last_taken: String,
}

// === impl AccessLogBuffer ===

impl AccessLogBuffer {
    /// Buffers an access log line. If the buffer is full, drops the newest line of the load balancer that has the most
    /// lines. Dropped lines are counted, and the count is logged later.
    pub(crate) fn write(&self, balancer: &str, at_ms: i64, text: String) {
        let mut waiting = self.pending.lock();
        while waiting.bytes + text.len() > limits::ACCESS_LOG_BYTES {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            let own = waiting.lines.get(balancer).map_or(0, VecDeque::len);
            let longest = waiting.lines.values_mut().max_by_key(|lines| lines.len());
            let dropped = longest.filter(|lines| lines.len() > own + 1).and_then(VecDeque::pop_back);
            let Some(dropped) = dropped else { return };
            waiting.bytes -= dropped.text.len();
        }
        waiting.bytes += text.len();
        waiting.written += 1;
        let line = AccessLogLine { at_ms, order: waiting.written, text };
        match waiting.lines.get_mut(balancer) {
            Some(lines) => lines.push_back(line),
            None => drop(waiting.lines.insert(balancer.to_owned(), [line].into())),
        }
    }

    /// Removes and returns a batch of lines of one load balancer. Load balancers take turns, so that one with many lines,
    /// or whose lines cannot be stored, does not hold up the others.
    pub(crate) fn take(&self) -> Option<(String, Vec<AccessLogLine>)> {
        let mut waiting = self.pending.lock();
        let next = waiting.lines.keys().find(|balancer| **balancer > waiting.last_taken);
        let balancer = next.or_else(|| waiting.lines.keys().next())?.clone();
        let lines = waiting.lines.get_mut(&balancer)?;
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(line) = lines.pop_front() {
            bytes += line.text.len();
            taken.push(line);
            if bytes >= limits::ACCESS_LOG_BATCH_BYTES || taken.len() >= limits::ACCESS_LOG_BATCH {
                break;
            }
        }
        if lines.is_empty() {
            waiting.lines.remove(&balancer);
        }
        waiting.last_taken.clone_from(&balancer);
        waiting.bytes -= bytes;
        Some((balancer, taken))
    }

    /// Returns undelivered lines to the front of the buffer.
    pub(crate) fn put_back(&self, balancer: String, lines: Vec<AccessLogLine>) {
        let mut waiting = self.pending.lock();
        waiting.bytes += lines.iter().map(|line| line.text.len()).sum::<usize>();
        let all = waiting.lines.entry(balancer).or_default();
        lines.into_iter().rev().for_each(|line| all.push_front(line));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.lock().lines.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_in_order_and_the_buffer_is_bounded() {
        let lines = AccessLogBuffer::default();
        for text in ["1", "2", "3"] {
            lines.write("b", 7, text.to_owned());
        }
        let (balancer, taken) = lines.take().expect("lines are buffered");
        assert_eq!((taken.len(), lines.is_empty()), (3, true));
        lines.write("b", 8, "4".to_owned());
        lines.put_back(balancer, taken);
        let texts = |lines: &AccessLogBuffer| {
            let taken = lines.take().map(|(_, lines)| lines).unwrap_or_default();
            taken.into_iter().map(|line| (line.order, line.text)).collect::<Vec<_>>()
        };
        let expected = [(1, "1"), (2, "2"), (3, "3"), (4, "4")].map(|(order, text)| (order, text.to_owned()));
        assert_eq!(texts(&lines), expected);
        let long = "x".repeat(limits::ACCESS_LOG_BYTES / 4);
        (0..6).for_each(|_| lines.write("b", 9, long.clone()));
        assert_eq!((lines.dropped.load(Ordering::Relaxed), texts(&lines).len()), (2, 1));
    }

    #[test]
    fn a_busy_load_balancer_takes_neither_all_of_the_buffer_nor_every_turn() {
        let (lines, long) = (AccessLogBuffer::default(), "x".repeat(limits::ACCESS_LOG_BYTES / 4));
        (0..4).for_each(|_| lines.write("busy", 7, long.clone()));
        lines.write("quiet", 7, "1".to_owned());
        let turns: Vec<String> = std::iter::from_fn(|| lines.take()).map(|(balancer, _)| balancer).collect();
        assert_eq!(turns, ["busy", "quiet", "busy", "busy"]);
        assert_eq!(lines.dropped.load(Ordering::Relaxed), 1);
    }
}
