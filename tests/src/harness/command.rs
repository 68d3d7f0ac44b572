//! Runs commands to completion. An error includes the full command line and its stderr.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// Runs the command and returns its stdout, or an error if it fails.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}:\n{}", output.status, stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a command line, split at whitespace, and returns its stdout. Arguments cannot contain spaces.
pub fn run(line: &str) -> Result<String> {
    let mut words = line.split_whitespace();
    let program = words.next().context("an empty command")?;
    output(Command::new(program).args(words))
}

/// Returns the id of a child process of `parent`, as seen from this process's PID namespace.
///
/// `nsenter` and `unshare` stay alive as the parent of the process that they start in another PID namespace.
#[must_use]
pub fn child_of(parent: u32) -> Option<u32> {
    let entries = std::fs::read_dir("/proc").ok()?;
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .find(|pid| parent_of(*pid) == Some(parent))
}

fn parent_of(pid: u32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

/// Sends a signal, such as `KILL`, to a process. Does nothing if the process has already exited.
pub fn signal(pid: u32, name: &str) {
    // The shell has `kill` built in, while the program of that name needs procps.
    let _ = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).output();
}
