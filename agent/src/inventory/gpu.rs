//! Discovers a host's NVIDIA GPUs from the driver's files in `/proc`.

use std::path::Path;
use std::process::{Command, Stdio};

/// The directory in which the NVIDIA driver has one subdirectory per GPU.
pub(super) const DRIVER_DIR: &str = "/proc/driver/nvidia/gpus";

/// Returns the sorted UUIDs of the GPUs. The list is empty on a host without the NVIDIA driver.
pub(super) fn ids(dir: &Path) -> Vec<String> {
    let ids = listed(dir);
    if !ids.iter().any(|id| is_placeholder(id)) {
        return ids;
    }
    // The driver only learns the UUIDs on first use, so run `nvidia-smi` to initialise it.
    let woken = Command::new("nvidia-smi").arg("-L").stdin(Stdio::null()).output();
    let ids: Vec<String> = listed(dir).into_iter().filter(|id| !is_placeholder(id)).collect();
    tracing::info!(
        found = ids.len(),
        woken = woken.is_ok(),
        "the NVIDIA driver had not initialized its GPUs yet"
    );
    ids
}

/// Returns whether `id` is the driver's placeholder for a GPU that is not initialised yet: `GPU-????????-…`.
fn is_placeholder(id: &str) -> bool {
    id.contains('?')
}

fn listed(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut ids: Vec<String> = entries.filter_map(|entry| id(&entry.path().join("information"))).collect();
    ids.sort();
    ids
}

fn id(information: &Path) -> Option<String> {
    let text = std::fs::read_to_string(information).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("GPU UUID:"))?;
    Some(line.trim().to_owned()).filter(|id| !id.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpu_ids_are_read_from_the_driver_files() {
        let dir = tempfile::tempdir().unwrap();
        for (slot, id) in [("0000:01:00.0", "GPU-b"), ("0000:02:00.0", "GPU-a")] {
            let gpu = dir.path().join(slot);
            std::fs::create_dir(&gpu).unwrap();
            let text =
                format!("Model: \t\t Tesla T4\nIRQ:   \t\t 10\nGPU UUID: \t {id}\nVideo BIOS: \t 90.04\n");
            std::fs::write(gpu.join("information"), text).unwrap();
        }
        assert_eq!(ids(dir.path()), ["GPU-a", "GPU-b"]);
        assert_eq!(ids(&dir.path().join("none")), Vec::<String>::new());
        assert!(is_placeholder("GPU-????????-????-????-????-????????????") && !is_placeholder("GPU-a"));
    }
}
