//! Parses a container's log configuration.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;
use regex::Regex;

use super::timeformat;
use crate::limits;
use crate::runtime::label;
use crate::runtime::size::bytes;

/// What happens when a container writes logs faster than they can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The oldest events are dropped, and a notice in the log gives their number.
    NonBlocking,
    /// The log reader waits for buffer space. The container is paused if too much unread data builds up in the
    /// runtime's log files.
    Blocking,
    /// The log reader waits for buffer space as long as the runtime can retain the unread data. When the runtime is
    /// about to discard data, the oldest events are dropped as in `NonBlocking`. Task definitions cannot select this
    /// mode.
    Spooled,
}

/// The settings for shipping one container's log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The container that writes the log.
    pub writer: Writer,
    /// The destination log group.
    pub group: String,
    /// The destination log stream.
    pub stream: String,
    /// What to do when the buffer is full.
    pub mode: Mode,
    /// The maximum size of the buffer of unsent events.
    pub buffer_bytes: usize,
    /// The pattern of the first line of a multi-line event. If `None`, every line is an event.
    pub first_line: Option<Regex>,
    /// Whether the log is kept by default, without `awslogs`. The controllers then choose its place. It is sent at a
    /// limited rate, not to the collector, and delays the removal of its container only briefly.
    pub is_kept_by_default: bool,
}

/// Identifies the container and task that write a log.
#[derive(Clone, Debug, Default)]
pub struct Writer {
    /// The runtime's id of the container.
    pub runtime_id: String,
    /// The container's name in the task definition.
    pub container: String,
    pub task_id: String,
    pub task_arn: String,
    /// The family of the task definition.
    pub family: String,
    /// The revision of the task definition.
    pub revision: String,
    /// The task's group, such as `service:web`.
    pub task_group: String,
}

type Text = BTreeMap<String, String>;

// === impl Options ===

impl Options {
    /// Reads the options from a container's labels. Returns `None` if its log is not shipped.
    #[must_use]
    pub fn from_labels(labels: &Text, runtime_id: &str) -> Option<Self> {
        let writer = Writer::from_labels(labels, runtime_id)?;
        match labels.get(label::LOG) {
            Some(options) => Some(Self::new(writer, &serde_json::from_str(options).ok()?)),
            None => labels.contains_key(label::KEPT_LOG).then(|| Self {
                mode: Mode::Spooled,
                buffer_bytes: limits::KEPT_LOG_BUFFER_BYTES,
                is_kept_by_default: true,
                ..Self::new(writer, &Text::new())
            }),
        }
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
                    bytes.clamp(MIN_BUFFER_BYTES, limits::LOG_BUFFERS_BYTES)
                }),
            first_line: first_line(option("awslogs-multiline-pattern"), option("awslogs-datetime-format")),
            is_kept_by_default: false,
            writer,
        }
    }
}

// === impl Writer ===

impl Writer {
    fn from_labels(labels: &Text, runtime_id: &str) -> Option<Self> {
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

/// The minimum size of a log buffer. Below this size, the buffer could not hold one long event.
const MIN_BUFFER_BYTES: usize = 1 << 20;

/// Returns a container's log configuration if it uses the `awslogs` driver.
#[must_use]
pub(crate) fn awslogs_configuration(container: &ecs::ContainerDefinition) -> Option<&ecs::LogConfiguration> {
    container.log_configuration.as_ref().filter(|log| log.log_driver() == ecs::LogDriver::Awslogs)
}

/// Returns the log stream name `PREFIX/CONTAINER/TASK`, or `None` if no prefix is configured.
#[must_use]
pub(crate) fn stream(task_id: &str, container: &str, options: &Text) -> Option<String> {
    let prefix = options.get("awslogs-stream-prefix").filter(|prefix| !prefix.is_empty())?;
    Some(format!("{prefix}/{container}/{task_id}"))
}

/// Compiles the pattern that starts a multi-line event. An invalid pattern is ignored: each line is then an event, and
/// nothing is lost.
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
        let encoded = serde_json::to_string(&text(pairs)).expect("a map of strings serialises to JSON");
        let labels = [(label::LOG, encoded.as_str()), (label::TASK, "t1"), (label::CONTAINER_NAME, "web")];
        Options::from_labels(&text(&labels), "d0c").expect("all required labels are set")
    }

    #[test]
    fn the_stream_name_uses_the_prefix_or_else_the_container_id() {
        assert_eq!(options(&[("awslogs-stream-prefix", "ecs")]).stream, "ecs/web/t1");
        assert_eq!(options(&[]).stream, "d0c");
    }

    #[test]
    fn the_default_is_non_blocking_with_a_10_mib_buffer() {
        let plain = options(&[]);
        assert_eq!((plain.mode, plain.buffer_bytes), (Mode::NonBlocking, 10 << 20));
        let blocking = options(&[("mode", "blocking"), ("max-buffer-size", "25M")]);
        assert_eq!((blocking.mode, blocking.buffer_bytes), (Mode::Blocking, 25 << 20));
    }

    #[test]
    fn a_kept_log_never_pauses_its_container() {
        let labels = [(label::KEPT_LOG, "true"), (label::TASK, "t1"), (label::CONTAINER_NAME, "web")];
        let kept = Options::from_labels(&text(&labels), "d0c").expect("the log is shipped");
        assert_eq!((kept.mode, kept.is_kept_by_default), (Mode::Spooled, true));
    }

    #[test]
    fn a_container_without_the_log_label_has_no_options() {
        let labels = [(label::TASK, "t1"), (label::CONTAINER_NAME, "web")];
        assert!(Options::from_labels(&text(&labels), "d0c").is_none());
    }
}
