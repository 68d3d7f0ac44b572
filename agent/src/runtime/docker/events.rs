//! Streams Docker's events without gaps for as long as the agent runs, even across Docker restarts.
//!
//! Docker retains its last 256 events and replays them from a given time, so a short disconnection loses nothing. To
//! cover longer ones, every connection starts with `Event::Resync`, which makes the agent inspect its containers again.

use std::collections::HashMap;
use std::time::Duration;

use berth_types::ecs::task::step::Health;
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptions;
use futures::StreamExt as _;
use futures::stream::BoxStream;

use super::Docker;
use super::error::to_runtime_error;
use crate::runtime::{Error, Event};

/// The delay before reconnecting to Docker. It is short because retries on the same host are cheap, and container exits
/// go unnoticed until then.
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
/// How long to wait for an `oom` event that arrives after a container's exit event. If the container got SIGKILL for
/// another reason, this wait delays its exit report.
const OOM_EVENT_TIMEOUT: Duration = Duration::from_millis(300);

struct Reader {
    docker: Docker,
    since_ms: i64,
    is_connected: bool,
    stream: Option<BoxStream<'static, Result<EventMessage, bollard::errors::Error>>>,
}

/// Streams the events of this container instance's containers.
pub(super) fn stream(docker: Docker) -> BoxStream<'static, Event> {
    let since_ms = docker.clock.unix_ms();
    let reader = Reader { docker, since_ms, is_connected: false, stream: None };
    Box::pin(futures::stream::unfold(reader, |mut reader| async move {
        let event = reader.next().await;
        Some((event, reader))
    }))
}

/// Whether Docker has an `oom` event for a container that exited at this time.
///
/// containerd sends the exit and the OOM notification independently. If the exit comes first, Docker leaves `OOMKilled` false.
pub(super) async fn has_oom(docker: &Docker, runtime_id: &str, exited_at_ms: i64) -> bool {
    let filters = [("container", runtime_id), ("event", "oom")];
    let filters = filters.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
    let since = (exited_at_ms / 1_000).saturating_sub(1).to_string();
    let options = EventsOptions { since: Some(since), until: None, filters: Some(filters.into()) };
    let first = async { docker.client().await.ok()?.events(Some(options)).boxed().next().await?.ok() };
    tokio::time::timeout(OOM_EVENT_TIMEOUT, first).await.is_ok_and(|event| event.is_some())
}

// === impl Reader ===

impl Reader {
    async fn next(&mut self) -> Event {
        loop {
            let Some(stream) = &mut self.stream else {
                match self.connect().await {
                    Ok(()) => return Event::Resync,
                    Err(error) => {
                        self.mark_disconnected(&error);
                        tokio::time::sleep(RECONNECT_DELAY).await;
                        continue;
                    }
                }
            };
            match stream.next().await {
                Some(Ok(message)) => {
                    if let Some(event) = self.read(&message) {
                        return event;
                    }
                }
                Some(Err(error)) => {
                    self.mark_disconnected(&to_runtime_error(error));
                    self.stream = None;
                }
                None => {
                    self.mark_disconnected(&Error::Unavailable("its event stream ended".to_owned()));
                    self.stream = None;
                }
            }
        }
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let client = self.docker.client().await?;
        client.ping().await.map_err(to_runtime_error)?;
        // Docker may have been restarted with other limits.
        self.docker.open_files.forget();
        let mut filters: HashMap<_, _> = self.docker.instance_filter();
        filters.insert("type".to_owned(), vec!["container".to_owned()]);
        filters.insert("event".to_owned(), vec!["die".to_owned(), "health_status".to_owned()]);
        // Start one second earlier, because event times are truncated to whole seconds.
        let since = (self.since_ms / 1_000).saturating_sub(1).to_string();
        let options = EventsOptions { since: Some(since), until: None, filters: Some(filters) };
        self.stream = Some(client.events(Some(options)).boxed());
        if !self.is_connected {
            tracing::info!("connected to the container runtime");
        }
        self.is_connected = true;
        Ok(())
    }

    fn mark_disconnected(&mut self, error: &Error) {
        if self.is_connected {
            tracing::warn!(
                error = %error,
                "lost the connection to the container runtime; containers may still be running"
            );
        }
        self.is_connected = false;
    }

    fn read(&mut self, message: &EventMessage) -> Option<Event> {
        let at_ms = message.time_nano? / 1_000_000;
        self.since_ms = self.since_ms.max(at_ms);
        let actor = message.actor.as_ref()?;
        let runtime_id = actor.id.clone()?;
        match message.action.as_deref()? {
            "die" => {
                let exit_code = actor.attributes.as_ref()?.get("exitCode")?.parse().ok()?;
                Some(Event::Exited { runtime_id, exit_code, at_ms })
            }
            "health_status: healthy" => Some(Event::Health { runtime_id, health: Health::Healthy }),
            "health_status: unhealthy" => Some(Event::Health { runtime_id, health: Health::Unhealthy }),
            _ => None,
        }
    }
}
