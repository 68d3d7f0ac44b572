//! The primary log destination: the controllers, which store logs on a majority of their disks.

use std::sync::Arc;

use async_trait::async_trait;
use berth_process::backoff::Backoff;
use berth_proto::agent::v1 as wire;

use super::options::Options;
use super::pipeline::Sink;
use crate::controllers::{self, Controllers, request};
use crate::limits;
use crate::metrics::Metrics;

/// Sends log events to the controller that the agent is currently connected to.
pub(super) struct Archive {
    pub(super) controllers: Arc<Controllers>,
    pub(super) instance_id: String,
    pub(super) metrics: Arc<Metrics>,
}

#[async_trait]
impl Sink for Archive {
    async fn deliver(&self, options: &Options, events: Vec<wire::ContainerLogEvent>, mut backoff: Backoff) {
        let (task, container) = (&options.writer.task_id, &options.writer.container);
        self.metrics.log_events(events.len());
        let message = wire::PutContainerLogRequest {
            container_instance_id: self.instance_id.clone(),
            task_id: task.clone(),
            container: container.clone(),
            stream: options.stream.clone(),
            events,
        };
        loop {
            let mut client = self.controllers.connected().await;
            match client.put_container_log(request(message.clone())).await {
                Ok(response) => {
                    let refused = response.into_inner().refused;
                    if !refused.is_empty() {
                        tracing::info!(
                            task,
                            container,
                            reason = refused,
                            "a container's log destination is no longer available"
                        );
                    }
                    return;
                }
                Err(status) => {
                    tracing::debug!(task, container, error = %status, "cannot deliver log events; retrying");
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Counts dropped events in the metric and does nothing else, because the buffer already adds a notice about them
    /// to the log.
    fn lost(&self, _options: &Options, events: u64) {
        self.metrics.log_events_dropped(events);
    }
}

/// Requests that a controller open the log stream of a container that is about to be created. Errors use ECS's wording.
pub(crate) async fn open(
    controllers: &Controllers,
    request: wire::OpenContainerLogRequest,
) -> Result<(), String> {
    let ask = |mut client: controllers::Client| {
        let request = controllers::request(request.clone());
        async move { client.open_container_log(request).await }
    };
    match controllers::call_with_retries(controllers, limits::SECRETS_TIMEOUT, ask).await {
        Some(Ok(_)) => Ok(()),
        Some(Err(status)) => Err(format!("ResourceInitializationError: {}", status.message())),
        None => {
            let seconds = limits::SECRETS_TIMEOUT.as_secs();
            Err(format!(
                "ResourceInitializationError: failed to validate logger args: no controller responded \
                 within {seconds} seconds"
            ))
        }
    }
}
