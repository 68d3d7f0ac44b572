//! The servers that cannot start, as their hosts have lately reported them. Nothing is stored, so this works without a
//! quorum.

use std::collections::BTreeMap;

use berth_process::start_failure::{INTERVAL, Server};
use berth_proto::host::v1::ReportStartFailuresRequest as Report;
use berth_state::condition::view::one_line;
use berth_types::condition::limits::CAUSE_LENGTH;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::START_FAILURE_HOSTS;

/// A report counts until this many of its repetitions have not arrived.
const MISSED_REPORTS: u32 = 3;

/// The longest name of a host in DNS.
const HOST_NAME_LENGTH: usize = 253;

/// The last report of each host, by its name.
#[derive(Default)]
pub(crate) struct StartFailures(Mutex<BTreeMap<String, (Instant, Report)>>);

impl StartFailures {
    pub(crate) fn record(&self, report: Report) {
        let cause_of = |server: Server| {
            let cause = report.causes.get(server.program())?;
            Some((server.program().to_owned(), one_line(cause, CAUSE_LENGTH)))
        };
        let causes = Server::ALL.into_iter().filter_map(cause_of).collect();
        let host_name = one_line(&report.host_name, HOST_NAME_LENGTH);
        let mut reports = self.0.lock();
        reports.retain(|name, (received_at, _)| *name != host_name && is_recent(*received_at));
        if reports.len() < START_FAILURE_HOSTS {
            reports.insert(host_name.clone(), (Instant::now(), Report { host_name, causes }));
        }
    }

    pub(super) fn recent(&self) -> Vec<Report> {
        let reports = self.0.lock();
        let recent = reports.values().filter(|(received_at, _)| is_recent(*received_at));
        recent.map(|(_, report)| report.clone()).collect()
    }
}

fn is_recent(received_at: Instant) -> bool {
    received_at.elapsed() < INTERVAL * MISSED_REPORTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reports_are_bounded_and_expire() {
        let failures = StartFailures::default();
        for host in 0..=START_FAILURE_HOSTS {
            let causes = ["berth-agent", "other"].map(|program| (program.to_owned(), "x".repeat(9_000)));
            failures.record(Report { host_name: host.to_string(), causes: causes.into() });
        }
        let recent = failures.recent();
        assert_eq!(recent.len(), START_FAILURE_HOSTS);
        assert_eq!(Vec::from_iter(recent[0].causes.keys()), ["berth-agent"]);
        assert!(recent[0].causes["berth-agent"].len() < 1_000);
        tokio::time::advance(INTERVAL * MISSED_REPORTS).await;
        assert_eq!(failures.recent(), []);
    }
}
