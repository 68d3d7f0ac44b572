//! Tests the volume tool on a disk that loses writes in the background, as a full thin-provisioned disk does.

use std::process::Command;

use berth_tests::harness::command::output;
use berth_tests::harness::{binary, require_hosts};

/// Pipes the file `input` into the volume tool's action `$1`. The disk's backing store is too small for the first 24 MiB, and
/// another process's sync receives that error. The store then grows, so every later write succeeds. Prints the tool's error.
const LOSE_WRITES: &str = r#"
    mkdir -p store disk
    mount -t tmpfs -o size=16m none store
    truncate -s 128M store/image
    mkfs.ext4 -q -O ^has_journal -N 128 -e continue store/image
    mount -o loop store/image disk
    mkdir disk/volume
    {
        head -c 24M input
        ! sync --file-system disk 2>/dev/null || echo "the disk lost no write" >&2
        mount -o remount,size=256m store
        tail -c +$((24 * 1024 * 1024 + 1)) input
    } | "$AGENT" volume "$1" disk/volume 2>error >/dev/null || cat error
"#;

#[test]
fn a_copy_fails_even_if_another_process_received_its_write_error() {
    if !require_hosts() {
        return;
    }
    let (dir, agent) = (tempfile::tempdir().unwrap(), binary::path("berth-agent").unwrap());
    let shell = |script: &str, action: &str| {
        let line = ["--mount", "sh", "-ec", script, "sh", action];
        output(Command::new("unshare").args(line).env("AGENT", &agent).current_dir(&dir)).unwrap()
    };
    shell("mkdir content; head -c 32M /dev/urandom >content/file", "");
    for (source, action) in [
        (r#"echo | "$AGENT" volume send content"#, "receive"),
        (r#""$AGENT" volume export content"#, "import"),
        ("tar --create content", "seed"),
    ] {
        shell(&format!("{source} >input"), "");
        let error = shell(LOSE_WRITES, action);
        assert!(error.contains("(os error 5)") || error.contains("(os error 28)"), "{action}: {error:?}");
    }
}
