//! Chooses the backups that a restore takes, and earlier ones in place of those that are damaged.

use std::time::Duration;

use berth_backup::protocol;
use berth_backup::repository::Point;
use berth_types::core::time::Timestamp;
use berth_types::volume::Method;

use super::vault::Vault;
use crate::services::berth::volume::access::Failure;
use crate::services::berth::volume::operation;

/// Backups share data, so one damaged file can spoil many. Each attempt may download most of a volume.
const MOST_SKIPPED: usize = 8;

/// The backups that each volume of an operation may get, oldest first.
pub(super) struct Choice {
    lists: Vec<(String, Vec<Point>)>,
    /// A sentence about each damaged backup.
    skipped: Vec<String>,
}

// === impl Choice ===

impl Choice {
    /// `vaults` has the repository for each volume of the operation.
    pub(super) async fn of(job: &operation::Job, vaults: &[Vault]) -> Result<Self, Failure> {
        let mut lists = Vec::new();
        for (volume, vault) in job.volumes.iter().zip(vaults) {
            lists.push((volume.name.clone(), vault.points().await?));
        }
        let Method::Backup { id, falls_back, .. } = &job.operation.method else {
            // A later backup was dated by a wrong clock.
            let until_ms = job.shared.now().plus(Duration::from_secs(3_600)).unix_ms();
            for ((name, points), (volume, vault)) in lists.iter_mut().zip(job.volumes.iter().zip(vaults)) {
                let lifetime_ms = volume.created_at.unix_ms()..until_ms;
                points.retain(|point| lifetime_ms.contains(&point.at_ms) && vault.has_in_history(point));
                if points.last().is_some_and(is_dump) {
                    return Err(Failure::Permanent(format!("The newest backup of volume {name} is a dump.")));
                }
                points.retain(|point| !is_dump(point));
            }
            return Ok(Self { lists, skipped: Vec::new() });
        };
        let named = lists.iter().flat_map(|(_, points)| points).find(|point| point.id == *id).cloned();
        let named =
            named.ok_or_else(|| Failure::Permanent("The store no longer has the backup.".to_owned()))?;
        for ((name, points), vault) in lists.iter_mut().zip(vaults) {
            let is_named = |point: &Point| (point.at_ms, point.owner) == (named.at_ms, named.owner);
            if !points.iter().any(is_named) {
                return Err(Failure::Permanent(format!(
                    "Volume {name} was saved at the same instant, but no longer has that backup. Add --alone to restore without it."
                )));
            }
            let is_fallback = |point: &Point| {
                point.at_ms < named.at_ms && is_dump(point) == is_dump(&named) && vault.has_in_history(point)
            };
            points.retain(|point| is_named(point) || (*falls_back && is_fallback(point)));
        }
        Ok(Self { lists, skipped: Vec::new() })
    }

    /// Returns the newest backup of each volume, but none whose partner from the same instant is missing. That happens if
    /// the partner is damaged, or if the leader was lost while it recorded them.
    pub(super) fn points(&self) -> Result<Vec<Point>, Failure> {
        let is_whole = |point: &&Point| {
            let mut partners = self.lists.iter().filter(|(name, _)| point.together.contains(name));
            partners.all(|(_, points)| points.iter().any(|other| other.at_ms == point.at_ms))
        };
        let missing = |name| {
            if self.skipped.is_empty() {
                Failure::Permanent(format!("The store has no such backup of volume {name}."))
            } else {
                self.give_up(name)
            }
        };
        let newest = self
            .lists
            .iter()
            .map(|(name, points)| points.iter().rfind(is_whole).cloned().ok_or_else(|| missing(name)));
        newest.collect()
    }

    /// Rules out a damaged backup of the volume at `index`.
    pub(super) fn skip(&mut self, index: usize, damaged: &Point, cause: &str) -> Result<(), Failure> {
        let (name, points) = &mut self.lists[index];
        // A restore records the same files again.
        points.retain(|point| point.summary.tree != damaged.summary.tree);
        let time = Timestamp::from_unix_ms(damaged.at_ms).to_message();
        self.skipped.push(format!("The backup of volume {name} from {time} is damaged: {cause:.200}."));
        if self.skipped.len() < MOST_SKIPPED { Ok(()) } else { Err(self.give_up(&self.lists[index].0)) }
    }

    /// Returns the sentences that say why the backups are not the newest. Empty if they are.
    pub(super) fn warning(&self) -> String {
        self.skipped.first().map(|first| format!("{first} An earlier one was restored.")).unwrap_or_default()
    }

    fn give_up(&self, name: &str) -> Failure {
        let (first, tried) = (self.skipped.first().map_or("", String::as_str), self.skipped.len());
        Failure::Permanent(format!(
            "{first} Backups tried: {tried}. `berth backup list {name}` shows the others."
        ))
    }
}

fn is_dump(point: &Point) -> bool {
    point.summary.method == protocol::Method::Dump
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved_together(log: &[i64], tables: &[i64]) -> Choice {
        let at = |at_ms: &i64| Point {
            at_ms: *at_ms,
            summary: protocol::Summary { tree: at_ms.to_string(), ..Default::default() },
            together: vec!["log".into(), "tables".into()],
            ..Point::default()
        };
        let lists = [("log", log), ("tables", tables)]
            .map(|(name, times)| (name.into(), times.iter().map(at).collect()));
        Choice { lists: lists.into(), skipped: Vec::new() }
    }

    fn times(choice: &Choice) -> Vec<i64> {
        choice.points().unwrap().iter().map(|point| point.at_ms).collect()
    }

    #[test]
    fn volumes_that_were_saved_together_are_restored_from_one_instant() {
        assert_eq!(times(&saved_together(&[1, 2], &[1])), [1, 1]);
    }

    #[test]
    fn damage_in_one_volume_takes_all_back_until_no_backup_is_left() {
        let mut choice = saved_together(&[1, 2], &[1, 2]);
        choice.skip(1, &choice.points().unwrap()[1], "a pack is missing").unwrap();
        assert_eq!(times(&choice), [1, 1]);
        assert!(choice.warning().contains("volume tables"));
        choice.skip(0, &choice.points().unwrap()[0], "").unwrap();
        assert!(choice.points().unwrap_err().to_string().contains("a pack is missing"));
    }
}
