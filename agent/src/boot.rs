//! Notices that the host has restarted since the agent last ran, which explains why its containers are gone.

use std::fs;
use std::path::Path;

/// The file in the data directory that identifies the boot during which the agent last ran.
const FILE: &str = "boot";

/// Returns whether the agent last ran during another boot. False if that is unknown.
pub(crate) fn is_new(data_dir: &Path) -> bool {
    let last = fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
    !last.is_empty() && current().is_some_and(|current| current != last)
}

/// Records the current boot. A failure is ignored, because it costs only a more precise stop reason.
pub(crate) fn record(data_dir: &Path) {
    let _ = fs::write(data_dir.join(FILE), current().unwrap_or_default());
}

/// Returns the id of this boot with a trailing newline, which is the form in which it is stored.
pub(crate) fn current() -> Option<String> {
    Some(berth_process::boot::id()).filter(|id| !id.is_empty()).map(|id| id + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_recorded_boot_counts_as_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_new(dir.path()), "the first start");
        record(dir.path());
        assert!(!is_new(dir.path()), "a restart of the agent");
        let kernel = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
        fs::write(dir.path().join(FILE), format!("{} earlier\n", kernel.trim())).unwrap();
        assert!(is_new(dir.path()), "the same kernel, and another process 1");
    }
}
