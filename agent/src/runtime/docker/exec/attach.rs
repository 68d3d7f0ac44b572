//! Connects to the standard streams of a container's main process, which then stands in for a command.

use berth_proto::convention::phrase;
use bollard::Docker as Client;
use bollard::query_parameters::AttachContainerOptions;
use futures::StreamExt as _;

use super::super::error::to_runtime_error;
use super::{UNKNOWN_EXIT, resize};
use crate::runtime::Error;
use crate::runtime::access::{AttachedExec, ExecOptions};

/// Marks an exec id as that of a container.
pub(super) const ID_PREFIX: &str = "container:";

/// Attaches to a running container. Output is included only for a terminal, and starts with what was already logged.
pub(super) async fn start(
    client: &Client,
    container: &str,
    options: &ExecOptions,
) -> Result<AttachedExec, Error> {
    let wanted = AttachContainerOptions {
        stream: true,
        stdin: true,
        logs: options.tty,
        stdout: options.tty,
        ..Default::default()
    };
    let attached = client.attach_container(container, Some(wanted)).await.map_err(to_runtime_error)?;
    // Docker also attaches to a stopped container, and then waits for its next start.
    if exit_code(client, container).await?.is_some() {
        return Err(Error::Rejected(phrase::CONTAINER_EXITED.to_owned()));
    }
    let id = format!("{ID_PREFIX}{container}");
    if let Some(size) = options.size {
        resize(client, &id, size).await?;
    }
    let output = attached.output.map(|record| Ok((false, record.map_err(to_runtime_error)?.into_bytes())));
    Ok(AttachedExec { id, output: output.boxed(), input: attached.input })
}

/// Returns a container's exit code, or `None` while it is running.
pub(super) async fn exit_code(client: &Client, container: &str) -> Result<Option<i32>, Error> {
    let found = client.inspect_container(container, None).await.map_err(to_runtime_error)?;
    let state = found.state.unwrap_or_default();
    let code = state.exit_code.and_then(|code| i32::try_from(code).ok());
    Ok(if state.running == Some(true) { None } else { Some(code.unwrap_or(UNKNOWN_EXIT)) })
}
