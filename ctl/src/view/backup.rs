//! Scheduled backups as tables and text.

use berth_proto::backup::v1::{BackupStatus, BackupsResponse, RecoveryPoint};
use indicatif::HumanBytes;

use super::host::one_line;
use crate::output::Output;
use crate::table::{Cell, Table, Visibility};
use crate::terminal;
use crate::time::{age, date_time, span_ms};

/// Names a subject in a message. Two regions can have clusters and volumes of the same names.
pub(crate) fn name(status: &BackupStatus) -> String {
    let separator = if status.region.is_empty() { "" } else { "/" };
    format!("{}{separator}{}", status.region, name_in_region(status))
}

fn name_in_region(status: &BackupStatus) -> String {
    if status.volume.is_empty() {
        "the installation".to_owned()
    } else {
        format!("{}/{}", status.cluster, status.volume)
    }
}

/// Returns the age of a volume's backup, with its status if that is not good.
pub(crate) fn brief(status: &BackupStatus, now_unix_ms: i64) -> String {
    let word = status.status.to_lowercase();
    match (status.latest.as_ref().map(|point| age(point.created_at.as_ref(), now_unix_ms)), &*word) {
        (Some(age), "ok") => age,
        (Some(age), _) => format!("{age}, {word}"),
        (None, "disabled") => "none".to_owned(),
        (None, _) => word,
    }
}

/// Returns a sentence for each error of a subject.
pub(crate) fn errors(status: &BackupStatus) -> Vec<String> {
    let all = [
        ("the backup of", "failed", &status.error),
        ("the verification of", "failed", &status.verify_error),
        ("volume", "cannot be recovered", &status.recovery_error),
    ];
    let present = all.into_iter().filter(|(.., error)| !error.is_empty());
    present.map(|(noun, verb, error)| one_line(&format!("{noun} {} {verb}: {error}", name(status)))).collect()
}

pub(crate) fn overview(response: &BackupsResponse, output: &Output, now_unix_ms: i64) -> String {
    let mut table = Table::new(&[
        ("BACKUP OF", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("AGE", Visibility::Always),
        ("EVERY", Visibility::IfRoom(1)),
        ("METHOD", Visibility::IfRoom(2)),
        ("SIZE", Visibility::IfRoom(3)),
        ("VERIFIED", Visibility::IfRoom(4)),
        ("REGION", Visibility::IfRoom(5)),
    ]);
    for status in &response.backups {
        let of_latest = |text: &dyn Fn(&RecoveryPoint) -> String| {
            status.latest.as_ref().map(text).unwrap_or_default().into()
        };
        let every =
            (status.interval_seconds > 0).then(|| span_ms(i64::from(status.interval_seconds) * 1_000));
        table.row([
            name_in_region(status).into(),
            Cell::status(&status.status),
            of_latest(&|point| age(point.created_at.as_ref(), now_unix_ms)),
            every.unwrap_or_default().into(),
            of_latest(&|point| point.method.clone()),
            of_latest(&|point| HumanBytes(point.size_bytes).to_string()),
            age(status.verified_at.as_ref(), now_unix_ms).into(),
            status.region.as_str().into(),
        ]);
    }
    let head = match &response.plan {
        None => "Backups are not enabled. Run `berth backup enable URL`.".to_owned(),
        Some(plan) if plan.drill && !plan.enabled => {
            format!("This installation is a drill, and only reads {}.", plan.url)
        }
        Some(plan) if !plan.enabled => format!("Backups to {} are disabled.", plan.url),
        Some(plan) => format!(
            "Backups go to {}. It keeps all of the last day, {} daily, {} weekly and {} monthly ones.",
            plan.url, plan.keep_daily, plan.keep_weekly, plan.keep_monthly
        ),
    };
    let errors: Vec<String> =
        response.backups.iter().flat_map(errors).map(|error| terminal::indented(&error)).collect();
    format!("{head}\n\n{}\n\n{}", output.table(&table, "").trim_end(), errors.join("\n"))
        .trim_end()
        .to_owned()
}

pub(crate) fn points(points: &[RecoveryPoint], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("ID", Visibility::Always),
        ("TIME", Visibility::Always),
        ("AGE", Visibility::IfRoom(4)),
        ("METHOD", Visibility::Always),
        ("PAUSE", Visibility::IfRoom(3)),
        ("SIZE", Visibility::IfRoom(1)),
        ("ADDED", Visibility::IfRoom(2)),
        ("NOTE", Visibility::Always),
    ]);
    for (index, point) in points.iter().enumerate() {
        let is_previous =
            |id: &str| points[..index].iter().rfind(|it| !it.foreign).is_none_or(|it| it.id == id);
        // Retention may have deleted the parent.
        let is_restored = !is_previous(&point.parent_id) && points.iter().any(|it| it.id == point.parent_id);
        let note = match point {
            RecoveryPoint { foreign: true, .. } => "other history".to_owned(),
            RecoveryPoint { earlier_volume: true, .. } => "earlier volume".to_owned(),
            _ if is_restored => format!("from {:.8}", point.parent_id),
            _ => String::new(),
        };
        table.row([
            format!("{:.8}", point.id).into(),
            date_time(point.created_at.as_ref()).into(),
            age(point.created_at.as_ref(), now_unix_ms).into(),
            if point.incomplete.is_empty() { point.method.as_str() } else { "incomplete" }.into(),
            format!("{} ms", point.pause_ms).into(),
            HumanBytes(point.size_bytes).to_string().into(),
            HumanBytes(point.added_bytes).to_string().into(),
            note.into(),
        ]);
    }
    table
}
