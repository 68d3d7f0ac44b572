//! Gives a missing or empty host path its first content. The volume tool does the writing, which the agent may not.

use std::io;
use std::time::Duration;

use berth_types::volume::Source;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::tool::EMPTY;
use super::toolbox::{IfMissing, Toolbox};
use crate::limits::{CREATE_TIMEOUT, PULL_TIMEOUT};
use crate::pause::PauseContainers;
use crate::runtime::Runtime;
use crate::runtime::access::{Archive, AttachedExec, ExecOptions};

/// The interval between checks for an exit code, which Docker has shortly after the output ends.
const EXIT_POLL: Duration = Duration::from_millis(50);

/// Unpacks an archive at `path`, unless something is there.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    pauses: &PauseContainers,
    path: &str,
    archive: Archive,
) -> io::Result<()> {
    let Some((parent, name)) = path.trim_end_matches('/').rsplit_once('/') else { return Ok(()) };
    // The parent is mounted, so that one rename puts everything in place.
    let parent = Source::Path(if parent.is_empty() { "/" } else { parent }.to_owned());
    let start = Box::pin(Toolbox::start(runtime, pauses, &parent, IfMissing::Create, None));
    let toolbox = timeout(CREATE_TIMEOUT, start).await?.map_err(io::Error::other)?;
    let seed = async {
        if tool(runtime, &toolbox, ("vacancy", name), stream::empty().boxed()).await? == EMPTY {
            tool(runtime, &toolbox, ("seed", name), archive).await?;
        }
        io::Result::Ok(())
    };
    let seeded = timeout(PULL_TIMEOUT, seed).await;
    timeout(CREATE_TIMEOUT, toolbox.remove(runtime)).await?;
    seeded?
}

/// Runs an action on the entry `name` of the toolbox's volume, and returns what it prints.
async fn tool(
    runtime: &dyn Runtime,
    toolbox: &Toolbox,
    (action, name): (&str, &str),
    mut bytes: Archive,
) -> io::Result<String> {
    let mut command = toolbox.command(action);
    if let Some(root) = command.last_mut() {
        *root = format!("{root}/{name}");
    }
    let options = ExecOptions { command, ..ExecOptions::default() };
    let AttachedExec { id, mut input, mut output } =
        runtime.exec(&toolbox.runtime_id, &options).await.map_err(io::Error::other)?;
    let send = async {
        while let Some(chunk) = bytes.try_next().await? {
            // A tool that stops reading prints why.
            if input.write_all(&chunk).await.is_err() {
                break;
            }
        }
        let _ = input.shutdown().await;
        std::future::pending::<io::Result<()>>().await
    };
    let mut printed = Vec::new();
    let receive = async {
        while let Some(Ok((_, chunk))) = output.next().await {
            printed.extend_from_slice(&chunk);
        }
    };
    // Cancel-safe: sending ends only if the download fails, and receiving only when the tool exits.
    tokio::select! {
        sent = send => sent?,
        () = receive => {}
    }
    let printed = String::from_utf8_lossy(&printed).trim().to_owned();
    loop {
        match runtime.exec_exit_code(&id).await.map_err(io::Error::other)? {
            Some(0) if action == "seed" || !printed.is_empty() => return Ok(printed),
            Some(_) => return Err(io::Error::other(format!("the volume tool failed: {printed}"))),
            None => tokio::time::sleep(EXIT_POLL).await,
        }
    }
}
