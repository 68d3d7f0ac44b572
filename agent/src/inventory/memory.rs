//! The memory that a protected host offers: no more than was measured to be free for tasks (docs/design/containers.md).
//!
//! The measurement is stored, and a later one can only raise the offer. A lower offer could leave a task that crashes, or
//! whose host reboots, without room to return.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use berth_process::checked_json;
use serde::{Deserialize, Serialize};

const FILE: &str = "memory.json";

/// The memory of a host when its agent starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    pub(super) host_mib: u32,
    /// What tasks could not have, even if none ran.
    pub(super) system_mib: u32,
    /// The reservations of the tasks that the host has already.
    pub(super) reserved_mib: u32,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    withheld_mib: u32,
}

/// Returns how much of the host's memory is not offered. A missing or damaged file is replaced.
pub(super) fn withheld_mib(data_dir: &Path, now: Measurement) -> u32 {
    let path = data_dir.join(FILE);
    // The kernel counts the code of running programs as available, and Docker and Berth grow by up to 90 MiB once tasks run.
    let needed_mib = now.system_mib.saturating_add((now.host_mib / 5).min(256));
    // Only a large difference shows that the stored figure was taken at a bad time, such as during an update of packages.
    let stored_mib = load(&path).filter(|mib| *mib <= needed_mib.saturating_add(now.host_mib / 8));
    if let Some(mib) = stored_mib {
        return mib;
    }
    let withheld_mib = needed_mib.min(now.host_mib.saturating_sub(now.reserved_mib.max(1)));
    tracing::info!(
        now.system_mib,
        now.reserved_mib,
        withheld_mib,
        "measured the memory that the system needs"
    );
    if let Err(error) = store(&path, withheld_mib) {
        tracing::warn!(%error, "cannot store the measured memory; the next start measures it again");
    }
    withheld_mib
}

fn load(path: &Path) -> Option<u32> {
    let stored: Stored = checked_json::decode(&std::fs::read(path).ok()?).ok()?;
    Some(stored.withheld_mib)
}

fn store(path: &Path, withheld_mib: u32) -> std::io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(&checked_json::encode(&Stored { withheld_mib })?)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Measurement = Measurement { host_mib: 960, system_mib: 325, reserved_mib: 0 };

    #[test]
    fn restarts_keep_the_offer_unless_the_system_needs_far_less() {
        let dir = tempfile::tempdir().unwrap();
        let starts = [325, 400, 900, 210, 200, 325];
        let withheld = starts.map(|system_mib| withheld_mib(dir.path(), Measurement { system_mib, ..IDLE }));
        assert_eq!(withheld, [517, 517, 517, 517, 392, 392]);
    }

    #[test]
    fn the_tasks_from_before_the_first_measurement_keep_their_room_also_after_they_have_stopped() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(withheld_mib(dir.path(), Measurement { reserved_mib: 768, ..IDLE }), 192);
        assert_eq!(withheld_mib(dir.path(), IDLE), 192);
    }

    #[test]
    fn a_host_without_free_memory_can_still_register() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(withheld_mib(dir.path(), Measurement { system_mib: 950, ..IDLE }), 959);
    }

    #[test]
    fn a_damaged_file_is_measured_again() {
        let dir = tempfile::tempdir().unwrap();
        withheld_mib(dir.path(), IDLE);
        let whole = std::fs::read_to_string(dir.path().join(FILE)).unwrap();
        for damaged in ["", &whole[..20], &whole.replace(":517", ":417")] {
            std::fs::write(dir.path().join(FILE), damaged).unwrap();
            assert_eq!(withheld_mib(dir.path(), Measurement { system_mib: 330, ..IDLE }), 522, "{damaged}");
        }
    }
}
