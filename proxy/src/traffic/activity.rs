//! Finds out when the target groups of services that can sleep were last used. It samples the existing counters, so
//! requests pay nothing for it.

use berth_proto::routes::ACTIVITY_WINDOW;
use berth_proto::traffic::v1 as wire;
use tokio::time::Instant;

use super::Traffic;

/// The last sample of one target group.
#[derive(Debug, Default)]
pub(super) struct Usage {
    requests: u64,
    last_used: Option<Instant>,
}

// === impl Traffic ===

impl Traffic {
    /// Takes a sample. A group is in use if it had a request since the last one, or has an unfinished request or
    /// connection.
    pub(crate) fn sample_activity(&self) -> wire::Activity {
        let (routes, waking, now) = (self.routes(), self.waking(), Instant::now());
        let (mut usage, mut activity) = (self.0.usage.lock(), wire::Activity::default());
        usage.retain(|arn, _| routes.groups.contains_key(arn));
        for (arn, group) in routes.groups.iter().filter(|(_, group)| group.holds_requests) {
            let (known, requests) = (usage.entry(arn.clone()).or_default(), group.counters.requests());
            let is_open =
                waking.binary_search(arn).is_ok() || group.targets().iter().any(|it| it.requests() > 0);
            if is_open || requests != known.requests {
                *known = Usage { requests, last_used: Some(now) };
            }
            if let Some(idle) = known.last_used.map(|at| now - at).filter(|idle| *idle <= ACTIVITY_WINDOW) {
                activity.idle_ms.insert(arn.clone(), u32::try_from(idle.as_millis()).unwrap_or(u32::MAX));
            }
        }
        activity
    }
}
