//! Orders the lines of several containers by time, and keeps the lines of a traceback together.
//!
//! The lines of one container never change their order.

use std::collections::{BTreeMap, VecDeque};

use berth_proto::agent::v1::LogChunk;

use crate::time::unix_ms;

/// A line can continue the one before it if it follows within this time.
const GAP_MS: i64 = 250;
/// An entry ends after this time, so that a container that indents everything does not hold back the others.
const ENTRY_MS: i64 = 1_000;
/// What a waiting line takes in memory besides its text.
const LINE_OVERHEAD_BYTES: usize = 256;

/// The lines that wait for their turn.
#[derive(Debug, Default)]
pub(crate) struct Merge {
    /// The lines of each container, with their numbers in order of arrival. No queue is empty.
    queues: BTreeMap<Container, VecDeque<(u64, LogChunk)>>,
    arrivals: u64,
    bytes: usize,
    entry: Option<Entry>,
}

/// A task's id and a container's name.
type Container = (String, String);

/// The lines that were taken last, if they belong together.
#[derive(Debug)]
struct Entry {
    container: Container,
    began_ms: i64,
    last_ms: i64,
    /// Whether the last line was indented or empty. Python names the exception only after its frames.
    is_open: bool,
}

/// Returns the time of a line. One without a time comes before all others.
pub(super) fn time_ms(line: &LogChunk) -> i64 {
    line.time.as_ref().map_or(i64::MIN, unix_ms)
}

// === impl Merge ===

impl Merge {
    pub(crate) fn push(&mut self, line: LogChunk) {
        self.arrivals += 1;
        self.bytes += line.bytes.len() + LINE_OVERHEAD_BYTES;
        let container = (line.task_id.clone(), line.container.clone());
        self.queues.entry(container).or_default().push_back((self.arrivals, line));
    }

    /// Takes the next line, if it is certain which that is. All lines before `known_until_ms` must have been pushed.
    pub(crate) fn pop(&mut self, known_until_ms: i64) -> Option<LogChunk> {
        let continued = self.entry.as_ref().filter(|entry| {
            let next = self.queues.get(&entry.container).and_then(VecDeque::front);
            next.is_some_and(|(_, line)| entry.is_continued_by(line))
        });
        let oldest = || {
            let rank =
                |lines: &VecDeque<(u64, LogChunk)>| lines.front().map(|(number, it)| (time_ms(it), *number));
            self.queues.iter().min_by_key(|(_, lines)| rank(lines)).map(|(container, _)| container)
        };
        let container = continued.map(|entry| &entry.container).or_else(oldest)?.clone();
        let began_ms = continued.map(|entry| entry.began_ms);
        let lines = self.queues.get_mut(&container)?;
        // The line's continuation has to be here before the line is taken.
        let (_, line) =
            lines.pop_front_if(|(_, line)| time_ms(line).saturating_add(GAP_MS) <= known_until_ms)?;
        if lines.is_empty() {
            self.queues.remove(&container);
        }
        self.bytes -= line.bytes.len() + LINE_OVERHEAD_BYTES;
        let (last_ms, is_open) = (time_ms(&line), is_indented(&line));
        self.entry = Some(Entry { container, began_ms: began_ms.unwrap_or(last_ms), last_ms, is_open });
        Some(line)
    }

    /// Returns the memory that the waiting lines take.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

// === impl Entry ===

impl Entry {
    fn is_continued_by(&self, line: &LogChunk) -> bool {
        let at = time_ms(line);
        let is_soon = at.saturating_sub(self.last_ms) < GAP_MS && at.saturating_sub(self.began_ms) < ENTRY_MS;
        let has_cause =
            [b"Caused by".as_slice(), b"Traceback "].iter().any(|start| line.bytes.starts_with(start));
        is_soon && (self.is_open || has_cause || is_indented(line))
    }
}

fn is_indented(line: &LogChunk) -> bool {
    line.bytes.first().is_none_or(u8::is_ascii_whitespace)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::logs) fn chunk(task: &str, at_ms: i64, text: &str) -> LogChunk {
        let nanos = i32::try_from(at_ms % 1_000 * 1_000_000).unwrap();
        let time = Some(prost_types::Timestamp { seconds: at_ms / 1_000, nanos });
        LogChunk { task_id: task.to_owned(), time, bytes: text.into(), ..LogChunk::default() }
    }

    fn merged(lines: impl IntoIterator<Item = LogChunk>) -> Vec<String> {
        let mut merge = Merge::default();
        lines.into_iter().for_each(|line| merge.push(line));
        let show = |line: LogChunk| format!("{}{}", line.task_id, String::from_utf8_lossy(&line.bytes));
        std::iter::from_fn(|| merge.pop(i64::MAX)).map(show).collect()
    }

    #[test]
    fn lines_are_ordered_by_time() {
        let lines = [chunk("a", 1, "1"), chunk("a", 3, "3"), chunk("b", 2, "2"), chunk("b", 4, "4")];
        assert_eq!(merged(lines), ["a1", "b2", "a3", "b4"]);
    }

    #[test]
    fn simultaneous_tracebacks_do_not_alternate() {
        let traceback = [
            "Traceback (most recent call last):",
            "  File x",
            "    f()",
            "KeyError",
            "",
            "During it",
            "",
            "Traceback :",
        ];
        let of =
            |task, offset| (0_i64..).zip(traceback).map(move |(at, text)| chunk(task, at * 2 + offset, text));
        let expected = ["a", "b"].into_iter().flat_map(|task| traceback.map(|text| format!("{task}{text}")));
        assert_eq!(merged(of("a", 0).chain(of("b", 1))), Vec::from_iter(expected));
    }

    #[test]
    fn a_container_that_indents_everything_lets_others_in() {
        let lines = merged((0..100).map(|at| chunk("a", at * 100, " x")).chain([chunk("b", 50, "y")]));
        assert_eq!(lines.iter().position(|line| line == "by"), Some(10));
    }

    #[test]
    fn a_line_waits_until_nothing_can_precede_or_continue_it() {
        let mut merge = Merge::default();
        merge.push(chunk("a", 1_000, "x"));
        assert!(merge.pop(1_001).is_none());
        assert!(merge.pop(1_000 + GAP_MS).is_some());
        assert_eq!(merge.bytes(), 0);
    }
}
