//! Queries on recorded conditions, and the formats that their texts share.

use std::time::Duration;

use berth_types::condition::{Tables, kind_of};
use berth_types::core::time::Timestamp;
use berth_types::events::NOTIFY_NAME;
use berth_types::sns::{Subscription, topic_arn};

use crate::state::{Installation, State};

impl Installation {
    pub fn conditions(&self) -> &Tables {
        &self.conditions
    }

    /// Returns the name by which messages refer to this installation.
    pub fn display_name(&self) -> String {
        match self.conditions.name.as_str() {
            "" => format!("berth-{:.8}", self.cluster_id),
            name => name.to_owned(),
        }
    }
}

/// Returns the labels of the metric `berth_condition`, for each recorded condition.
pub fn series(whole: &Installation, now: Timestamp) -> impl Iterator<Item = [(&'static str, &str); 4]> {
    whole.conditions.records.iter().map(move |(id, record)| {
        let state = match record {
            _ if whole.conditions.silenced_until(id, now).is_some() => "silenced",
            _ if record.is_covered => "covered",
            _ if record.is_lasting => "firing",
            _ => "pending",
        };
        [("id", id.as_str()), ("kind", kind_of(id)), ("severity", record.severity.as_str()), ("state", state)]
    })
}

/// Returns the bundles of CAs that the state holds unencrypted, each with its description.
pub fn authorities(whole: &Installation) -> Vec<(String, &str)> {
    let mut all = Vec::from_iter(
        whole.private_ca.iter().map(|it| ("the private CA".to_owned(), it.certificate_pem.as_str())),
    );
    all.extend(
        whole
            .acme
            .iter()
            .filter(|it| it.spec.enabled)
            .map(|it| ("the CA of the ACME server".to_owned(), it.spec.ca_pem.as_str())),
    );
    for region in whole.every_region() {
        let name = |store: &str| format!("the CA of trust store {}/{store}", region.scope().region);
        all.extend(region.elb.trust_stores.values().map(|it| (name(&it.name), &*it.bundle.text)));
    }
    all
}

/// Returns the confirmed subscribers of the topic of `berth notify`.
pub fn subscribers(region: &State) -> impl Iterator<Item = &Subscription> {
    let topic = topic_arn(region.scope(), NOTIFY_NAME);
    region
        .sns
        .subscriptions
        .values()
        .map(AsRef::as_ref)
        .filter(move |it| it.is_confirmed && it.topic_arn() == topic)
}

/// Formats a duration in one unit, such as `119s` or `47h`.
pub fn span(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7_200 => format!("{}m", seconds / 60),
        seconds @ 7_200..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

pub fn size(bytes: u64) -> String {
    match bytes >> 20 {
        mib @ 0..1_024 => format!("{mib} MiB"),
        mib => format!("{:.2} GiB", mib as f64 / 1_024.0),
    }
}

/// Shortens text from hosts and outside servers, and keeps it from forging a line.
pub fn one_line(text: &str, length: usize) -> String {
    text.chars().take(length).map(|char| if char.is_control() { ' ' } else { char }).collect()
}
