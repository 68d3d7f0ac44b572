//! The gauge `berth_condition`, with one series for each condition.

use std::fmt;

use berth_raft::Consensus;
use berth_state::condition::view;
use berth_types::condition::{Kind, Severity};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

struct Conditions(Consensus);

pub(crate) fn register(registry: &mut Registry, consensus: Consensus) {
    registry.register_collector(Box::new(Conditions(consensus)));
}

impl Collector for Conditions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help =
            "1 for each condition of `berth status`. Its state is pending, firing, covered or silenced";
        let mut metric = encoder.encode_descriptor("berth_condition", help, None, MetricType::Gauge)?;
        // Without a leader, nobody can record that there is none.
        let (whole, name) = (self.0.view(), Kind::NoLeader.name());
        let no_leader =
            [("id", name), ("kind", name), ("severity", Severity::Failed.as_str()), ("state", "firing")];
        let leadership = self.0.leadership().borrow().clone();
        // A leader that has lost its quorum keeps the role in Raft.
        let lacks_leader =
            leadership.leader.is_none_or(|leader| leader.id == self.0.id() && !leadership.is_leader);
        for labels in view::series(&whole, self.0.now()).chain(lacks_leader.then_some(no_leader)) {
            metric.encode_family(&labels)?.encode_gauge(&1_i64)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Conditions")
    }
}
