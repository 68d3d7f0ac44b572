//! Identifies the host's current boot.

use std::fs;

/// The file in a server's data directory that says that the machine is a copy of another. The server then does no work.
pub const COPY_MARKER: &str = "copy";

/// Returns an empty text if the boot is unknown. A host that is a container shares the kernel's boot id, so the start time
/// of process 1 is added.
pub fn id() -> String {
    let Ok(kernel) = fs::read_to_string("/proc/sys/kernel/random/boot_id") else { return String::new() };
    let init = fs::read_to_string("/proc/1/stat").unwrap_or_default();
    // The start time is the twentieth field after the command's name. Source: proc_pid_stat(5).
    let started = init.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(19));
    format!("{} {}", kernel.trim(), started.unwrap_or_default())
}
