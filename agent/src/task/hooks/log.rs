//! Configures containers that log to `awslogs`. The container runtime writes their output to size-limited files, which
//! the agent reads.

use berth_proto::ecs::v1 as ecs;

use super::Context;
use crate::logs::options;
use crate::runtime::{ContainerSpec, label};

/// The number and size of a container's rotated log files. A reader that falls further behind loses the oldest lines.
const FILES: &str = "4";
const FILE_SIZE: &str = "16m";
/// The number of log files in blocking mode. It is small enough for the agent to scan all files, and large enough that
/// each rotation deletes only a small part of the log.
const FILES_WHEN_BLOCKING: u64 = 16;

/// Returns the label that says how a container's log is shipped, so that a restarted agent can resume that. A kept log
/// needs nothing else: the container has the runtime's own log settings, and its start does not depend on the archive.
pub(super) fn label(context: &Context<'_>) -> Option<(&'static str, String)> {
    if context.container.log_configuration.is_none() {
        return context.task.desired().keeps_logs.0.then(|| (label::KEPT_LOG, "true".to_owned()));
    }
    let text = serde_json::to_string(&options::awslogs_configuration(context.container)?.options);
    Some((label::LOG, text.expect("a map of strings serialises to JSON")))
}

pub(super) fn add(context: &Context<'_>, spool_bytes: u64, container_spec: &mut ContainerSpec) {
    let Some(log) = options::awslogs_configuration(context.container) else { return };
    let is_blocking = log.options.get("mode").is_some_and(|mode| mode == "blocking");
    let (files, size) = if is_blocking {
        (FILES_WHEN_BLOCKING.to_string(), (spool_bytes / FILES_WHEN_BLOCKING).to_string())
    } else {
        (FILES.to_owned(), FILE_SIZE.to_owned())
    };

    // Docker fills in unset options from its own configuration, so set them all: the agent cannot read compressed
    // files, and a non-blocking buffer could drop lines.
    let options = [("max-file", &*files), ("max-size", &size), ("compress", "false"), ("mode", "blocking")];
    container_spec.definition.log_configuration = Some(ecs::LogConfiguration {
        log_driver: Some(ecs::LogDriver::JsonFile.into()),
        options: options.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        secret_options: Vec::new(),
    });
}
