//! Validates the requests of scheduled backups.

use std::time::Duration;

use berth_proto::backup::v1 as pb;
use berth_state::backup::view;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::{Installation, State};
use berth_types::backup::location::Location;
use berth_types::backup::{DUMP, Plan, Point, Subject, Work};
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, Ids, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::volume::limits::{LONGEST_BACKUP_INTERVAL, SHORTEST_BACKUP_INTERVAL};
use berth_types::volume::{self, Action, Kind, Method, Volume};

use crate::volume::definition::is_volume_name;
use crate::volume::target::Targets;
use crate::{Accepted, volume as volumes};

pub mod describe;
pub mod histories;
pub mod recovery;

/// The most days, weeks or months of retention.
const MOST_KEPT: u16 = 1_000;

pub fn plan(view: &Installation) -> Result<&Plan, ApiError> {
    view.backup_plan().ok_or_else(not_enabled)
}

/// Returns the settings of `EnableBackups`, without the sealed secrets. `owner` is used for the first plan.
pub fn enable(
    request: &pb::EnableBackupsRequest,
    view: &Installation,
    owner: u64,
    now: Timestamp,
) -> Result<Plan, ApiError> {
    if view.level() < berth_types::backup::LEVEL {
        return Err(ApiError::client("Backups can be enabled once all controllers are upgraded."));
    }
    let old = view.backup_plan();
    let given =
        request.store.as_ref().map(|store| store.url.trim_end_matches('/')).filter(|url| !url.is_empty());
    let url = given.or_else(|| old.map(|old| &*old.url)).unwrap_or_default();
    Location::parse(url).map_err(ApiError::invalid)?;
    let interval = |given: Option<u32>, old: Option<u32>, default| {
        let seconds = given.or(old).unwrap_or(default);
        let is_valid = (SHORTEST_BACKUP_INTERVAL..=LONGEST_BACKUP_INTERVAL)
            .contains(&Duration::from_secs(seconds.into()));
        is_valid
            .then_some(seconds)
            .ok_or_else(|| ApiError::invalid("An interval must be from 5 minutes to 366 days."))
    };
    let kept = |given: Option<u32>, old: Option<u16>, default| {
        let count = given.map_or_else(|| old.or(Some(default)), |count| u16::try_from(count).ok());
        let too_many =
            || ApiError::invalid(format!("At most {MOST_KEPT} days, weeks or months can be kept."));
        count.filter(|count| *count <= MOST_KEPT).ok_or_else(too_many)
    };
    Ok(Plan {
        url: url.to_owned(),
        sealed: Vec::new(),
        owner: old.map_or(owner, |old| old.owner),
        enabled_at: old.filter(|old| old.url == url).and_then(|old| old.enabled_at).or(Some(now)),
        interval_seconds: interval(request.interval_seconds, old.map(|it| it.interval_seconds), 3_600)?,
        verify_interval_seconds: interval(
            request.verify_interval_seconds,
            old.map(|it| it.verify_interval_seconds),
            7 * 86_400,
        )?,
        keep_daily: kept(request.keep_daily, old.map(|it| it.keep_daily), 7)?,
        keep_weekly: kept(request.keep_weekly, old.map(|it| it.keep_weekly), 4)?,
        keep_monthly: kept(request.keep_monthly, old.map(|it| it.keep_monthly), 6)?,
        ancestors: old.map(|old| old.ancestors.clone()).unwrap_or_default(),
        is_drill: view.is_drill() && !request.take_over,
    })
}

/// Returns the subject that a request names. A volume need not exist, because its backups outlive it.
pub fn subject(cluster: &str, volume: &str, region: &State) -> Result<Subject, ApiError> {
    if volume.is_empty() {
        return Ok(Subject::Installation);
    }
    check_name(volume)?;
    Ok(Subject::Volume(
        region.region().cloned(),
        volumes::cluster_name(cluster, region)?.clone(),
        volume.to_owned(),
    ))
}

/// Validates `StartBackupJobs`.
pub fn start(
    request: &pb::StartBackupJobsRequest,
    region: &State,
    whole: &Installation,
) -> Accepted<Vec<Subject>> {
    if plan(whole)?.enabled_at.is_none() && (!request.verify || request.repair) {
        let is_drill =
            || ApiError::client("This installation is a drill, and does not write to the original's store.");
        return Err(if whole.is_drill() { is_drill() } else { not_enabled() });
    }
    if request.repair && !request.verify {
        return Err(ApiError::invalid("A repair is part of a verification."));
    }
    let mut subjects = Vec::from_iter(request.installation.then_some(Subject::Installation));
    for name in &request.volumes {
        subjects.push(view::subject(region, volumes::find(&request.cluster, name, region)?));
    }
    if subjects.is_empty() {
        let is_wanted = |it: &view::Entry<'_>| {
            if request.verify {
                it.status.first_backup_at.is_some()
            } else {
                it.has_data() && !it.has_opted_out()
            }
        };
        subjects.extend(
            view::entries(whole).filter(|it| it.volume.is_some() && is_wanted(it)).map(|it| it.subject),
        );
    }
    let work = if request.verify { Work::Verify } else { Work::Backup };
    Ok((
        subjects.clone(),
        berth_types::backup::Command::Request { subjects, work, repairs: request.repair }.into(),
    ))
}

/// Chooses the backup that a restore asks for. `points` are sorted by time.
pub fn choose<'a>(
    request: &pb::StartRestoreJobRequest,
    points: &'a [Point],
    now: Timestamp,
) -> Result<&'a Point, ApiError> {
    let (id, name) = (&request.recovery_point_id, &request.volume);
    // A backup that a wrong clock dated in the future is not the newest. Its ID still selects it.
    let default = id.is_empty().then(|| now.plus(Duration::from_secs(60)));
    let until = request.at.as_ref().map(Timestamp::from_message).or(default);
    let mut found =
        points.iter().rev().filter(|it| it.id.starts_with(id) && until.is_none_or(|until| it.at <= until));
    match (found.next(), found.next()) {
        (Some(_), Some(_)) if !id.is_empty() => {
            Err(ApiError::client("Several backups have an ID that begins like this."))
        }
        (Some(point), _) => Ok(point),
        (None, _) if points.is_empty() => Err(ApiError::client(format!("Volume {name} has no backup."))),
        (None, _) => {
            Err(ApiError::client(format!("No backup matches. `berth backup list {name}` shows them.")))
        }
    }
}

/// Validates `StartRestoreJob`, and returns the names of the volumes that get data, the requested one first. `together`
/// names the volumes that were saved at the same instant as `point`.
pub fn restore(
    request: &pb::StartRestoreJobRequest,
    (point, together): (&Point, &[String]),
    (view, level): (&State, u32),
    ids: &mut Ids,
) -> Accepted<Vec<String>> {
    let cluster = volumes::cluster_name(&request.cluster, view)?;
    let name = if request.target_volume.is_empty() { &request.volume } else { &request.target_volume };
    check_name(&request.volume).and_then(|()| check_name(name))?;
    let (existing, is_other) = (view.volume(cluster, name), *name != request.volume);
    // A new volume whose restore failed stays without a host, and may be tried again.
    let is_taken = existing.is_some_and(|it| it.host.is_some() || !it.services.is_empty());
    if is_taken && is_other && !request.overwrite {
        return Err(ApiError::client(format!(
            "Volume {name} exists. Choose another name, or use --into to replace its data."
        )));
    }
    if point.method == DUMP && (is_taken || !is_other) {
        return Err(ApiError::client(
            "The backup is a dump, which cannot replace a volume's files. Restore it with --as NAME.",
        ));
    }
    let (from, has_history) = (existing.and_then(|it| it.host), level >= berth_types::backup::HISTORY_LEVEL);
    let mut names = vec![name.clone()];
    if request.together && !is_other {
        // A volume that has been moved to another host, or deleted, is no longer part of the same data.
        let is_beside = |other: &&String| view.volume(cluster, other).and_then(|it| it.host) == from;
        names.extend(together.iter().filter(|other| *other != name).filter(is_beside).cloned());
    }
    if names.len() > 1 && !has_history {
        return Err(ApiError::client(
            "Several volumes can be restored together once all controllers are upgraded. Restore each with --alone.",
        ));
    }
    let to = destination(&request.container_instance, (cluster, &names), from, view)?;
    if !berth_state::volume::view::can_back_up(view, to) {
        return Err(ApiError::client(format!(
            "The agent of container instance {to} cannot restore backups. Upgrade it."
        )));
    }
    let method = Method::Backup {
        of: request.volume.clone(),
        id: point.id.clone(),
        discards_current: request.discard_current,
        falls_back: has_history && request.recovery_point_id.is_empty() && !request.discard_current,
    };
    let action = Action::Begin { id: ids.short(), kind: Kind::Restore, from, to, method };
    let command = volume::Command { cluster: cluster.clone(), names: names.clone(), action };
    Ok((names, Command::Volume(Box::new(command))))
}

fn destination(
    reference: &str,
    (cluster, names): (&ClusterName, &[String]),
    from: Option<InstanceId>,
    view: &State,
) -> Result<InstanceId, ApiError> {
    let wanted = (!reference.is_empty()).then(|| name::instance(reference, cluster, view)).transpose()?;
    let existing: Vec<&Volume> = names.iter().filter_map(|name| view.volume(cluster, name)).collect();
    if let Some(first) = existing.first().filter(|_| from.is_some() && (wanted.is_none() || wanted == from)) {
        existing.iter().try_for_each(|volume| volumes::check_no_other_users(volume, view))?;
        return volumes::connected_host(first, view);
    }
    existing.into_iter().try_for_each(volumes::check_movable)?;
    Targets::new(view, &[]).choose(cluster, names, wanted)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let invalid = || {
        ApiError::invalid("A volume's name has 1 to 255 letters, numbers, hyphens, underscores and periods.")
    };
    is_volume_name(name).then_some(()).ok_or_else(invalid)
}

fn not_enabled() -> ApiError {
    ApiError::client("Backups are not enabled. Run `berth backup enable URL`.")
}
