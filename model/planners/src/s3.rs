//! Expires abandoned multipart uploads, and the objects that lifecycle rules select.

use std::time::Duration;

use berth_proto::s3::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::s3::limits::{EXPIRATIONS_PER_COMMAND, UPLOAD_RETENTION};
use berth_types::s3::{Action, Bucket, Command, Object, Upload};

use crate::Plan;

const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Plans the deletion of expired objects and abandoned uploads.
pub fn plan(view: &Installation, now: Timestamp) -> Plan {
    let commands = view.s3().buckets().flat_map(|(name, bucket)| {
        let actions = [abandoned(bucket, now), expired(bucket, now)].into_iter().flatten();
        actions.map(|action| {
            berth_state::command::Command::S3(Box::new(Command { bucket: name.to_owned(), action }))
        })
    });
    Plan { commands: commands.take(COMMANDS_PER_PLAN).collect(), ..Plan::default() }
}

fn abandoned(bucket: &Bucket, now: Timestamp) -> Option<Action> {
    let is_due = |upload: &Upload| {
        let days =
            rules(bucket, &upload.request.key).filter_map(|rule| rule.abort_incomplete_upload_days).min();
        now >= days
            .map_or_else(|| upload.created_at.plus(UPLOAD_RETENTION), |days| due(upload.created_at, days))
    };
    let ids = bucket.uploads.iter().filter(|(_, upload)| is_due(upload)).map(|(id, _)| id.clone());
    let ids: Vec<_> = ids.collect();
    (!ids.is_empty()).then_some(Action::AbortUploads(ids))
}

fn expired(bucket: &Bucket, now: Timestamp) -> Option<Action> {
    bucket
        .settings
        .lifecycle_rules
        .iter()
        .find(|rule| rule.expiration_days.is_some() || rule.expiration_date.is_some())?;
    let objects = bucket.objects.iter().filter(|(key, object)| {
        rules(bucket, key)
            .filter(|rule| rule.filter.as_ref().is_none_or(|filter| selects(filter, object)))
            .any(|rule| {
                rule.expiration_days.is_some_and(|days| now >= due(object.modified_at, days))
                    || rule.expiration_date.is_some_and(|date| now >= Timestamp::from_message(&date))
            })
    });
    let keys: Vec<_> = objects
        .take(EXPIRATIONS_PER_COMMAND)
        .map(|(key, object)| (key.clone(), object.modified_at))
        .collect();
    (!keys.is_empty()).then_some(Action::ExpireObjects(keys))
}

fn selects(filter: &pb::LifecycleFilter, object: &Object) -> bool {
    filter.tags.iter().all(|tag| object.attributes.tags.get(&tag.key) == Some(&tag.value))
        && filter.size_greater_than.is_none_or(|size| object.size() > size.unsigned_abs())
        && filter.size_less_than.is_none_or(|size| object.size() < size.unsigned_abs())
}

fn rules<'a>(bucket: &'a Bucket, key: &'a str) -> impl Iterator<Item = &'a pb::LifecycleRule> {
    bucket.settings.lifecycle_rules.iter().filter(move |rule| rule.enabled && key.starts_with(&rule.prefix))
}

/// Returns the time `days` days after `from`, rounded up to midnight UTC, as S3 does.
fn due(from: Timestamp, days: i32) -> Timestamp {
    let midnight = Timestamp::from_unix_ms(from.unix_ms() - from.unix_ms().rem_euclid(DAY_MS));
    midnight.plus(Duration::from_millis((u64::from(days.unsigned_abs()) + 1) * DAY_MS.unsigned_abs()))
}
