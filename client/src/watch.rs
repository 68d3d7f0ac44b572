//! Follows tasks, services, deployments, hosts and conditions across the failures of controllers.

use std::time::Duration;

use berth_proto::admin::v1::{ResourceEvent, WatchResourcesRequest, WatchResourcesResponse};
use tokio::time::{sleep, timeout};
use tonic::{Code, Streaming};

use crate::client::Client;
use crate::failure::{Failure, from_status, is_connection_loss, is_throttled};

/// A controller sends a cursor every five seconds, so one that is silent for this long is frozen or cut off.
const SILENCE: Duration = Duration::from_secs(20);
const RESUME_DELAY: Duration = Duration::from_millis(100);
const FILTER_IGNORED: &str =
    "This controller cannot filter tasks. Upgrade all controllers. (UnsupportedFeatureException)";

pub struct Watch {
    client: Client,
    request: WatchResourcesRequest,
    may_list: bool,
    stream: Option<Streaming<WatchResourcesResponse>>,
    /// The events that have no cursor yet.
    pending: Vec<ResourceEvent>,
}

// === impl Watch ===

impl Watch {
    /// `list_only` has no effect. For a list alone, drop the watch after its first response.
    pub fn new(client: &Client, request: WatchResourcesRequest) -> Self {
        Self {
            client: client.for_waits(),
            may_list: request.cursor.is_none(),
            request: WatchResourcesRequest { list_only: false, ..request },
            stream: None,
            pending: Vec::new(),
        }
    }

    /// Returns the whole list, and then one whole revision at a time. Cancel-safe.
    ///
    /// If the watch falls too far behind, this returns a new list. A request with a cursor fails with
    /// `CursorExpiredException` instead. After any other error, the next call continues without a gap. Once a controller
    /// has responded, the watch waits for the end of any outage.
    pub async fn next(&mut self) -> Result<WatchResourcesResponse, Failure> {
        loop {
            match self.read().await {
                Err(failure) if self.may_list && failure.is("CursorExpiredException") => {
                    self.request.cursor = None
                }
                result => return result,
            }
            sleep(RESUME_DELAY).await;
        }
    }

    async fn read(&mut self) -> Result<WatchResourcesResponse, Failure> {
        loop {
            let Some(stream) = &mut self.stream else {
                self.pending.clear();
                self.stream = Some(self.client.open(self.request.clone()).await?);
                continue;
            };
            let received = timeout(SILENCE, stream.message()).await;
            if let Ok(Ok(Some(mut response))) = received {
                if self.request.task_filter.is_some() && response.task_filter.is_none() {
                    self.stream = None;
                    return Err(Failure::rejected(FILTER_IGNORED));
                }
                self.client = self.client.for_outages();
                self.pending.append(&mut response.events);
                if response.cursor.is_none() {
                    continue;
                }
                self.request.cursor = response.cursor;
                return Ok(WatchResourcesResponse { events: std::mem::take(&mut self.pending), ..response });
            }
            self.stream = None;
            if let Ok(Err(status)) = received
                && !(is_connection_loss(&status)
                    || is_throttled(&status)
                    || status.code() == Code::Unavailable)
            {
                return Err(from_status(&status));
            }
            self.client.rotate_controller();
            sleep(RESUME_DELAY).await;
        }
    }
}
