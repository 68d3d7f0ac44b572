//! The `ListAccessActivity` handler: summarises the calls of users and roles from the daily and hourly records of the
//! audit trail.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::audit::v1 as pb;
use berth_proto::audit::v1::audit_server::Audit;
use berth_proto::peer::v1 as peer;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::logs::Position;
use tokio::time::Instant;
use tonic::{Request, Response};

use crate::api::error::{Error, IntoStatus as _};
use crate::api::handlers::{Handlers, RpcResult};
use crate::store::audit::{ALLOWED, Activity, DAY, NOT_ALLOWED, RETENTION_DAYS};

pub(crate) mod definition;

/// The maximum number of entries in a response, and the time limit of the search. Beyond either limit, the oldest
/// entries are omitted and the response is marked as truncated.
const ENTRIES: usize = 5_000;
const SEARCH_TIME: Duration = Duration::from_secs(8);
/// The maximum length of a principal. It exceeds `role/` plus any IAM name.
const PRINCIPAL_BYTES: usize = 256;

/// A summary of audit records. For each combination of principal, action, resource and verdict, it holds the latest
/// reason and the times of the first and last call.
#[derive(Default)]
struct Summary {
    entries: BTreeMap<[String; 4], (String, Timestamp, Timestamp)>,
    is_truncated: bool,
}

impl Audit for Handlers {
    async fn list_access_activity(
        &self,
        request: Request<pb::ListAccessActivityRequest>,
    ) -> RpcResult<pb::ListAccessActivityResponse> {
        let request = request.into_inner();
        let days = validate(&request).map_err(|error| error.into_status())?;
        let (trail, mut summary) = (&self.shared().parts.audit, Summary::default());
        let Some(archive) = trail.archive() else { return Ok(Response::new(summary.into_response())) };
        trail.flush().await;
        let since_ms = self.shared().now().minus(DAY * days).unix_ms();
        let from = Position::at(since_ms - since_ms.rem_euclid(DAY.as_millis() as i64));
        let deadline = Instant::now() + SEARCH_TIME;
        let groups: &[u64] = if request.not_allowed_only { &[NOT_ALLOWED] } else { &[ALLOWED, NOT_ALLOWED] };
        for &group_id in groups {
            let mut read = peer::ReadLogEventsRequest {
                group_id,
                streams: Some(request.principal.clone())
                    .into_iter()
                    .filter(|name| !name.is_empty())
                    .collect(),
                from: Some(from.to_message()),
                descending: true,
                limit: u32::MAX,
                ..Default::default()
            };
            loop {
                let found = archive.read(read.clone()).await.map_err(Error::from)?;
                summary.is_truncated |= found.mark.is_some_and(|mark| !mark.is_whole);
                found.events.into_iter().for_each(|found| summary.add(found));
                read.until = found.reached.filter(|_| found.is_partial);
                if read.until.is_none() || Instant::now() >= deadline {
                    summary.is_truncated |= read.until.is_some();
                    break;
                }
            }
        }
        Ok(Response::new(summary.into_response()))
    }
}

/// Validates the request, and returns the number of days to search.
fn validate(request: &pb::ListAccessActivityRequest) -> Result<u32, ApiError> {
    let principal = &request.principal;
    let is_named = principal.starts_with("role/") || principal.starts_with("user/");
    if !principal.is_empty() && (!is_named || principal.len() > PRINCIPAL_BYTES) {
        return Err(ApiError::invalid("The principal must be role/NAME or user/NAME."));
    }
    match request.days {
        0 => Ok(RETENTION_DAYS),
        days @ ..=RETENTION_DAYS => Ok(days),
        _ => Err(ApiError::invalid(format!("Activity is retained for {RETENTION_DAYS} days."))),
    }
}

// === impl Summary ===

impl Summary {
    /// Adds an audit record. Records arrive newest first, so each entry has the reason of its latest record.
    fn add(&mut self, found: peer::FoundLogEvent) {
        let event = found.event.unwrap_or_default();
        let Activity { action, resource, verdict, reason } =
            serde_json::from_str(&event.message).unwrap_or_default();
        let key = [found.stream, action, resource, verdict];
        if key[1].is_empty() || (self.entries.len() >= ENTRIES && !self.entries.contains_key(&key)) {
            self.is_truncated = true;
            return;
        }
        let at = Timestamp::from_unix_ms(event.ingested_at_ms);
        let (_, first, last) = self.entries.entry(key).or_insert((reason, at, at));
        (*first, *last) = (at.min(*first), at.max(*last));
    }

    fn into_response(self) -> pb::ListAccessActivityResponse {
        let entries = self.entries.into_iter();
        let activities = entries.map(|([principal, action, resource, verdict], (reason, first, last))| {
            let (first_seen, last_seen) = (Some(first.to_message()), Some(last.to_message()));
            pb::AccessActivity { principal, action, resource, verdict, reason, first_seen, last_seen }
        });
        pb::ListAccessActivityResponse { activities: activities.collect(), is_truncated: self.is_truncated }
    }
}
