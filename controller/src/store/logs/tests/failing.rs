//! Tests recovery from a single failed disk write. The test runs in a child process, because it causes the failure with
//! a process-wide file size limit.

use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::*;

const CHILD: &str = "BERTH_TEST_FAILING_DISK";

#[tokio::test]
async fn one_write_that_fails_does_not_end_the_archive() {
    if std::env::var_os(CHILD).is_some() {
        return fail_once().await;
    }
    let this_file = module_path!().split_once("::").unwrap().1;
    // Exceeding the file size limit also raises SIGXFSZ, which kills the process unless it is ignored.
    let ended = Command::new("sh")
        .args(["-c", "trap '' XFSZ; exec \"$0\" --exact \"$1\""])
        .arg(std::env::current_exe().unwrap())
        .arg(format!("{this_file}::one_write_that_fails_does_not_end_the_archive"))
        .env(CHILD, "yes")
        .output()
        .unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stdout));
}

async fn fail_once() {
    let dir = tempfile::tempdir().unwrap();
    let archive = RunningDisk::open(dir.path(), 64 * MIB);
    archive.put("a", &[(1, "before")]).await;
    let no_limit = getrlimit(Resource::Fsize);
    setrlimit(Resource::Fsize, Rlimit { current: Some(1), ..no_limit }).unwrap();
    let refused = archive.disk.store(batch("a", &[(2, "meanwhile")])).await;
    setrlimit(Resource::Fsize, no_limit).unwrap();
    assert!(refused.is_err(), "it was not on the disk");
    archive.put("a", &[(3, "after")]).await;
    assert_eq!(archive.messages(all()).await, ["before", "after"]);
}
