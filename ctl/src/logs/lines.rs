//! Splits log chunks into lines, and prefixes each line with its task and container.

use std::collections::BTreeMap;
use std::io::{self, Write};

use berth_proto::agent::v1::{LogChunk, LogSource};
use serde::Serialize;

use crate::failure::Failure;
use crate::names::short_id;
use crate::output::{Format, Output, TextStyle};

/// The prefix of each log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefix {
    /// Log lines get no prefix. Used when they all come from one container.
    None,
    /// Log lines are prefixed with the container name. Used for a single task with several containers.
    Container,
    /// The task ID and the container name.
    Task,
    /// The output is not split into lines, and goes to the stream that the container wrote it to.
    Raw,
}

/// A printer for the log lines of any number of containers.
#[derive(Debug)]
pub(crate) struct LinePrinter {
    output: Output,
    prefix: Prefix,
    timestamps: bool,
    splitter: Splitter,
    /// The colour index of each container, assigned in order of appearance.
    color_indexes: BTreeMap<String, usize>,
}

/// Turns log chunks into chunks of one line each, without its newline.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    /// The unfinished last line of each container's standard output and standard error.
    partial: BTreeMap<StreamKey, LogChunk>,
}

type StreamKey = (String, String, i32);

/// An unterminated line that grows beyond this size is printed without waiting for its newline.
const MAX_LINE_BYTES: usize = 256 * 1024;

/// A log line in JSON output.
#[derive(Serialize)]
struct Record<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    task: &'a str,
    container: &'a str,
    source: &'static str,
    message: &'a str,
}

// === impl LinePrinter ===

impl LinePrinter {
    pub(crate) fn new(output: &Output, prefix: Prefix, timestamps: bool) -> Self {
        Self {
            output: output.verbatim(),
            prefix,
            timestamps,
            splitter: Splitter::default(),
            color_indexes: BTreeMap::new(),
        }
    }

    /// Prints the lines that this chunk completes.
    pub(crate) fn chunk(&mut self, chunk: &LogChunk) -> Result<(), Failure> {
        if self.prefix == Prefix::Raw {
            let write = |to: &mut dyn Write| to.write_all(&chunk.bytes).and_then(|()| to.flush());
            let written = if chunk.source() == LogSource::Stderr {
                write(&mut io::stderr())
            } else {
                write(&mut io::stdout())
            };
            return written.map_err(|error| match error.kind() {
                io::ErrorKind::BrokenPipe => Failure::closed_pipe(),
                _ => Failure::usage(format!("writing the output: {error}")),
            });
        }
        self.splitter.split(chunk).iter().try_for_each(|line| self.line(line))
    }

    /// Prints the remaining unterminated lines.
    pub(crate) fn finish(&mut self) -> Result<(), Failure> {
        self.splitter.finish().iter().try_for_each(|line| self.line(line))
    }

    /// Prints a chunk that is one line without its newline.
    pub(crate) fn line(&mut self, chunk: &LogChunk) -> Result<(), Failure> {
        let text = String::from_utf8_lossy(&chunk.bytes);
        let text = text.strip_suffix('\r').unwrap_or(&text);
        let time = chunk.time.as_ref().map(ToString::to_string);
        if matches!(self.output.format, Format::Json | Format::Yaml) {
            let source = if chunk.source() == LogSource::Stderr { "stderr" } else { "stdout" };
            let record =
                Record { time, task: &chunk.task_id, container: &chunk.container, source, message: text };
            return self.output.json_line(&record);
        }
        let mut line = String::new();
        if let Some(time) = time.filter(|_| self.timestamps) {
            line.push_str(&self.output.styled(TextStyle::Dim, &time));
            line.push(' ');
        }
        let origin = match self.prefix {
            Prefix::None | Prefix::Raw => None,
            Prefix::Container => Some(chunk.container.clone()),
            Prefix::Task => Some(format!("{}/{}", short_id(&chunk.task_id), chunk.container)),
        };
        if let Some(origin) = origin {
            let next = self.color_indexes.len();
            let lane = *self.color_indexes.entry(origin.clone()).or_insert(next);
            line.push_str(&self.output.styled(TextStyle::Palette(lane), &format!("{origin} |")));
            line.push(' ');
        }
        self.output.log_line(&line, text)
    }
}

// === impl Splitter ===

impl Splitter {
    /// Returns the lines that this chunk completes.
    pub(super) fn split(&mut self, chunk: &LogChunk) -> Vec<LogChunk> {
        let place = (chunk.task_id.clone(), chunk.container.clone(), chunk.source);
        let mut bytes = self.partial.remove(&place).map(|it| it.bytes).unwrap_or_default();
        bytes.extend_from_slice(&chunk.bytes);
        let line = |bytes: &[u8]| LogChunk {
            task_id: chunk.task_id.clone(),
            container: chunk.container.clone(),
            source: chunk.source,
            time: chunk.time,
            bytes: bytes.to_vec(),
            ..LogChunk::default()
        };
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            match piece.strip_suffix(b"\n") {
                Some(whole) => lines.push(line(whole)),
                None if piece.len() > MAX_LINE_BYTES => lines.push(line(piece)),
                None => drop(self.partial.insert(place.clone(), line(piece))),
            }
        }
        lines
    }

    /// Returns the remaining unterminated lines.
    pub(super) fn finish(&mut self) -> Vec<LogChunk> {
        std::mem::take(&mut self.partial).into_values().collect()
    }
}
