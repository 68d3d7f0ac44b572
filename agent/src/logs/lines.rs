//! Converts the runtime's log records to events. Joins the fragments of a line, and the lines of a multi-line event.
//! Gives each event a position that stays the same if the log is read again.

use berth_proto::agent::v1 as wire;
use berth_types::core::arn::fnv128;
use regex::Regex;

use crate::limits::LOG_EVENT_BYTES;
use crate::runtime::LogRecord;

const NANOS_PER_MILLI: i64 = 1_000_000;
/// The bit of an event's `origin` that is set for standard error and clear for standard output.
const SOURCE_BIT: u32 = 32;

/// A line or a multi-line event that is still being assembled.
#[derive(Debug)]
struct PartialEvent {
    at_ns: i64,
    /// An index that distinguishes log lines with the same timestamp.
    index: u64,
    is_stderr: bool,
    /// The number of events that were already split off this line.
    part: u64,
    bytes: Vec<u8>,
}

/// Assembles the log events of one container. Its input must start at the beginning of a line.
#[derive(Debug)]
pub(super) struct LineAssembler {
    runtime_id: String,
    first_line: Option<Regex>,
    /// The incomplete lines of standard output and standard error.
    partial: [Option<PartialEvent>; 2],
    /// A multi-line event that may still get more lines.
    pending: Option<PartialEvent>,
    /// Whether lines are being skipped because they belong to an event that began before the read position.
    is_skipping: bool,
    /// For standard output and standard error: the last timestamp, and the index of the last line with that timestamp.
    last_timestamps: [(i64, u64); 2],
}

/// Whether an event was written to standard error.
pub(super) const fn is_stderr(event: &wire::ContainerLogEvent) -> bool {
    event.origin >> SOURCE_BIT & 1 == 1
}

// === impl PartialEvent ===

impl PartialEvent {
    /// Truncates the line to the maximum event size and returns the remainder, which becomes the next event.
    fn split(&mut self) -> Self {
        let is_inside = |at: &usize| self.bytes.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
        // A UTF-8 character has at most four bytes. If there is no boundary in that range, the text is not valid UTF-8.
        let end = (LOG_EVENT_BYTES - 3..=LOG_EVENT_BYTES).rev().find(|at| !is_inside(at));
        let bytes = self.bytes.split_off(end.unwrap_or(LOG_EVENT_BYTES));
        Self { part: self.part + 1, bytes, ..*self }
    }
}

// === impl LineAssembler ===

impl LineAssembler {
    /// Creates an assembler of log lines into events. Set `is_skipping` if the first lines may belong to a multi-line
    /// event that was already sent.
    pub(super) fn new(runtime_id: &str, first_line: Option<Regex>, is_within: bool) -> Self {
        Self {
            runtime_id: runtime_id.to_owned(),
            is_skipping: is_within && first_line.is_some(),
            first_line,
            partial: [None, None],
            pending: None,
            last_timestamps: [(i64::MIN, 0); 2],
        }
    }

    /// Consumes a log record, and appends the events that it completes to `events`.
    pub(super) fn push(&mut self, record: LogRecord, events: &mut Vec<wire::ContainerLogEvent>) {
        let source = usize::from(record.is_stderr);
        let line = match self.partial[source].take() {
            Some(mut line) => {
                line.bytes.extend_from_slice(&record.bytes);
                line
            }
            None => {
                let (at_ns, count) = &mut self.last_timestamps[source];
                *count = if *at_ns == record.at_ns { *count + 1 } else { 0 };
                *at_ns = record.at_ns;
                let (index, bytes) = (*count, record.bytes.to_vec());
                PartialEvent { at_ns: record.at_ns, index, is_stderr: record.is_stderr, part: 0, bytes }
            }
        };
        let mut line = line;
        while line.bytes.len() > LOG_EVENT_BYTES {
            let rest = line.split();
            self.line(std::mem::replace(&mut line, rest), events);
        }
        if line.bytes.ends_with(b"\n") {
            self.line(line, events);
        } else {
            self.partial[source] = Some(line);
        }
    }

    /// Emits all incomplete lines and events. Called after a timeout and at the end of the log.
    pub(super) fn flush(&mut self, events: &mut Vec<wire::ContainerLogEvent>) {
        for source in 0..self.partial.len() {
            if let Some(line) = self.partial[source].take() {
                self.line(line, events);
            }
        }
        if let Some(event) = self.pending.take() {
            self.finish(&event, events);
        }
    }

    /// Returns whether an incomplete line or event is waiting for more data.
    pub(super) fn is_waiting(&self) -> bool {
        self.pending.is_some() || self.partial.iter().any(Option::is_some)
    }

    fn line(&mut self, line: PartialEvent, events: &mut Vec<wire::ContainerLogEvent>) {
        let Some(first_line) = &self.first_line else {
            self.finish(&line, events);
            return;
        };
        let is_first = first_line.is_match(&String::from_utf8_lossy(&line.bytes));
        self.is_skipping &= !is_first;
        if self.is_skipping {
            return;
        }
        match &mut self.pending {
            Some(event) if !is_first && event.bytes.len() + line.bytes.len() <= LOG_EVENT_BYTES => {
                event.bytes.extend(line.bytes);
            }
            pending => {
                if let Some(event) = pending.replace(line) {
                    self.finish(&event, events);
                }
            }
        }
    }

    /// Emits an event, split into several if it is too long. An empty line produces no event.
    fn finish(&self, event: &PartialEvent, events: &mut Vec<wire::ContainerLogEvent>) {
        let text = String::from_utf8_lossy(&event.bytes);
        let mut rest = text.trim_end_matches(['\n', '\r']);
        for part in event.part.. {
            if rest.is_empty() {
                return;
            }
            let mut end = rest.len().min(LOG_EVENT_BYTES);
            while !rest.is_char_boundary(end) {
                end -= 1;
            }
            events.push(wire::ContainerLogEvent {
                timestamp_ms: event.at_ns.div_euclid(NANOS_PER_MILLI),
                order: event.at_ns.max(0).unsigned_abs(),
                origin: self.origin(event, part),
                message: rest[..end].to_owned(),
            });
            rest = &rest[end..];
        }
    }

    /// Computes `origin`, a tie-breaker in an event's position in the log. The value is the same every time the event
    /// is read. Among events with the same timestamp and output stream, it increases in write order.
    fn origin(&self, event: &PartialEvent, part: u64) -> u64 {
        let whose = fnv128(self.runtime_id.as_bytes()) & 0xffff_ffff;
        let whose = u64::try_from(whose).unwrap_or_default();
        (event.index & 0xffff) << 48
            | (part & 0x7fff) << 33
            | u64::from(event.is_stderr) << SOURCE_BIT
            | whose
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn record(at_ns: i64, text: &str) -> LogRecord {
        LogRecord {
            is_stderr: false,
            at_ns,
            bytes: Bytes::copy_from_slice(text.as_bytes()),
            is_after_gap: false,
        }
    }

    fn events(line_assembler: &mut LineAssembler, records: Vec<LogRecord>) -> Vec<wire::ContainerLogEvent> {
        let mut events = Vec::new();
        records.into_iter().for_each(|record| line_assembler.push(record, &mut events));
        line_assembler.flush(&mut events);
        events
    }

    fn messages(events: &[wire::ContainerLogEvent]) -> Vec<&str> {
        events.iter().map(|event| event.message.as_str()).collect()
    }

    #[test]
    fn line_fragments_are_joined_separately_for_stdout_and_stderr() {
        let mut lines = LineAssembler::new("c", None, false);
        let stderr = LogRecord { is_stderr: true, ..record(3_000_000, "wrong\n") };
        let records =
            vec![record(1_000_000, "one "), stderr, record(2_000_000, "line\r\n"), record(4_000_000, "\n")];
        let events = events(&mut lines, records);
        assert_eq!(messages(&events), ["wrong", "one line"]);
        assert_eq!([&events[0], &events[1]].map(is_stderr), [true, false]);
        assert_eq!((events[1].timestamp_ms, events[1].order), (1, 1_000_000));
    }

    #[test]
    fn lines_without_a_timestamp_join_the_previous_event() {
        let pattern = Regex::new(r"^\d+ ").unwrap();
        let text = ["1 first\n", "  at a\n", "  at b\n", "2 second\n"];
        let records = |from: usize| {
            text.iter()
                .enumerate()
                .skip(from)
                .map(|(at, line)| record(i64::try_from(at).unwrap(), line))
                .collect()
        };
        let all = events(&mut LineAssembler::new("c", Some(pattern.clone()), false), records(0));
        assert_eq!(messages(&all), ["1 first\n  at a\n  at b", "2 second"]);
        let rest = events(&mut LineAssembler::new("c", Some(pattern), true), records(1));
        assert_eq!(messages(&rest), ["2 second"], "the rest of an event that was sent is not another");
        assert_eq!(rest[0], all[1], "the same event, whenever it is read");
    }

    #[test]
    fn lines_with_the_same_timestamp_are_distinct_ordered_events() {
        let records = || vec![record(5, "a\n"), record(5, "b\n"), record(5, "a\n")];
        let first = events(&mut LineAssembler::new("c", None, false), records());
        assert!(first.windows(2).all(|pair| pair[0].origin < pair[1].origin));
        assert_eq!(first, events(&mut LineAssembler::new("c", None, false), records()));
        assert_ne!(first, events(&mut LineAssembler::new("d", None, false), records()));
    }

    #[test]
    fn an_overlong_line_is_split_into_several_events() {
        let long = "\u{e4}".repeat(LOG_EVENT_BYTES);
        let events =
            events(&mut LineAssembler::new("c", None, false), vec![record(5, &long), record(6, "\n")]);
        assert!(events[0].message.len() > LOG_EVENT_BYTES - 4, "as much as fits");
        assert!(events.len() > 1 && events.iter().all(|event| event.message.len() <= LOG_EVENT_BYTES));
        assert_eq!(messages(&events).concat(), long);
        assert!(events.windows(2).all(|pair| pair[0].origin < pair[1].origin));
    }

    /// The runtime splits a line into fragments of 16 KiB.
    #[test]
    fn a_long_fragmented_line_becomes_full_events_and_a_remainder() {
        let piece = "x".repeat(16 << 10);
        let pieces = (0..40).map(|at| record(at, &piece)).chain([record(40, "end\n")]).collect();
        let events = events(&mut LineAssembler::new("c", None, false), pieces);
        let lengths: Vec<usize> = events.iter().map(|event| event.message.len()).collect();
        assert!(lengths[..lengths.len() - 1].iter().all(|length| *length == LOG_EVENT_BYTES), "{lengths:?}");
        assert_eq!(lengths.iter().sum::<usize>(), 40 * piece.len() + 3);
        assert!(events.windows(2).all(|pair| pair[0].origin < pair[1].origin));
    }
}
