//! The URLs among an alarm's actions, which are often the passwords of chat channels.
//!
//! A stored alarm has a masked URL in place of each, and so do its history, its notifications and the outbox.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::cloudwatch::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::cloudwatch::{Alarm, Command as Change};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;
use berth_types::core::mask::{self, MASKED, SEALED_URL_LEVEL};
use berth_types::core::wire::Wire;
use berth_validation::Accepted;
use tonic::Request;

use crate::api::authorization::probe::Probe;
use crate::api::handlers::Shared;

/// Shows an alarm's URLs only to a caller who may change the alarm. Tools such as Terraform compare them with their own.
pub(super) struct Reader {
    shared: Arc<Shared>,
    probe: Option<Probe>,
}

pub(crate) fn is_masked(action: &str) -> bool {
    http_url::parse(action).is_some_and(|url| url.rest.trim_start_matches('/').starts_with(MASKED))
}

/// Returns an alarm's URLs by their masked forms.
pub(crate) fn open(shared: &Shared, alarm: &Alarm) -> Result<BTreeMap<String, String>, ApiError> {
    if alarm.sealed_urls.is_empty() {
        return Ok(BTreeMap::new());
    }
    Ok(serde_json::from_str(&shared.unseal(&alarm.associated_data(), &alarm.sealed_urls)?)
        .unwrap_or_default())
}

/// Encrypts the URLs of a validated alarm, once every controller can read them.
pub(super) fn seal(shared: &Shared, mut command: Command) -> Accepted<()> {
    if shared.parts.consensus.view().level() >= SEALED_URL_LEVEL
        && let Command::Cloudwatch(change) = &mut command
        && let Change::PutAlarm(alarm) = &mut **change
    {
        let mut spec = pb::MetricAlarm::clone(&alarm.spec);
        let mut masked = BTreeMap::<String, String>::new();
        for url in urls([&mut spec.alarm_actions, &mut spec.ok_actions, &mut spec.insufficient_data_actions])
        {
            if is_masked(url) {
                let text = format!("The action {} is masked. Give its whole URL.", mask::url(url));
                return Err(ApiError::new(Exception::InvalidParameterValue, text));
            }
            let number = if masked.is_empty() { String::new() } else { format!("#{}", masked.len() + 1) };
            let next = mask::url(url) + &number;
            let stored = masked.entry(url.clone()).or_insert(next);
            url.clone_from(stored);
        }
        if !masked.is_empty() {
            let document =
                serde_json::Value::from_iter(masked.into_iter().map(|(url, masked)| (masked, url)));
            alarm.sealed_urls = shared.seal(&alarm.associated_data(), &document.to_string());
            alarm.spec = Wire::new(spec);
        }
    }
    Ok(((), command))
}

// === impl Reader ===

impl Reader {
    pub(super) fn of<Q>(shared: &Arc<Shared>, request: &Request<Q>) -> Self {
        Self { shared: Arc::clone(shared), probe: request.extensions().get().cloned() }
    }

    pub(super) fn show(
        &self,
        metric: &mut [pb::MetricAlarm],
        composite: &mut [pb::CompositeAlarm],
        view: &State,
    ) -> Result<(), ApiError> {
        let metric = metric.iter_mut().map(|it| {
            (&it.alarm_name, [&mut it.alarm_actions, &mut it.ok_actions, &mut it.insufficient_data_actions])
        });
        let composite = composite.iter_mut().map(|it| {
            (&it.alarm_name, [&mut it.alarm_actions, &mut it.ok_actions, &mut it.insufficient_data_actions])
        });
        for (name, actions) in metric.chain(composite) {
            let Some(alarm) = view.cloudwatch().alarm(name.as_deref().unwrap_or_default()) else { continue };
            for url in urls(actions) {
                if !self.may_change(alarm) {
                    *url = mask::url(url);
                } else if let Some(whole) = open(&self.shared, alarm)?.remove(url.as_str()) {
                    *url = whole;
                }
            }
        }
        Ok(())
    }

    fn may_change(&self, alarm: &Alarm) -> bool {
        let (Some(probe), alarm_name) = (&self.probe, Some(alarm.name.clone())) else { return false };
        if alarm.is_composite() {
            let request = pb::PutCompositeAlarmRequest { alarm_name, ..Default::default() };
            return probe.allows("/berth.cloudwatch.v1.Alarms/PutCompositeAlarm", &request);
        }
        let request = pb::PutMetricAlarmRequest { alarm_name, ..Default::default() };
        probe.allows("/berth.cloudwatch.v1.Alarms/PutMetricAlarm", &request)
    }
}

fn urls(actions: [&mut Vec<String>; 3]) -> impl Iterator<Item = &mut String> {
    actions.into_iter().flatten().filter(|action| http_url::has_scheme(action))
}
