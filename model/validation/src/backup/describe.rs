//! The settings and the status of backups, as the API returns them.

use std::collections::BTreeSet;

use berth_proto::backup::v1 as pb;
use berth_state::backup::view::{self, Entry};
use berth_state::state::Installation;
use berth_types::backup::Point;
use berth_types::core::time::Timestamp;
use berth_types::ecs::task::ContainerStatus;

use super::recovery;

pub fn response<'a>(
    whole: &Installation,
    entries: impl Iterator<Item = Entry<'a>>,
    now: Timestamp,
) -> pb::BackupsResponse {
    let plan = whole.backup_plan().map(|plan| pb::BackupPlan {
        enabled: plan.enabled_at.is_some(),
        url: plan.url.clone(),
        interval_seconds: plan.interval_seconds,
        verify_interval_seconds: plan.verify_interval_seconds,
        keep_daily: plan.keep_daily.into(),
        keep_weekly: plan.keep_weekly.into(),
        keep_monthly: plan.keep_monthly.into(),
        drill: plan.is_drill,
    });
    let local_images = if plan.is_some() { local_images(whole) } else { Vec::new() };
    pb::BackupsResponse {
        plan,
        backups: entries.map(|entry| status(whole, &entry, now)).collect(),
        local_images,
    }
}

/// Returns the images that services run, and that their hosts got from no registry. Such an image has no digest.
pub(crate) fn local_images(whole: &Installation) -> Vec<String> {
    let mut images = BTreeSet::new();
    for region in whole.every_region() {
        for task in region.services().filter_map(|it| region.tasks_of(&it.key).find(|task| task.is_running()))
        {
            let Some(definition) = region.task_definition(&task.definition) else { continue };
            let is_local = |name: &str| {
                let seen = task.observed.containers.iter().find(|seen| seen.name == name);
                seen.is_some_and(|seen| {
                    seen.last_status == ContainerStatus::Running && seen.image_digest.is_empty()
                })
            };
            let containers = definition.definition.container_definitions.iter();
            images.extend(containers.filter(|it| is_local(it.name())).map(|it| it.image()));
        }
    }
    images.into_iter().map(str::to_owned).collect()
}

pub fn status(whole: &Installation, entry: &Entry<'_>, now: Timestamp) -> pb::BackupStatus {
    let status = &entry.status;
    let names = entry
        .volume
        .map(|(region, it)| (region.scope().region.clone(), it.cluster.to_string(), it.name.clone()));
    let (region, cluster, volume) = names.unwrap_or_default();
    pb::BackupStatus {
        repository: view::repository(whole, &entry.subject),
        region,
        cluster,
        volume,
        status: word(entry, now).to_owned(),
        interval_seconds: entry.interval().map_or(0, |time| time.as_secs() as u32),
        latest: status.latest.as_ref().map(point),
        error: status.backup.error.clone(),
        verified_at: status.verified.as_ref().map(|(at, _)| at.to_message()),
        verify_error: status.verify.error.clone(),
        backup_pending: status.backup.is_pending(),
        verify_pending: status.verify.is_pending(),
        awaits_restore: entry.awaits_restore() && !entry.is_abandoned(),
        recovery_error: recovery::obstacle(whole, entry).unwrap_or_default(),
    }
}

pub fn point(point: &Point) -> pb::RecoveryPoint {
    pb::RecoveryPoint {
        id: point.id.clone(),
        created_at: Some(point.at.to_message()),
        method: point.method.clone(),
        size_bytes: point.size_bytes,
        added_bytes: point.added_bytes,
        pause_ms: point.pause_ms,
        ..pb::RecoveryPoint::default()
    }
}

/// Returns the `status` of the API.
pub fn word(entry: &Entry<'_>, now: Timestamp) -> &'static str {
    let conditions = [
        (entry.has_opted_out(), "OFF"),
        (entry.interval().is_none(), "DISABLED"),
        (entry.status.backup.failures > 0 && entry.has_data(), "FAILED"),
        (entry.status.verify.failures > 0, "UNVERIFIED"),
        (entry.is_overdue(now), "OVERDUE"),
        (entry.status.latest.is_none(), "NONE"),
    ];
    conditions.into_iter().find(|(holds, _)| *holds).map_or("OK", |(_, word)| word)
}
