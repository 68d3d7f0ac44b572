//! The access logs of Service Connect: what proxies record for a service, and where the lines are stored.

use berth_proto::ecs::v1 as ecs;
use berth_proto::traffic::v1 as wire;
use berth_types::core::id::{ClusterName, ServiceKey, ServiceName};
use berth_types::ecs::service::Service;

use crate::state::State;

/// The feature level that adds these logs.
pub(crate) const LEVEL: u32 = 23;

/// Distinguishes a service from a load balancer as the source of lines.
const SOURCE_PREFIX: &str = "connect/";

/// Returns the log group for the lines of `source`, and the start of the names of its streams.
pub fn destination<'a>(view: &'a State, source: &str) -> Option<(&'a str, String)> {
    let (cluster, name) = source.strip_prefix(SOURCE_PREFIX)?.split_once('/')?;
    let key = ServiceKey { cluster: ClusterName::new(cluster), name: ServiceName::new(name) };
    let spec = &view.service(&key)?.spec;
    configuration(spec)?;
    let options = &spec.service_connect_configuration.as_ref()?.log_configuration.as_ref()?.options;
    let prefix = options.get("awslogs-stream-prefix").filter(|prefix| !prefix.is_empty());
    let prefix = prefix.map(|prefix| format!("{prefix}/")).unwrap_or_default();
    Some((options.get("awslogs-group")?.as_str(), format!("{prefix}ecs-service-connect/{key}")))
}

pub(crate) fn configuration(spec: &ecs::Service) -> Option<ecs::ServiceConnectAccessLogConfiguration> {
    spec.service_connect_configuration.as_ref().filter(|it| it.enabled())?.access_log_configuration
}

pub(super) fn settings(service: &Service) -> Option<wire::ConnectLog> {
    configuration(&service.spec).map(|given| wire::ConnectLog {
        source: format!("{SOURCE_PREFIX}{}", service.key),
        is_json: given.format() == ecs::ServiceConnectAccessLoggingFormat::Json,
        has_query: given.include_query_parameters() == ecs::ServiceConnectIncludeQueryParameters::Enabled,
    })
}
