//! Tests the sandbox runtime with a script in place of `runsc`. A container must exit with the code that the script
//! reports, and its output must reach its streams.

use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, WaitOptions, set_child_subreaper, waitpid};

/// A fake `runsc` that records its arguments and reports that the container exited with 7.
const RUNSC: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >>asked
case "$*" in
*" start "*) echo hello ;;
*" wait "*) echo '{"id":"c1","exitStatus":7}' ;;
esac
"#;

/// Returns a command that invokes the sandbox runtime as the containerd shim would.
fn runtime(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_berth-agent"));
    command.args(["sandbox-runtime", "--runsc"]).arg(dir.join("runsc"));
    command.arg("--root").arg(dir).arg("--log").arg(dir.join("log.json")).args(arguments);
    command
}

fn create(dir: &Path, environment: &str) -> Command {
    let specification = format!(r#"{{"process": {{"env": ["{environment}"]}}}}"#);
    std::fs::write(dir.join("config.json"), specification).expect("config.json can be written");
    std::fs::write(dir.join("runsc"), RUNSC).expect("the fake runsc can be written");
    std::fs::set_permissions(dir.join("runsc"), std::fs::Permissions::from_mode(0o755))
        .expect("the fake runsc can be made executable");
    runtime(dir, &["create", "--pid-file", &dir.join("pid").display().to_string(), "c1"])
}

/// Waits for the process in the PID file, which Docker treats as the container, and returns its exit code.
fn end(dir: &Path) -> Option<i32> {
    let pid = std::fs::read_to_string(dir.join("pid"))
        .expect("the PID file exists")
        .parse()
        .expect("the PID file contains a number");
    let ended = waitpid(Pid::from_raw(pid), WaitOptions::empty())
        .expect("the process is a child of this test")
        .expect("the process has exited");
    ended.1.exit_status()
}

#[test]
fn a_sandboxed_containers_supervisor_exits_with_its_exit_code() {
    // Become a subreaper, like the containerd shim, so that the orphaned supervisor becomes a child of this process.
    set_child_subreaper(Some(rustix::process::getpid())).expect("this process can become a subreaper");
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let dir = dir.path();
    let mut made =
        create(dir, "BERTH_SANDBOX=c0").stdout(Stdio::piped()).spawn().expect("the create command starts");
    let mut output = made.stdout.take().expect("stdout is piped");
    assert!(made.wait().expect("the create command exits").success());
    assert!(runtime(dir, &["start", "c1"]).status().expect("the start command runs").success());
    assert_eq!(end(dir), Some(7));
    let mut said = String::new();
    output.read_to_string(&mut said).expect("the output is readable");
    assert_eq!(said, "hello\n", "its streams are those with which it was created");
    let requested = std::fs::read_to_string(dir.join("asked")).expect("the fake runsc recorded its calls");
    assert!(!requested.contains("--pid-file"), "that of the sandbox is not the container's: {requested}");

    // The supervisor of a container that was never started exits when the container is deleted.
    assert!(
        create(dir, "BERTH_SANDBOX=c0")
            .stdout(Stdio::null())
            .status()
            .expect("the create command runs")
            .success()
    );
    assert!(runtime(dir, &["delete", "c1"]).status().expect("the delete command runs").success());
    assert_eq!(end(dir), Some(137));
}
