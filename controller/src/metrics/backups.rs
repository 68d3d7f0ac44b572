//! The gauges of scheduled backups, one series for the installation and one for each volume that has not opted out.

use std::fmt;

use berth_state::backup::view::{self, Entry};
use berth_state::state::Installation;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

type Gauge = (&'static str, &'static str, fn(&Entry<'_>) -> i64);

const GAUGES: [Gauge; 3] = [
    (
        "berth_backup_last_success_timestamp_seconds",
        "Time of the newest backup, or 0 if there is none",
        |entry| entry.status.latest.as_ref().map_or(0, |point| point.at.unix_ms() / 1_000),
    ),
    ("berth_backup_interval_seconds", "Time between backups, or 0 while they are disabled", |entry| {
        entry.interval().map_or(0, |interval| interval.as_secs().cast_signed())
    }),
    ("berth_backup_failed", "1 if the last backup or the last verification failed", |entry| {
        (entry.status.backup.failures > 0 || entry.status.verify.failures > 0).into()
    }),
];

pub(super) fn encode(whole: &Installation, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, help, value) in GAUGES {
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for entry in view::entries(whole).filter(|entry| entry.has_data() && !entry.has_opted_out()) {
            let labels = [("repository", view::repository(whole, &entry.subject))];
            metric.encode_family(&labels)?.encode_gauge(&value(&entry))?;
        }
    }
    Ok(())
}
