//! Responds to a controller's requests for the resource usage of a task.

use berth_proto::agent::v1 as wire;

use super::Parts;
use crate::task::timestamp;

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
            pulls.extend(parts.images.progress(image).map(|(since_ms, progress)| wire::ImagePull {
                image: image.to_owned(),
                started_at: Some(timestamp(since_ms)),
                layers: progress.layers,
                layers_done: progress.layers_done,
                bytes: progress.bytes,
                total_bytes: progress.total_bytes,
            }));
        }
    }
    let containers = parts.usage.of_task(&question.task_id, since_ms);
    wire::Usage { request_id: question.request_id, containers, pulls }
}
