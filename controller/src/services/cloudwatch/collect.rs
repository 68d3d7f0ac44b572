//! The metrics of ECS and of load balancers, minute by minute: the leader looks, and tells all controllers.

use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::state::State;
use berth_process::clock::Clock;
use berth_proto::peer::v1 as peer;
use berth_proto::traffic::v1 as traffic;
use futures::future::join_all;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::warn;

use self::load_balancers::Counted;
use self::points::Points;
use self::usage::Minute;
use crate::raft::Consensus;
use crate::samples::Samples;
use crate::store::metrics::{MetricStore, minute};
use crate::traffic::Heard;

mod clusters;
mod groups;
mod insights;
mod load_balancers;
mod points;
mod rules;
mod service_connect;
mod usage;

/// How often it is looked. Agents say what tasks use as often.
const PERIOD: Duration = Duration::from_secs(5);
/// How long another controller may take to keep a minute.
const PATIENCE: Duration = Duration::from_secs(5);

/// What the leader has seen since the last minute ended.
#[derive(Default)]
pub(crate) struct Seen {
    current: Minute,
    counted: Counted,
    invocations: rules::Invocations,
}

/// Looks for as long as this is polled; on a controller that does not lead nothing comes of it.
pub async fn observe(store: MetricStore, consensus: Consensus, samples: Samples, heard: Heard, clock: Clock) {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut seen = Seen::default();
    loop {
        ticks.tick().await;
        if !consensus.leadership().borrow().is_leader {
            seen = Seen::default();
            continue;
        }
        let now = minute(Timestamp::from_unix_ms(clock.unix_ms()));
        let view = consensus.view();
        let reports = heard.reports();
        if let Some(points) = seen.end(now, &view, &reports) {
            let request = peer::StoreMetricsRequest { points, is_whole: true };
            let left_out = spread(&store, &consensus, request).await;
            if left_out > 0 {
                warn!(left_out, "metric limit reached; dropping new metrics");
            }
        }
        seen.look(&view, &samples, &reports);
    }
}

/// Has every controller keep minutes. One that does not answer asks for them later.
pub async fn spread(store: &MetricStore, consensus: &Consensus, request: peer::StoreMetricsRequest) -> usize {
    let left_out = store.store(&request);
    let others = consensus.members().into_iter().filter(|member| member.id != consensus.id());
    let sent =
        others.map(|other| {
            let (mut client, request) = (consensus.peer_at(&other.address), request.clone());
            async move {
                timeout(PATIENCE, client.store_metrics(request)).await.is_ok_and(|answer| answer.is_ok())
            }
        });
    join_all(sent).await;
    left_out
}

// === impl Seen ===

impl Seen {
    /// The metrics of the minute before this one, once it has ended.
    pub(crate) fn end(
        &mut self,
        now: u32,
        view: &State,
        reports: &[traffic::Report],
    ) -> Option<Vec<peer::MetricPoint>> {
        if now == self.current.number {
            return None;
        }
        let next = self.current.next(now);
        let ended = std::mem::replace(&mut self.current, next);
        if ended.number == 0 {
            return None;
        }
        let mut points = Points { minute: ended.number, ..Points::default() };
        for region in view.every_region() {
            points.region.clone_from(&region.scope().region);
            points.of_clusters(region, &ended);
            points.insights(region, &ended);
            points.of_groups(region, &view.asg().drivers, &ended);
            self.counted.tell(&mut points, region, reports);
        }
        self.counted.retain(reports);
        self.invocations.tell(&mut points, view);
        Some(points.all)
    }

    pub(crate) fn look(&mut self, view: &State, samples: &Samples, reports: &[traffic::Report]) {
        self.counted.meet(reports);
        self.invocations.meet(view);
        view.every_region().for_each(|region| self.current.look(region, samples));
    }
}
