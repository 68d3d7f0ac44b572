//! What a container's log configuration says.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;
use regex::Regex;

use super::timeformat;
use crate::limits;
use crate::runtime::label;
use crate::runtime::size::bytes;

/// What becomes of what a container writes faster than it can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The oldest goes, and the log says how much.
    NonBlocking,
    /// The reader waits, and the container with it once the runtime's own files are full enough.
    Blocking,
    /// The reader waits while the runtime keeps what is not read; before that goes, the oldest does, as above. No definition
    /// asks for this.
    Spooled,
}

/// How the log of one container is sent.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whose it is.
    pub writer: Writer,
    /// The log group it goes to.
    pub group: String,
    /// The stream it goes to.
    pub stream: String,
    /// What to do when the buffer is full.
    pub mode: Mode,
    /// How much may wait to be sent.
    pub buffer_bytes: usize,
    /// How a line looks that begins an event; every line is one without.
    pub first_line: Option<Regex>,
}

/// Who writes a log: a container of a task.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    /// The runtime's id of the container.
    pub runtime_id: String,
    /// Its name in the task definition.
    pub container: String,
    /// The task.
    pub task_id: String,
    /// Its ARN.
    pub task_arn: String,
    /// Family of its definition.
    pub family: String,
    /// Revision of its definition.
    pub revision: String,
    /// Its group, such as `service:web`.
    pub task_group: String,
}

type Text = BTreeMap<String, String>;

// === impl Options ===

impl Options {
    /// Those of a container with these labels, if its definition asks for this driver.
    #[must_use]
    pub fn of_labels(labels: &Text, runtime_id: &str) -> Option<Self> {
        let options: Text = serde_json::from_str(labels.get(label::LOG)?).ok()?;
        Some(Self::new(Writer::of_labels(labels, runtime_id)?, &options))
    }

    fn new(writer: Writer, options: &Text) -> Self {
        let option = |name: &str| options.get(name).map(String::as_str).filter(|value| !value.is_empty());
        Self {
            group: option("awslogs-group").unwrap_or_default().to_owned(),
            stream: stream(&writer.task_id, &writer.container, options)
                .unwrap_or_else(|| writer.runtime_id.clone()),
            mode: if option("mode") == Some("blocking") { Mode::Blocking } else { Mode::NonBlocking },
            buffer_bytes: option("max-buffer-size")
                .and_then(bytes)
                .map_or(limits::LOG_BUFFER_BYTES, |bytes| {
                    bytes.clamp(LEAST_BUFFER, limits::LOG_BUFFERS_BYTES)
                }),
            first_line: first_line(option("awslogs-multiline-pattern"), option("awslogs-datetime-format")),
            writer,
        }
    }
}

// === impl Writer ===

impl Writer {
    fn of_labels(labels: &Text, runtime_id: &str) -> Option<Self> {
        let label = |name: &str| labels.get(name).cloned();
        Some(Self {
            runtime_id: runtime_id.to_owned(),
            container: label(label::CONTAINER_NAME)?,
            task_id: label(label::TASK)?,
            task_arn: label(label::TASK_ARN).unwrap_or_default(),
            family: label(label::FAMILY).unwrap_or_default(),
            revision: label(label::REVISION).unwrap_or_default(),
            task_group: label(label::GROUP).unwrap_or_default(),
        })
    }
}

/// Less than this cannot hold one long event.
const LEAST_BUFFER: usize = 1 << 20;

/// The configuration of a container that logs here.
#[must_use]
pub(crate) fn of(container: &ecs::ContainerDefinition) -> Option<&ecs::LogConfiguration> {
    container.log_configuration.as_ref().filter(|log| log.log_driver() == ecs::LogDriver::Awslogs)
}

/// `PREFIX/CONTAINER/TASK`; none without a prefix.
#[must_use]
pub(crate) fn stream(task_id: &str, container: &str, options: &Text) -> Option<String> {
    let prefix = options.get("awslogs-stream-prefix").filter(|prefix| !prefix.is_empty())?;
    Some(format!("{prefix}/{container}/{task_id}"))
}

/// A pattern that cannot be used is left out: each line is an event then, and nothing is lost.
fn first_line(pattern: Option<&str>, format: Option<&str>) -> Option<Regex> {
    let pattern = match (pattern, format) {
        (Some(pattern), _) => pattern.to_owned(),
        (None, Some(format)) => timeformat::pattern(format),
        (None, None) => return None,
    };
    Regex::new(&pattern)
        .inspect_err(|error| tracing::info!(pattern, %error, "invalid multi-line pattern; treating each line as an event"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(pairs: &[(&str, &str)]) -> Text {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn options(pairs: &[(&str, &str)]) -> Options {
        let encoded = serde_json::to_string(&text(pairs)).expect("a map of texts");
        let labels = [(label::LOG, encoded.as_str()), (label::TASK, "t1"), (label::CONTAINER_NAME, "web")];
        Options::of_labels(&text(&labels), "d0c").expect("all is there")
    }

    #[test]
    fn the_stream_is_named_by_prefix_container_and_task_or_by_the_containers_id() {
        assert_eq!(options(&[("awslogs-stream-prefix", "ecs")]).stream, "ecs/web/t1");
        assert_eq!(options(&[]).stream, "d0c");
    }

    #[test]
    fn without_a_mode_nothing_blocks_and_ten_mebibytes_may_wait() {
        let plain = options(&[]);
        assert_eq!((plain.mode, plain.buffer_bytes), (Mode::NonBlocking, 10 << 20));
        let blocking = options(&[("mode", "blocking"), ("max-buffer-size", "25M")]);
        assert_eq!((blocking.mode, blocking.buffer_bytes), (Mode::Blocking, 25 << 20));
    }

    #[test]
    fn a_container_without_the_label_logs_elsewhere() {
        let labels = [(label::TASK, "t1"), (label::CONTAINER_NAME, "web")];
        assert!(Options::of_labels(&text(&labels), "d0c").is_none());
    }
}
