//! The leader's record of when the target groups of one region were last used, from which services are put to sleep.
//!
//! Only time that all proxies have reported on counts as unused. A silent proxy therefore stops the count, and a new
//! leader starts it again.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::routes::ACTIVITY_WINDOW;
use berth_proto::traffic::v1 as pb;
use tokio::time::Instant;

use crate::limits::{PROXY_REPORT_TIMEOUT, SILENT_PROXY_TIMEOUT};

#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Any group may have been used until this time.
    unknown_until: Option<Instant>,
    last_used: BTreeMap<String, Instant>,
    proxies: BTreeMap<String, Source>,
}

#[derive(Debug)]
struct Source {
    host: String,
    first_heard: Instant,
    last_heard: Instant,
}

// === impl Activity ===

impl Activity {
    /// Records a proxy's status. One without `activity` may hide requests.
    pub(super) fn record(&mut self, id: &str, host: &str, at: Instant, activity: Option<pb::Activity>) {
        let is_first = self.proxies.is_empty();
        let new = || Source { host: String::new(), first_heard: at, last_heard: at };
        let source = self.proxies.entry(id.to_owned()).or_insert_with(new);
        if is_first || activity.is_none() || at - source.last_heard > ACTIVITY_WINDOW {
            self.unknown_until = self.unknown_until.max(Some(at));
        }
        host.clone_into(&mut source.host);
        source.last_heard = source.last_heard.max(at);

        for (arn, idle_ms) in activity.unwrap_or_default().idle_ms {
            let used = at.checked_sub(Duration::from_millis(idle_ms.into())).unwrap_or(at);
            let known = self.last_used.entry(arn).or_insert(used);
            *known = used.max(*known);
        }
    }

    pub(super) fn retain_groups(&mut self, exists: impl Fn(&str) -> bool) {
        self.last_used.retain(|arn, _| exists(arn));
    }

    /// Returns a function from a target group to how long it is known to have been unused.
    pub(super) fn unused_for(&mut self) -> impl Fn(&str) -> Duration {
        self.forget_gone_proxies();
        let heard = self.proxies.values().map(|source| source.last_heard).min();
        let heard = heard.filter(|at| at.elapsed() <= PROXY_REPORT_TIMEOUT);
        let last_used = &self.last_used;
        let unknown_until = self.unknown_until;
        move |arn: &str| {
            let since = last_used.get(arn).copied().max(unknown_until);
            heard.zip(since).map_or(Duration::ZERO, |(heard, since)| heard - since)
        }
    }

    /// Forgets the silent proxies that have a successor on their host, or have been silent for too long.
    fn forget_gone_proxies(&mut self) {
        let is_gone = |old: &Source| {
            let is_successor = |new: &Source| new.host == old.host && new.first_heard > old.last_heard;
            let silence = old.last_heard.elapsed();
            silence > SILENT_PROXY_TIMEOUT
                || (silence > PROXY_REPORT_TIMEOUT && self.proxies.values().any(is_successor))
        };
        let gone: Vec<String> =
            self.proxies.iter().filter(|(_, source)| is_gone(source)).map(|(id, _)| id.clone()).collect();
        for id in gone {
            self.proxies.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Lets some proxies report no use for `seconds`, and returns the seconds for which the group `g` is then unused.
    /// A proxy's host is the first letter of its id.
    async fn after(activity: &mut Activity, seconds: u64, proxies: &[&str]) -> u64 {
        for _ in 0..seconds {
            advance(Duration::from_secs(1)).await;
            for id in proxies {
                activity.record(id, &id[..1], Instant::now(), Some(pb::Activity::default()));
            }
        }
        activity.unused_for()("g").as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn only_time_that_all_proxies_reported_on_is_unused() {
        let activity = &mut Activity::default();
        assert_eq!(after(activity, 60, &[]).await, 0);
        assert_eq!(after(activity, 11, &["a", "b"]).await, 10);
        let used = pb::Activity { idle_ms: [("g".to_owned(), 2_000)].into() };
        activity.record("b", "b", Instant::now(), Some(used));
        assert_eq!(after(activity, 1, &["a", "b"]).await, 3);
        assert_eq!(after(activity, 60, &["a"]).await, 0, "b is silent");
        assert_eq!(after(activity, 3, &["a", "b"]).await, 2, "b's reports have a gap");
        assert_eq!(after(activity, 10, &["a", "b2"]).await, 12, "b has restarted");
        activity.record("c", "c", Instant::now(), None);
        assert_eq!(after(activity, 0, &[]).await, 0, "c is too old to report activity");
        assert_eq!(after(activity, 901, &["a"]).await, 901, "the others are gone");
    }
}
