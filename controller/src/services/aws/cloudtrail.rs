//! The handler of CloudTrail's `LookupEvents`, which searches the audit trail.

use std::time::Duration;

use berth_proto::cloudtrail::v1 as pb;
use berth_proto::cloudtrail::v1::trails_server::Trails;
use berth_proto::peer::v1 as peer;
use berth_types::logs::Position;
use tokio::time::Instant;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};
use crate::config::region::SelectedRegion;
use crate::store::audit::{EVENTS, event_stream};

pub(crate) mod definition;
mod query;

use query::Query;

/// The time limit of a lookup. After it, the lookup returns its results so far and a pagination token.
const SEARCH_TIME: Duration = Duration::from_secs(3);
/// The number of events per read when a filter will discard some of them.
const CANDIDATES: u32 = 200;

impl Trails for Handlers {
    async fn lookup_events(
        &self,
        request: Request<pb::LookupEventsRequest>,
    ) -> RpcResult<pb::LookupEventsResponse> {
        let parts = &self.shared().parts;
        let region = SelectedRegion::of(request.extensions()).map(ToString::to_string);
        let region = region.unwrap_or_else(|| parts.consensus.view().scope().region.clone());
        let request = request.into_inner();
        let query = Query::parse(&request).map_err(Error::from)?;
        let mut page = pb::LookupEventsResponse::default();
        // Berth has no Insights events.
        let Some(archive) = parts.audit.archive().filter(|_| request.event_category.is_none()) else {
            return Ok(Response::new(page));
        };
        if request.next_token.is_none() {
            parts.audit.flush().await;
        }
        let mut read = peer::ReadLogEventsRequest {
            group_id: EVENTS,
            streams: vec![event_stream(&region, true)],
            from: query.from.map(Position::to_message),
            until: query.until.map(Position::to_message),
            descending: true,
            limit: if request.lookup_attributes.is_empty() { query.size as u32 } else { CANDIDATES },
            filter_pattern: query.pattern(),
            ..Default::default()
        };
        if !request.denied_only() {
            read.streams.push(event_stream(&region, false));
        }
        let deadline = Instant::now() + SEARCH_TIME;
        let rest = loop {
            let found = archive.read(read.clone()).await.map_err(Error::from)?;
            let mut rest = found.reached.filter(|_| found.is_partial);
            let mut last = None;
            for stored in found.events.into_iter().filter_map(|found| found.event) {
                let key = stored.key;
                let Some(event) = query.matching(stored) else { continue };
                if page.events.len() == query.size {
                    rest = last;
                    break;
                }
                page.events.push(event);
                last = key;
            }
            if rest.is_none() || page.events.len() == query.size || Instant::now() >= deadline {
                break rest;
            }
            read.until = rest;
        };
        page.next_token = rest.map(|key| Position::from_message(&key).to_text());
        Ok(Response::new(page))
    }
}

#[cfg(test)]
mod tests {
    use crate::api::audit::operation::event_source;

    #[test]
    fn every_aws_service_has_its_event_source() {
        for service in crate::services::ALL {
            let package = service.package.split('.').nth(1).unwrap();
            // S3 uses a separate protocol, so its service definition has no AWS names.
            let own = (package == "s3").then_some(package);
            let name = service.aws.as_ref().map(|aws| aws.signing_name).or(own);
            let expected = name.map(|name| format!("{name}.amazonaws.com"));
            assert_eq!(event_source(package), expected.as_deref().unwrap_or("berth"));
        }
    }
}
