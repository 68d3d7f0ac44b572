//! The disks of a host: one for each program, which can fill up by itself, and loses its unsynced writes at a power cut.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use berth_tests::harness::command::output;

use crate::schedule::Program;

const CUT_POWER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vm/cut_power.py");
/// What has reached the file survives a cut, so the file needs no barriers.
const MOUNT: &str = "mkdir -p $0; mount -o loop,nobarrier $0.ext4 $0";
/// Other mount namespaces have copies of the mount, which only the removal of its folder takes away.
const UNMOUNT: &str = r#"umount --lazy $0; rmdir $0
    timeout 60 sh -c 'while [ -n "$(losetup --associated $0)" ]; do sleep 0.1; done' $0.ext4"#;

/// Runs a shell script in which `$0` is a path on a disk.
pub(crate) fn on_disk(path: &Path, script: &str) -> Result<()> {
    output(Command::new("sh").args(["-ec", script]).arg(path)).map(drop)
}

pub(super) fn mount_point(host_dir: &Path, program: Program) -> PathBuf {
    host_dir.join(format!("{program:?}").to_lowercase())
}

pub(super) fn create(host_dir: &Path) -> Result<()> {
    std::fs::create_dir_all(host_dir)?;
    for program in Program::ALL {
        let size = if program == Program::Engine { "1G" } else { "600M" };
        let script = format!("mkfs.ext4 -q -m 0 -N 100000 -e remount-ro $0.ext4 {size}; {MOUNT}");
        on_disk(&mount_point(host_dir, program), &script)?;
    }
    Ok(())
}

/// Stops the disks without a flush, and kills the host's init process.
pub(super) fn cut_power(host_dir: &Path, init: u32) -> Result<()> {
    let disks = Program::ALL.map(|program| mount_point(host_dir, program).display().to_string());
    output(Command::new(CUT_POWER).arg(format!("{init}:{}", disks.join(":")))).map(drop)
}

/// Checks and mounts the disks after a power cut, as a boot does. No process of the host may be left.
pub(super) fn recover(host_dir: &Path) -> Result<()> {
    let script = format!("{UNMOUNT}; e2fsck -y $0.ext4 || [ $? = 1 ]; {MOUNT}");
    Program::ALL.into_iter().try_for_each(|program| on_disk(&mount_point(host_dir, program), &script))
}
