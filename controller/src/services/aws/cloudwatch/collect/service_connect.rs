//! Computes Service Connect metrics from the proxies' counters.
//!
//! Source of names and dimensions: ECS developer guide, "Amazon ECS CloudWatch metrics", for Service Connect. On AWS
//! the client's proxy reports outbound metrics and the target's proxy reports inbound ones. In Berth one proxy has both
//! roles.

use std::collections::BTreeMap;

use berth_proto::traffic::v1 as traffic;
use berth_state::servicediscovery::view::connect::{discovery_name, endpoints};
use berth_state::state::State;
use berth_types::cloudwatch::metric::Stats;

use super::load_balancers::{ProxyCounters, RequestStats, health, number};
use super::points::{Points, metric};

const ECS: &str = "AWS/ECS";

/// The totals of one discovery name, over all services that use it.
#[derive(Default)]
struct DiscoveryNameTotals {
    stats: RequestStats,
    connections: u64,
    targets: f64,
}

// === impl ProxyCounters ===

impl ProxyCounters {
    pub(super) fn add_service_connect_metrics(
        &mut self,
        points: &mut Points,
        view: &State,
        here: &[&traffic::Report],
    ) {
        let mut names: BTreeMap<&str, DiscoveryNameTotals> = BTreeMap::new();
        for endpoint in endpoints(view) {
            let (name, group) = (discovery_name(endpoint.config), endpoint.group());
            let responses = self.all_since(here, &group);
            let own = [
                ("DiscoveryName", name.to_owned()),
                ("ServiceName", endpoint.service.key.name.to_string()),
                ("ClusterName", endpoint.service.key.cluster.to_string()),
            ];
            let known = names.entry(name).or_default();
            if endpoint.is_http(view) {
                points.count((ECS, &own), "RequestCount", number(responses.requests));
                known.stats = std::mem::take(&mut known.stats).merge(responses);
            } else {
                points.count((ECS, &own), "NewConnectionCount", number(responses.requests));
                known.connections += responses.requests;
            }
            known.targets += health(&group, here).0;
        }
        for (name, known) in names {
            points.add_discovery_name(name, &known);
        }
    }
}

// === impl Points ===

impl Points {
    fn add_discovery_name(&mut self, name: &str, known: &DiscoveryNameTotals) {
        let own = [("DiscoveryName", name.to_owned())];
        if known.connections > 0 {
            self.count((ECS, &own), "NewConnectionCount", number(known.connections));
        }
        if known.stats.requests == 0 {
            return;
        }
        let requests = number(known.stats.requests);
        self.count((ECS, &own), "RequestCount", requests);
        let targets = [("TargetDiscoveryName", name.to_owned())];
        let place = (ECS, targets.as_slice());
        self.count(place, "RequestCountPerTarget", requests / known.targets.max(1.0));
        self.statuses(place, &known.stats);
        let Stats { count, sum, min, max } = known.stats.response_times();
        if count > 0.0 {
            let stats = Stats { count, sum: 1e3 * sum, min: 1e3 * min, max: 1e3 * max };
            self.add(metric(place, "TargetResponseTime"), "Milliseconds", stats);
        }
    }
}
