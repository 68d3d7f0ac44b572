//! Receives access log lines from proxies, and stores them in the log archive.

use berth_proto::peer::v1 as peer;
use berth_proto::traffic::v1 as pb;
use berth_state::servicediscovery::view::access_log;
use berth_state::state::State;
use berth_types::core::arn::Scope;
use berth_types::core::id::Region;
use berth_types::elbv2::LoadBalancer;
use berth_types::elbv2::log::{self, Log};
use berth_types::logs::Position;
use berth_types::logs::limits::{LOG_BYTES_PER_PUT, LOG_EVENT_OVERHEAD, LOG_EVENTS_PER_PUT};
use tonic::Status;

use super::Proxies;

/// The log group and stream that receive the access log of a load balancer or service.
struct Destination {
    group_id: u64,
    stream: String,
}

// === impl Proxies ===

impl Proxies {
    /// Stores a batch of access log lines. Returns an error if the batch is too large, or the load balancer has no
    /// access log destination.
    pub(super) async fn store_access_log(
        &self,
        region: Option<&Region>,
        request: pb::KeepAccessLogRequest,
    ) -> Result<(), Status> {
        let bytes: usize = request.lines.iter().map(|line| line.text.len() + LOG_EVENT_OVERHEAD).sum();
        if bytes > LOG_BYTES_PER_PUT || request.lines.len() > LOG_EVENTS_PER_PUT {
            let text = format!("the batch is too large: {bytes} bytes in {} lines", request.lines.len());
            return Err(Status::invalid_argument(text));
        }

        // Try the local view first, which usually knows the destination already.
        let known = Destination::of(&request, &self.consensus.view().in_region(region));
        let destination = match known {
            Ok(destination) => destination,
            Err(_) => {
                let newest = self.consensus.linearize().await;
                let newest = newest.map_err(|error| Status::unavailable(error.to_string()))?;
                Destination::of(&request, &newest.in_region(region))?
            }
        };

        let at_ms = self.consensus.clock().unix_ms();
        let origin = request.origin;
        let event = |line: pb::AccessLogLine| {
            let at = Position { timestamp_ms: line.at_ms, order: line.order, origin };
            peer::LogEvent { key: Some(at.to_message()), ingested_at_ms: at_ms, message: line.text }
        };
        let request = peer::StoreLogsRequest {
            group_id: destination.group_id,
            stream: destination.stream,
            at_ms,
            events: request.lines.into_iter().map(event).collect(),
            ..peer::StoreLogsRequest::default()
        };
        self.archive.store(request).await.map_err(|error| Status::unavailable(error.to_string()))
    }
}

// === impl Destination ===

impl Destination {
    fn of(request: &pb::KeepAccessLogRequest, view: &State) -> Result<Self, Status> {
        let arn = &request.load_balancer;
        let of_balancer = [log::ACCESS, log::CONNECTIONS].into_iter().find_map(|log| {
            let balancer = view.elb().balancer(arn.strip_prefix(log.marker)?, view.scope())?;
            Some((log.group_of(balancer)?, stream_prefix(balancer, log, view.scope())))
        });
        let found = of_balancer.or_else(|| access_log::destination(view, arn));
        let (group, prefix) = found.ok_or_else(|| Status::not_found(format!("{arn} has no access log")))?;

        let known = view.log_group(group).ok_or_else(|| {
            Status::not_found(format!(
                "log group {group}, the access log destination of {arn}, does not exist"
            ))
        })?;
        // Log stream names cannot contain `:` or `*`. Source: CloudWatch Logs API, `logStreamName`.
        let host = request.host_name.replace([':', '*'], "-");
        Ok(Self { group_id: known.id, stream: format!("{prefix}/{host}") })
    }
}

/// Returns the start of the log stream names, modelled on the path of AWS's log files. Source: ELB user guide,
/// "Access logs for your Application Load Balancer".
fn stream_prefix(balancer: &LoadBalancer, log: Log, scope: &Scope) -> String {
    let Scope { account, region, .. } = scope;
    let prefix = match balancer.attributes().text(log.prefix).trim_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    };
    let kind = if balancer.is_network() { "net" } else { "app" };
    let name = format!("{}{kind}.{}.{:016x}", log.marker, balancer.name, balancer.id);
    format!("{prefix}AWSLogs/{account}/elasticloadbalancing/{region}/{name}")
}
