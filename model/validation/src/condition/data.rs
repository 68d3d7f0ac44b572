//! The conditions of backups and volumes.

use std::time::Duration;

use berth_planners::condition::RECOVERY;
use berth_state::backup::view::{self, Entry};
use berth_state::condition::view::span;
use berth_state::state::State;
use berth_types::backup::public_error;
use berth_types::condition::{Kind, Resource};

use super::{DAY, Judge, id};
use crate::backup::describe;

/// A kept copy is reported at this age. It is never deleted for its age.
const KEPT_TOO_LONG: Duration = Duration::from_hours(30 * 24);

impl Judge<'_> {
    pub(super) fn backups(&mut self) {
        let whole = self.whole;
        if !self.sees("backups", whole, &Resource::Backups) {
            return self.summarize("backups", "could not be read");
        }
        for image in whole.backup_plan().map(|_| describe::local_images(whole)).unwrap_or_default() {
            let cause = format!("no registry or backup holds the image {image}");
            self.warn(Kind::ImageUnsaved, whole, &image, Resource::Installation, &cause)
                .with("IMAGE", &image);
        }
        let oldest = view::entries(whole).filter_map(|entry| self.backup(&entry)).max();
        let summary = match oldest {
            _ if whole.is_drill() => "this installation is a drill".to_owned(),
            _ if whole.backup_plan().is_none_or(|plan| plan.enabled_at.is_none()) => {
                "not enabled; run `berth backup enable URL`".to_owned()
            }
            Some(age) => format!("the oldest is from {} ago", span(age)),
            None => "none yet".to_owned(),
        };
        self.summarize("backups", &summary);
    }

    /// Returns the age of the newest backup, if it counts for the summary.
    fn backup(&mut self, entry: &Entry<'_>) -> Option<Duration> {
        let (region, subject, name, resource) = match entry.volume {
            Some((region, it)) => {
                let subject = format!("{}/{}", it.cluster, it.name);
                let name = format!("{}/{subject}", region.scope().region);
                (region, subject, name, Resource::Volume(it.cluster.clone(), it.name.clone()))
            }
            None => (&**self.whole, String::new(), "the installation".to_owned(), Resource::Backups),
        };
        if !self.sees("backups", region, &resource) {
            return None;
        }
        let status = describe::status(self.whole, entry, self.now);
        let age = entry.status.latest.as_ref().map(|point| self.now.since(point.at));
        let has =
            age.map_or_else(|| "no backup".to_owned(), |age| format!("a backup from {} ago", span(age)));
        let word = status.status.as_str();
        let state = match word {
            _ if status.awaits_restore => format!("{name} is not restored yet"),
            "OFF" => format!("{name} has opted out, and has {has}"),
            "OVERDUE" => format!("{name} has {has}, and the next is overdue"),
            _ => format!("{name} has {has}"),
        };
        let error = public_error(&status.error).to_owned();
        let errors = [
            ("the backup of", "failed", &error),
            ("the verification of", "failed", &status.verify_error),
            ("volume", "cannot be recovered", &status.recovery_error),
        ];
        let errors = errors.into_iter().filter(|(.., error)| !error.is_empty());
        let mut sentences =
            Vec::from_iter(errors.map(|(noun, verb, error)| format!("{noun} {name} {verb}: {error}")));
        let has_failed = status.awaits_restore || matches!(word, "FAILED" | "UNVERIFIED" | "OVERDUE");
        if sentences.is_empty() && !has_failed && matches!(word, "OK" | "OFF") {
            self.note("backups", &state);
            return age.filter(|_| word == "OK");
        }
        sentences.push(state);
        let cover = self.explanation(entry, word);
        // Once its cause has ended, a failure counts again only after another attempt.
        let record = self.whole.conditions.records.get(&id(Kind::Backup, region, &subject));
        let tried_at = entry.status.backup.ended_at.unwrap_or_default();
        let awaits_attempt =
            word == "FAILED" && record.is_some_and(|it| it.waits_from.since(tried_at) > RECOVERY);
        let delay = if has_failed && !awaits_attempt { Kind::Backup.delay() } else { DAY };
        let has_store = self.whole.backup_plan().is_some();
        let condition = self.warn(Kind::Backup, region, &subject, resource, &sentences.join("; "));
        condition.fails_if(has_failed).covered_by(cover).after(delay);
        match word {
            _ if status.awaits_restore => condition
                .cured_by("wait, or restore one of the backups that `berth backup list VOLUME` shows"),
            "DISABLED" if has_store => condition.cured_by("run `berth backup enable`"),
            "DISABLED" => condition.cured_by("run `berth backup enable URL` with the address of a store"),
            "UNVERIFIED" => condition.cured_by("check the store, and run `berth backup verify --repair`"),
            _ => condition,
        }
        .with("VOLUME", entry.volume.map_or("", |(_, it)| &it.name));
        age.filter(|_| word != "OFF")
    }

    /// Returns the id of the condition that explains why a volume has no recent backup: that of its host, or that of the
    /// installation, whose backup goes to the same store.
    fn explanation(&self, entry: &Entry<'_>, word: &str) -> Option<String> {
        let of_host = entry.volume?.1.host.and_then(|host| self.absent.get(&host)).cloned();
        let of_installation = describe::word(&view::entries(self.whole).next()?, self.now);
        of_host.or_else(|| {
            (word == of_installation && matches!(word, "FAILED" | "DISABLED"))
                .then(|| id(Kind::Backup, self.whole, ""))
        })
    }

    pub(super) fn volumes(&mut self, region: &State) {
        for volume in region.volumes() {
            let subject = format!("{}/{}", volume.cluster, volume.name);
            let (name, resource) = (
                self.qualified(region, &subject),
                Resource::Volume(volume.cluster.clone(), volume.name.clone()),
            );
            let writers = Vec::from_iter(
                berth_state::volume::view::writers::undeclared(region, volume)
                    .into_iter()
                    .map(|it| it.as_str()),
            );
            let age = self.now.since(volume.created_at);
            if !writers.is_empty() {
                self.warn(
                    Kind::VolumeWriters,
                    region,
                    &subject,
                    resource,
                    &format!("volume {name} is written by {}", writers.join(" and ")),
                );
            } else if volume.is_kept_copy() && age > KEPT_TOO_LONG {
                let cause =
                    format!("volume {name} has kept the data that a restore replaced for {}", span(age));
                self.warn(Kind::KeptCopy, region, &subject, resource, &cause)
                    .cured_by("once you no longer need it, run `berth volume delete VOLUME`")
                    .with("VOLUME", &volume.name);
            }
        }
    }
}
