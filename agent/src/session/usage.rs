//! Responds to a controller's requests for the resource usage of a task, and for that of the disks.

use std::convert::Infallible;
use std::time::Duration;

use berth_process::shutdown::OnError;
use berth_proto::agent::v1 as wire;
use futures::FutureExt as _;
use tokio::sync::mpsc;

use super::Parts;
use crate::task::timestamp;

/// The response does not wait longer for the removals, which then continue.
const PRUNE_PATIENCE: Duration = Duration::from_secs(7);

/// Responds from another task, because measuring takes seconds.
pub(super) fn read_disks(
    parts: &Parts,
    request_id: String,
    prune: bool,
    sender: mpsc::Sender<Box<wire::AgentMessage>>,
) {
    let disks = parts.disks.clone();
    let token = parts.shutdown.token().clone();
    let respond = async move {
        let mut report = disks.report().await;
        let pruning = async { if prune { disks.prune().await } else { Ok(()) } }.boxed().shared();
        if let Ok(Err(error)) = tokio::time::timeout(PRUNE_PATIENCE, pruning.clone()).await {
            report.error = error.to_string();
        }

        let usage = wire::Usage { request_id, disks: Some(report), ..wire::Usage::default() };
        let message = wire::AgentMessage { message: Some(wire::agent_message::Message::Usage(usage)) };
        // The session may have ended. What a failed removal leaves is in the next report.
        let _ = sender.send(Box::new(message)).await;
        let _ = pruning.await;
    };

    parts.shutdown.spawn("disk report", OnError::Shutdown, async move {
        token.run_until_cancelled(Box::pin(respond)).await;
        Ok::<(), Infallible>(())
    });
}

/// Returns a task's usage samples and the progress of its image pulls.
pub(super) async fn read_usage(parts: &Parts, question: wire::ReadUsage) -> wire::Usage {
    let since_ms = question.since_seconds.map_or(i64::MIN, |seconds| {
        parts.clock.unix_ms().saturating_sub(i64::from(seconds).saturating_mul(1_000))
    });

    let mut pulls: Vec<wire::ImagePull> = Vec::new();
    if let Some(task) = parts.engine.task(&question.task_id).await {
        for container in &task.desired.definition.containers {
            let image = container.image();
            if pulls.iter().any(|pull| pull.image == image) {
                continue;
            }
            let Some((since_ms, progress)) = parts.images.progress(image) else { continue };
            pulls.push(wire::ImagePull {
                image: image.to_owned(),
                started_at: Some(timestamp(since_ms)),
                layers: progress.layers,
                layers_done: progress.layers_done,
                bytes: progress.bytes,
                total_bytes: progress.total_bytes,
            });
        }
    }

    let containers = parts.usage.of_task(&question.task_id, since_ms);
    wire::Usage { request_id: question.request_id, containers, pulls, disks: None }
}
