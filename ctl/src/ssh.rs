//! Runs commands as root on other hosts, with the user's own `ssh` and its configuration.
//!
//! The commands for one host share a connection. Their words are visible to every user of both machines, so secrets go
//! over standard input.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use base64::Engine as _;
use clap::Args;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::process::Command;

use crate::failure::{Failure, OrUsage as _};

/// How long a command may take. Keep-alives notice a dead host sooner, so this is for a command that hangs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The exit code with which `ssh` reports its own errors. Source: ssh(1).
const SSH_ERROR: i32 = 255;
/// How many lines of a failed command's output an error shows.
const ERROR_LINES: usize = 12;

/// Held while `ssh` may ask the user something, so that the questions about several hosts do not mix.
static TERMINAL: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// How hosts are reached.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SshOptions {
    /// A configuration file for ssh, instead of ~/.ssh/config
    #[arg(long, value_name = "FILE")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ssh_config: Option<PathBuf>,
}

/// A connection to one host.
#[derive(Debug)]
pub(crate) struct Remote {
    destination: String,
    options: SshOptions,
    /// Holds the socket of the shared connection.
    sockets: TempDir,
    needs_sudo: bool,
}

/// Removes control characters other than line breaks, so that a host's output cannot drive the terminal.
pub(crate) fn printable(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.trim().chars().filter(|one| *one == '\n' || !one.is_control()).collect()
}

/// Whether a host name means this machine, from which a port leads to the host.
pub(crate) fn is_forwarded(name: &str) -> bool {
    name == "localhost" || name.starts_with("127.") || name == "::1"
}

// === impl SshOptions ===

impl SshOptions {
    /// Returns these options with absolute paths, completed from those that an earlier command stored.
    pub(crate) fn or_stored(&self, stored: &Self) -> Self {
        let config = self.ssh_config.as_ref().or(stored.ssh_config.as_ref());
        Self { ssh_config: config.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone())) }
    }
}

// === impl Remote ===

impl Remote {
    /// Describes `destination` without connecting to it.
    pub(crate) fn new(destination: &str, options: &SshOptions) -> Result<Self, Failure> {
        check_destination(destination)?;
        // Not in $TMPDIR, which can be too long for the path of a socket.
        let sockets = tempfile::Builder::new().prefix("berth-ssh-").tempdir_in("/tmp");
        let sockets = sockets.or_usage(|| "creating a directory in /tmp".to_owned())?;
        Ok(Self { destination: destination.to_owned(), options: options.clone(), sockets, needs_sudo: false })
    }

    /// Connects to `destination`, and checks that commands can run as root there.
    ///
    /// Cloud images answer root's key with the name of another user, who then takes root's place in the destination.
    pub(crate) async fn connect(destination: &str, options: &SshOptions) -> Result<Self, Failure> {
        let mut remote = Self::new(destination, options)?;
        let mut user_id = remote.log_in().await?;
        if let Some(user) = requested_user(&everything(&user_id)) {
            remote = Self::new(&with_user(destination, user), options)?;
            user_id = remote.log_in().await?;
        }
        let destination = remote.destination.clone();
        remote.needs_sudo = printable(&user_id.stdout).lines().last() != Some("0");
        if remote.needs_sudo {
            let sudo = remote.run(&["true"]).await?;
            if !sudo.status.success() {
                let message = format!("{destination}: cannot become root: {}", everything(&sudo));
                return Err(Failure::usage(message)
                    .hint("connect as root, or as a user who may run sudo without a password"));
            }
        }
        Ok(remote)
    }

    /// Opens the connection, and returns the output of `id -u`.
    async fn log_in(&self) -> Result<Output, Failure> {
        match self.run(&["id", "-u"]).await {
            Err(failure) if wants_an_answer(&failure.message) && std::io::stdin().is_terminal() => {
                let _turn = TERMINAL.lock().await;
                let command = self.ssh(&["-o", "BatchMode=no"]);
                self.execute(command, &["id", "-u"], tokio::io::empty(), COMMAND_TIMEOUT).await
            }
            other => other,
        }
    }

    pub(crate) fn destination(&self) -> &str {
        &self.destination
    }

    /// Runs a command as root. It is an error only if `ssh` itself fails or the command hangs.
    pub(crate) async fn run(&self, words: &[&str]) -> Result<Output, Failure> {
        self.execute(self.ssh(&["-o", "BatchMode=yes"]), words, tokio::io::empty(), COMMAND_TIMEOUT).await
    }

    /// Runs a command as root with `input` as its standard input, and returns its standard output. If the command
    /// fails, the error names `doing` and shows the end of what the command printed.
    pub(crate) async fn checked(
        &self,
        doing: &str,
        words: &[&str],
        input: impl AsyncRead + Unpin,
        limit: Duration,
    ) -> Result<String, Failure> {
        let output = self.execute(self.ssh(&["-o", "BatchMode=yes"]), words, input, limit).await?;
        if output.status.success() {
            return Ok(printable(&output.stdout));
        }
        let printed = printable(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
        let lines: Vec<&str> = printed.lines().collect();
        let end = lines[lines.len().saturating_sub(ERROR_LINES)..].join("\n  ");
        Err(Failure::rejected(format!("{}: {doing} failed ({}):\n  {end}", self.destination, output.status)))
    }

    /// Returns the name or address to which `ssh` connects, after the aliases of its configuration.
    pub(crate) async fn host_name(&self) -> Option<String> {
        self.setting("hostname ").await
    }

    /// Whether `ssh` connects without a jump host or a forwarded port, so that the host sees this machine's address.
    pub(crate) async fn is_direct(&self) -> bool {
        self.host_name().await.is_some_and(|name| !is_forwarded(&name))
            && self.setting("proxyjump ").await.is_none()
            && self.setting("proxycommand ").await.is_none()
    }

    async fn setting(&self, prefix: &str) -> Option<String> {
        let settings = Command::from(self.ssh(&["-G"])).stdin(Stdio::null()).output().await.ok()?;
        printable(&settings.stdout).lines().find_map(|line| line.strip_prefix(prefix)).map(str::to_owned)
    }

    /// Returns `SSH_CONNECTION` of a separate connection over IPv4, if the destination has such an address.
    pub(crate) async fn connection_over_ipv4(&self) -> Option<String> {
        let mut command = Command::from(self.ssh(&["-4", "-S", "none", "-o", "BatchMode=yes"]));
        let output = command.arg("printenv SSH_CONNECTION").stdin(Stdio::null()).kill_on_drop(true).output();
        let output = tokio::time::timeout(COMMAND_TIMEOUT, output).await.ok()?.ok()?;
        printable(&output.stdout).lines().last().map(str::to_owned)
    }

    fn ssh(&self, flags: &[&str]) -> std::process::Command {
        let mut command = std::process::Command::new("ssh");
        if let Some(config) = &self.options.ssh_config {
            command.arg("-F").arg(config);
        }
        command.arg("-T").arg("-S").arg(self.sockets.path().join("socket"));
        for option in [
            "ControlMaster=auto",
            "ControlPersist=120",
            "ConnectTimeout=30",
            "ServerAliveInterval=10",
            "ServerAliveCountMax=6",
            "RemoteCommand=none",
            "ClearAllForwardings=yes",
        ] {
            command.args(["-o", option]);
        }
        command.args(flags).arg("--").arg(&self.destination);
        command
    }

    async fn execute(
        &self,
        ssh: std::process::Command,
        words: &[&str],
        mut input: impl AsyncRead + Unpin,
        limit: Duration,
    ) -> Result<Output, Failure> {
        let destination = &self.destination;
        let mut command = Command::from(ssh);
        command.arg(command_line(words, self.needs_sudo)?).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().or_usage(|| "running ssh".to_owned())?;
        let stdin = child.stdin.take();
        let feed = async move {
            // A command that stops reading has failed, and its own message says why.
            if let Some(mut stdin) = stdin {
                let _ = tokio::io::copy(&mut input, &mut stdin).await;
                let _ = stdin.shutdown().await;
            }
        };
        let both = Box::pin(futures::future::join(feed, child.wait_with_output()));
        let Ok(((), output)) = tokio::time::timeout(limit, both).await else {
            return Err(Failure::timed_out(format!("{destination}: a command did not end within {limit:?}")));
        };
        let output = output.or_usage(|| "running ssh".to_owned())?;
        if output.status.code().is_none_or(|code| code == SSH_ERROR) {
            let message = format!("{destination}: ssh failed: {}", printable(&output.stderr));
            return Err(Failure::unreachable(message).hint(format!("check that `ssh {destination}` works")));
        }
        Ok(output)
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        // If this fails, the shared connection ends by itself after `ControlPersist`.
        let mut exit = self.ssh(&["-O", "exit"]);
        let _ = exit.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    }
}

fn check_destination(destination: &str) -> Result<(), Failure> {
    let is_odd = |one: char| one.is_whitespace() || one.is_control();
    if destination.is_empty() || destination.starts_with('-') || destination.contains(is_odd) {
        return Err(Failure::usage(format!("{destination:?} is not an SSH destination"))
            .hint("write it as HOST, USER@HOST or ssh://USER@HOST:PORT"));
    }
    Ok(())
}

/// Returns both streams of a command, because a forced command or a login shell may complain on either.
fn everything(output: &Output) -> String {
    format!("{}\n{}", printable(&output.stdout), printable(&output.stderr)).trim().to_owned()
}

/// Returns the user that the forced command of cloud-init's `disable_root` names. It says NONE if the image has none.
fn requested_user(printed: &str) -> Option<&str> {
    let (user, _) = printed.split_once("Please login as the user \"")?.1.split_once('"')?;
    let is_name = user.starts_with(|first: char| first.is_ascii_lowercase())
        && user.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character));
    is_name.then_some(user)
}

fn with_user(destination: &str, user: &str) -> String {
    let scheme = if destination.starts_with("ssh://") { "ssh://" } else { "" };
    let host = destination[scheme.len()..].rsplit('@').next().unwrap_or_default();
    format!("{scheme}{user}@{host}")
}

/// Whether `ssh` failed because it could not ask about a new host key or for a password.
fn wants_an_answer(message: &str) -> bool {
    message.contains("Host key verification failed") || message.contains("Permission denied")
}

/// Returns a line that runs `words` in any login shell. csh and fish read quotes differently from `sh`, so a command that
/// needs quotes is sent in Base64.
fn command_line(words: &[&str], needs_sudo: bool) -> Result<String, Failure> {
    let sudo: &[&str] = if needs_sudo { &["sudo", "-n", "--"] } else { &[] };
    let line =
        shlex::try_join(sudo.iter().chain(words).copied()).or_usage(|| "quoting a command".to_owned())?;
    if !line.contains(['\'', '"']) {
        return Ok(line);
    }
    // csh limits the length of a word. A multiple of three bytes needs no padding, so the parts can be joined.
    let parts: Vec<String> = line
        .as_bytes()
        .chunks(750)
        .map(|part| base64::engine::general_purpose::STANDARD.encode(part))
        .collect();
    Ok(format!(r#"sh -c 'line=$(printf %s "$@" | base64 -d) && eval "$line"' berth {}"#, parts.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_cannot_be_an_option() {
        for bad in ["", "-v", "root@a b", "a\n"] {
            assert!(check_destination(bad).is_err(), "{bad:?}");
        }
        for good in ["a", "root@10.0.0.1", "ssh://me@a-b:2222"] {
            assert!(check_destination(good).is_ok(), "{good}");
        }
    }

    #[test]
    fn words_reach_the_command_unchanged() {
        let long = "ä".repeat(2_000);
        let words = ["printf", "%s|", "a b", "$HOME", "it's", "", "one\ntwo", "!a\\", &long];
        let line = command_line(&words, false).unwrap();
        assert!(!line.contains(['\n', '!', '\\']), "{line}");
        let printed = std::process::Command::new("sh").args(["-c", &line]).output().unwrap().stdout;
        assert_eq!(String::from_utf8(printed).unwrap(), words[2..].join("|") + "|");
        assert_eq!(command_line(&["true"], true).unwrap(), "sudo -n -- true");
    }

    #[test]
    fn the_user_that_a_cloud_image_names_replaces_root() {
        let notice =
            |user: &str| format!("Please login as the user \"{user}\" rather than the user \"root\".");
        assert_eq!(requested_user(&notice("ec2-user")), Some("ec2-user"));
        for unusable in ["NONE", "", "-oProxyCommand=x", "a@elsewhere", "a b"] {
            assert_eq!(requested_user(&notice(unusable)), None, "{unusable}");
        }
        assert_eq!(with_user("root@a", "ubuntu"), "ubuntu@a");
        assert_eq!(with_user("alias", "ubuntu"), "ubuntu@alias");
        assert_eq!(with_user("ssh://root@[::1]:2222", "ubuntu"), "ssh://ubuntu@[::1]:2222");
    }

    #[test]
    fn output_loses_its_control_characters() {
        assert_eq!(printable(b"a\x1b[2J\r\nb\n"), "a[2J\nb");
    }
}
