//! Runs commands in containers with Docker's exec API.

use bollard::Docker as Client;
use bollard::container::LogOutput;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::ResizeContainerTTYOptions;
use futures::StreamExt as _;
use rustix::process::{Pid, Signal, kill_process_group};

use super::error::{is_status, to_runtime_error};
use crate::limits;
use crate::runtime::Error;
use crate::runtime::access::{AttachedExec, ExecOptions, TerminalSize};

mod attach;

/// The exit code of a finished command for which Docker reports none.
const UNKNOWN_EXIT: i32 = 255;

/// Starts a command in a container and attaches to its standard streams.
pub(super) async fn start(
    client: &Client,
    runtime_id: &str,
    options: &ExecOptions,
) -> Result<AttachedExec, Error> {
    if options.attach {
        return attach::start(client, runtime_id, options).await;
    }
    let create = CreateExecOptions {
        attach_stdin: Some(true),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(options.tty),
        cmd: Some(options.command.clone()),
        user: options.user.clone(),
        working_dir: options.working_directory.clone(),
        env: Some(options.environment.clone()),
        ..Default::default()
    };
    let id = client.create_exec(runtime_id, create).await.map_err(to_runtime_error)?.id;
    let attach = StartExecOptions { detach: false, tty: options.tty, output_capacity: None };
    match client.start_exec(&id, Some(attach)).await.map_err(to_runtime_error)? {
        StartExecResults::Attached { output, input } => {
            if let Some(wanted) = options.size {
                resize(client, &id, wanted).await?;
            }
            let output = output.map(|record| {
                let record = record.map_err(to_runtime_error)?;
                Ok((matches!(record, LogOutput::StdErr { .. }), record.into_bytes()))
            });
            Ok(AttachedExec { id, output: output.boxed(), input })
        }
        StartExecResults::Detached => {
            Err(Error::Rejected("cannot attach to the command's streams".to_owned()))
        }
    }
}

/// Resizes a command's terminal. It is not an error if the command has exited.
pub(super) async fn resize(client: &Client, id: &str, size: TerminalSize) -> Result<(), Error> {
    let resized = match id.strip_prefix(attach::ID_PREFIX) {
        Some(container) => {
            let options = ResizeContainerTTYOptions { h: size.rows.into(), w: size.columns.into() };
            client.resize_container_tty(container, options).await
        }
        None => client.resize_exec(id, ResizeExecOptions { height: size.rows, width: size.columns }).await,
    };
    match resized {
        Err(error) if is_status(&error, 404) || is_status(&error, 409) || is_status(&error, 500) => Ok(()),
        result => result.map_err(to_runtime_error),
    }
}

/// Returns a command's exit code, or `None` while it is running.
pub(super) async fn exit_code(client: &Client, id: &str) -> Result<Option<i32>, Error> {
    if let Some(container) = id.strip_prefix(attach::ID_PREFIX) {
        return attach::exit_code(client, container).await;
    }
    let found = client.inspect_exec(id).await.map_err(to_runtime_error)?;
    let code = found.exit_code.and_then(|code| i32::try_from(code).ok());
    Ok(if found.running == Some(true) { None } else { Some(code.unwrap_or(UNKNOWN_EXIT)) })
}

/// Sends SIGHUP to a command, as closing a terminal does, and SIGKILL if it keeps running. Docker itself leaves the
/// command running after its client disconnects.
pub(super) async fn terminate(client: &Client, runtime_id: &str, id: &str) -> Result<(), Error> {
    for signal in [Signal::HUP, Signal::KILL] {
        let Some(command) = exec_pid(client, runtime_id, id).await? else { return Ok(()) };
        // Ignore the error, because the process may have just exited.
        let _ = kill_process_group(command, signal);
        tokio::time::sleep(limits::HANG_UP_GRACE).await;
    }
    Ok(())
}

/// Returns the host PID of a container's main process. Checks the process's cgroup, because if Docker runs on another
/// machine, the same PID belongs to an unrelated process here.
pub(super) async fn main_pid(client: &Client, runtime_id: &str) -> Result<Option<u32>, Error> {
    let container = client.inspect_container(runtime_id, None).await.map_err(to_runtime_error)?;
    let pid = container.state.and_then(|state| state.pid).and_then(|pid| u32::try_from(pid).ok());
    let is_of_it = |pid: &u32| {
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        groups.contains(runtime_id)
    };
    Ok(pid.filter(is_of_it))
}

/// Returns the PID of a running command, if that local process is in the container's PID namespace.
async fn exec_pid(client: &Client, runtime_id: &str, id: &str) -> Result<Option<Pid>, Error> {
    let found = match client.inspect_exec(id).await {
        Err(error) if is_status(&error, 404) => return Ok(None),
        found => found.map_err(to_runtime_error)?,
    };
    if found.running != Some(true) {
        return Ok(None);
    }
    let first = main_pid(client, runtime_id).await?;
    let namespace = |pid: u32| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let is_inside = |pid: &u32| namespace(*pid).is_some_and(|one| first.and_then(namespace) == Some(one));
    let pid = found.pid.and_then(|pid| u32::try_from(pid).ok()).filter(is_inside);
    Ok(pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw))
}
