//! Runs the functions of `machine.sh` on a machine through the system's `ssh`, and the operator's power commands.
//!
//! The script and its arguments travel on standard input, so no process list on either side shows the join token.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::settings::{Member, Settings};
use crate::backend::Context;
use crate::bootstrap::{self, quote};
use crate::child;
use crate::contract::{Code, Error, State};

const SCRIPT: &str = include_str!("machine.sh");
const RESULT_PREFIX: &str = "berth-machine: ";

/// The default configuration and state directories of `berth join`.
const CONFIG_DIR: &str = "/etc/berth";
const STATE_DIR: &str = "/var/lib";

/// The timeout for read-only calls and power commands.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for calls that wait for the machine's lock, its services or Docker.
const WRITE_TIMEOUT: Duration = Duration::from_secs(240);

/// SSH options that the operator cannot override. They are passed first, and `ssh` uses the first value of an option.
const FIXED_OPTIONS: [&str; 8] = [
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "IdentitiesOnly=yes",
    "ForwardAgent=no",
    "RequestTTY=no",
    "LogLevel=ERROR",
];
const DEFAULT_OPTIONS: [&str; 3] = ["ConnectTimeout=10", "ServerAliveInterval=10", "ServerAliveCountMax=3"];

/// The messages that `ssh` prints when it reached the server, but host key verification or authentication failed.
const REJECTIONS: [&str; 2] = ["Host key verification failed", "Permission denied ("];
/// The messages that `ssh` prints when it fails locally, before connecting. They do not indicate whether the machine is
/// powered on.
const LOCAL_FAULTS: [&str; 2] = ["No user exists for uid", "command-line"];

pub(super) struct Connection {
    arguments: Vec<String>,
    /// The configuration and state directories, shell-quoted. They are passed as the first arguments to the `begin`
    /// function of `machine.sh`.
    directories: String,
    /// The working directory for power commands.
    base: PathBuf,
}

/// The record, stored on a pool machine, that identifies its current owner.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) token: String,
    pub(super) tags: BTreeMap<String, String>,
}

/// The status that a pool machine reports.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Status {
    Free,
    /// The pool machine is in use. Its state is `Starting` until `berth join` has been launched, and `Stopping` once it
    /// is being returned to the pool.
    Claimed(State, Claim),
    /// The machine has been released, and `power_off` has run or is about to.
    PoweringOff,
    /// The machine is, or was, a Berth host that this driver did not set up.
    Foreign,
}

#[derive(Debug)]
pub(super) enum Failure {
    /// The connection failed or broke. The machine may be powered off.
    Unreachable(Error),
    Other(Error),
}

/// Parses arbitrary output of a pool machine, for fuzzing. Panics if the parser considers a machine free that did not
/// report being free.
pub fn fuzz(output: &str) {
    let is_free = matches!(status(&Member::default(), output), Ok(Status::Free));
    assert!(!is_free || output.contains("berth-machine: free"));
}

// === impl Connection ===

impl Connection {
    pub(super) fn new(
        settings: &Settings,
        options: &bootstrap::Options,
        context: &Context,
    ) -> Result<Self, String> {
        let file = |option: &str, path: &PathBuf| {
            let path = context.path(path).display().to_string();
            if path.contains(['"', '\\', '%', '$', '\n']) {
                return Err(format!("ssh would interpret the quote, backslash, % or $ in {path:?}"));
            }
            Ok(format!("{option}=\"{path}\""))
        };
        let files = [
            file("IdentityFile", &settings.identity_file)?,
            file("UserKnownHostsFile", &settings.known_hosts)?,
        ];
        let all =
            FIXED_OPTIONS.into_iter().chain(files.iter().chain(&settings.ssh_options).map(String::as_str));
        let arguments =
            ["-F", "/dev/null"].into_iter().chain(all.chain(DEFAULT_OPTIONS).flat_map(|it| ["-o", it]));
        let config_dir = options.config_dir.as_deref().unwrap_or(CONFIG_DIR);
        let state_dir = options.state_dir.as_deref().unwrap_or(STATE_DIR);
        Ok(Self {
            arguments: arguments.map(str::to_owned).collect(),
            directories: format!("{} {}", quote(config_dir), quote(state_dir)),
            base: context.base.clone(),
        })
    }

    pub(super) async fn status(&self, member: &Member) -> Result<Status, Failure> {
        status(member, &self.call(member, "", &["report"], READ_TIMEOUT).await?)
    }

    /// Claims a machine of the SSH pool for this request's token, if the machine is free. If the machine is then
    /// claimed for this token and has not joined yet, starts `berth join` on it.
    pub(super) async fn acquire(
        &self,
        member: &Member,
        claim: &Claim,
        join: &str,
        user_data: &str,
        was_off: bool,
    ) -> Result<Status, Failure> {
        let record = serde_json::to_string(claim).expect("a map of strings can be written as JSON");
        let words = ["acquire", &record, join, user_data, &was_off.to_string()];
        status(member, &self.call(member, &claim.token, &words, WRITE_TIMEOUT).await?)
    }

    /// Removes the Berth host from the pool machine and frees the machine, provided that it is claimed for this request
    /// token.
    pub(super) async fn release(
        &self,
        member: &Member,
        token: &str,
        powers_off: bool,
    ) -> Result<Status, Failure> {
        status(member, &self.call(member, token, &["release", &powers_off.to_string()], WRITE_TIMEOUT).await?)
    }

    /// Returns the output of the user data script and of `berth join`.
    pub(super) async fn console(&self, member: &Member, token: &str) -> Result<String, Failure> {
        self.call(member, token, &["console"], READ_TIMEOUT).await
    }

    /// Runs a power-on or power-off command on the controller. Does nothing if the command is not configured.
    pub(super) async fn power(
        &self,
        member: &Member,
        setting: &str,
        line: Option<&str>,
    ) -> Result<(), Error> {
        let Some(line) = line else { return Ok(()) };
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]).current_dir(&self.base);
        command.env("BERTH_MACHINE", &member.name).env("BERTH_MACHINE_HOST", &member.host);
        let what = format!("{setting} of {}", member.name);
        let output = child::run(&mut command, &[], READ_TIMEOUT).await;
        let output = output.map_err(|error| Error::unknown(format!("{what}: {error}")))?;
        if output.status.success() { Ok(()) } else { Err(output.failure(&what)) }
    }

    async fn call(
        &self,
        member: &Member,
        token: &str,
        words: &[&str],
        timeout: Duration,
    ) -> Result<String, Failure> {
        let words: Vec<String> = words.iter().map(|word| quote(word)).collect();
        // The shell runs a `{ ... }` group only after reading all of it, so a connection that breaks early changes
        // nothing.
        let input = format!(
            "{SCRIPT}{{ begin {} {}; {}; }} </dev/null\n",
            self.directories,
            quote(token),
            words.join(" ")
        );
        let mut command = Command::new("ssh");
        command.args(&self.arguments).args([
            "-p",
            &member.port.to_string(),
            "-l",
            &member.user,
            "--",
            &member.host,
        ]);
        command.arg(if member.user == "root" { "sh -s" } else { "sudo -n sh -s" });
        let output = child::run(&mut command, input.as_bytes(), timeout).await;
        let output =
            output.map_err(|error| Failure::Other(Error::unknown(format!("{}: {error}", member.name))))?;
        let error = |code, what: &str| {
            let lines: Vec<&str> = output.stderr.lines().map(str::trim).collect();
            let end = lines[lines.len().saturating_sub(2)..].join(" ");
            Error::new(code, format!("{} {what}{}", member.name, child::detail(&end)))
        };
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(255) if REJECTIONS.iter().any(|text| output.stderr.contains(text)) => {
                Err(Failure::Other(error(Code::Auth, "failed authentication")))
            }
            Some(255) if LOCAL_FAULTS.iter().any(|text| output.stderr.starts_with(text)) => {
                Err(Failure::Other(error(Code::Unknown, "was not contacted, because ssh failed")))
            }
            Some(255) => Err(Failure::Unreachable(error(Code::Unknown, "is unreachable"))),
            _ => Err(Failure::Other(error(Code::Unknown, "reported an error"))),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Unreachable(error) | Failure::Other(error)) = failure;
        error
    }
}

/// Parses a machine's status from the last result line of its output. Other lines are ignored, because a login script
/// may print them.
fn status(member: &Member, output: &str) -> Result<Status, Failure> {
    let line = output.lines().rev().find_map(|line| line.strip_prefix(RESULT_PREFIX)).unwrap_or_default();
    let claimed = |state, record| Some(Status::Claimed(state, serde_json::from_str(record).ok()?));
    let status = match line.split_once(' ').unwrap_or((line, "")) {
        ("free", "") => Some(Status::Free),
        ("off", "") => Some(Status::PoweringOff),
        ("foreign", "") => Some(Status::Foreign),
        ("starting", record) => claimed(State::Starting, record),
        ("running", record) => claimed(State::Running, record),
        ("stopping", record) => claimed(State::Stopping, record),
        _ => None,
    };
    let unreadable = || format!("{} printed no valid status{}", member.name, child::detail(output.trim()));
    status.ok_or_else(|| Failure::Other(Error::unknown(unreadable())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_claim_is_read_back_and_other_output_is_never_a_status(
            noise in "(?s).{0,40}",
            tags in prop::collection::btree_map("(?s).{0,8}", "(?s).{0,8}|\nberth-machine: free\n", 0..4),
        ) {
            let (member, claim) = (Member::default(), Claim { token: "i-1".to_owned(), tags });
            let line = format!("{RESULT_PREFIX}running {}", serde_json::to_string(&claim).unwrap());
            prop_assert!(status(&member, &noise).is_err());
            prop_assert!(status(&member, &line[..line.len() - 1]).is_err());
            prop_assert_eq!(status(&member, &format!("{noise}\n{line}\n{noise}")).unwrap(), Status::Claimed(State::Running, claim));
        }
    }
}
