//! Validates the settings of notifications: the installation's name, silences and the heartbeat.

use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_state::command::Command as Any;
use berth_state::condition::view::subscribers;
use berth_state::state::Installation;
use berth_types::condition::limits::{SETTING_BYTES, SILENCE_DAYS, SILENCES};
use berth_types::condition::{Command, EVERYTHING, Heartbeat, Kind, kind_of};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::core::{http_url, mask};

use super::DAY;
use crate::Accepted;

/// Validates UpdateNotificationSettings.
pub fn update(
    request: &pb::UpdateNotificationSettingsRequest,
    seal: &dyn Fn(&str) -> Vec<u8>,
    whole: &Installation,
    now: Timestamp,
) -> Accepted<()> {
    let mut commands = Vec::new();
    if let Some(name) = &request.installation {
        if name.len() > 63 || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        {
            return Err(ApiError::invalid(
                "The name can have up to 63 letters, digits, dots, hyphens and underscores.",
            ));
        }
        commands.push(Command::SetName(name.clone()));
    }
    if let Some(url) = &request.heartbeat_url {
        if !url.is_empty() && (url.len() > SETTING_BYTES || http_url::parse(url).is_none()) {
            return Err(ApiError::invalid(format!(
                "The heartbeat needs an http or https URL of at most {SETTING_BYTES} bytes."
            )));
        }
        let new =
            || Heartbeat { sealed_url: seal(url), masked_url: mask::url(url), set_at: now, error: None };
        commands.push(Command::SetHeartbeat((!url.is_empty()).then(new)));
    }
    if let Some(seconds) = request.longest_delay_seconds {
        commands.push(Command::SetLongestDelay((u64::from(seconds) < DAY.as_secs()).then_some(seconds)));
    }
    if let Some(selector) = &request.silence {
        commands.push(silence(selector, Duration::from_secs(request.silence_seconds.into()), whole, now)?);
    }
    Ok(((), Any::Together(commands.into_iter().map(|it| Any::Condition(Box::new(it))).collect())))
}

/// Serves DescribeNotificationSettings.
pub fn describe(whole: &Installation, now: Timestamp) -> pb::NotificationSettings {
    let tables = &whole.conditions;
    let (status, error) = match tables.heartbeat.as_ref().map(|it| it.error.as_deref()) {
        None => ("", ""),
        Some(_) if whole.is_drill() => ("PAUSED", ""),
        Some(None) => ("PENDING", ""),
        Some(Some("")) => ("OK", ""),
        Some(Some(error)) => ("FAILED", error),
    };
    let silences = tables.silences.iter().filter(|(_, until)| now < **until);
    pb::NotificationSettings {
        installation: whole.display_name(),
        heartbeat_url: tables.heartbeat.as_ref().map(|it| it.masked_url.clone()).unwrap_or_default(),
        heartbeat_status: status.to_owned(),
        heartbeat_error: error.to_owned(),
        longest_delay_seconds: tables.longest_delay_seconds,
        silences: silences
            .map(|(selector, until)| pb::Silence {
                selector: selector.clone(),
                until: Some(until.to_message()),
            })
            .collect(),
        has_subscribers: subscribers(whole).next().is_some(),
    }
}

fn silence(
    selector: &str,
    duration: Duration,
    whole: &Installation,
    now: Timestamp,
) -> Result<Command, ApiError> {
    let is_known = selector == EVERYTHING || Kind::ALL.iter().any(|kind| kind.name() == kind_of(selector));
    if !is_known || selector.len() > SETTING_BYTES || !selector.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ApiError::invalid(
            "Name a condition's id, as `berth status` shows it, the kind before its colon, or all.",
        ));
    }
    if duration > DAY * SILENCE_DAYS {
        return Err(ApiError::invalid(format!("A silence can last at most {SILENCE_DAYS} days.")));
    }
    let others =
        whole.conditions.silences.iter().filter(|(other, until)| *other != selector && now < **until);
    if others.count() >= SILENCES {
        return Err(ApiError::invalid(format!("There are already {SILENCES} silences.")));
    }
    let until = if duration.is_zero() { Timestamp::default() } else { now.plus(duration) };
    Ok(Command::Silence { selector: selector.to_owned(), until })
}
