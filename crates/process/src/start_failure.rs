//! Makes known why a server cannot start.
//!
//! The server writes the cause to a file in its runtime directory, which is in memory and so works on a full disk. The
//! host's agent and proxy send these records to the controllers, and `berth doctor` reads them. The supervisor restarts
//! a failed server every second, and each attempt renews the record. So one that is not renewed has ended.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use tracing::debug;

use crate::clock::Clock;
use crate::credential::Credential;
use crate::identity::Component;
use crate::net::Connector;
use crate::token::Signer;

/// How often the records are sent while there are any. A server that waits instead of exiting renews its own as often.
pub const INTERVAL: Duration = Duration::from_secs(3);

/// How long a record counts. An attempt to start can take several seconds, if it waits for other controllers.
pub const LIFETIME: Duration = Duration::from_secs(12);

/// A server that fails after running for longer than this had started.
const STARTUP: Duration = Duration::from_secs(60);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The most bytes of a cause that are read.
const CAUSE_BYTES: u64 = 2_000;

/// Names the parent of the runtime directories, where that is not `/run`.
const ROOT_VARIABLE: &str = "BERTH_RUN_DIR";
const FILE: &str = "start-failure";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    Controller,
    Agent,
    Proxy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub server: Server,
    pub cause: String,
}

/// The records of this host's servers.
#[derive(Clone, Debug)]
pub struct Records {
    root: PathBuf,
    /// Whether a supervisor has started this process. A mistyped command in a shell is no failure of a server.
    is_supervised: bool,
    opened_at: Instant,
}

/// What an agent or a proxy needs to send the records to the controllers.
#[derive(Debug)]
pub struct Relay {
    pub component: Component,
    pub identity: PathBuf,
    pub data_dir: PathBuf,
    pub controllers: Vec<String>,
    /// The configured name of the host. If it is empty, the kernel's is used.
    pub host_name: String,
}

/// The inputs for one call of the `ReportStartFailures` RPC. The caller makes it, since this crate does not depend on the
/// protobuf schema.
#[derive(Debug)]
pub struct ReportCall {
    pub channel: Channel,
    pub signer: Signer,
    pub host_name: String,
    pub failures: Vec<Failure>,
}

// === impl Server ===

impl Server {
    pub const ALL: [Self; 3] = [Self::Controller, Self::Agent, Self::Proxy];

    /// Returns the name of the program, which is also that of its systemd unit and its runtime directory.
    pub const fn program(self) -> &'static str {
        match self {
            Self::Controller => "berth-controller",
            Self::Agent => "berth-agent",
            Self::Proxy => "berth-proxy",
        }
    }
}

// === impl Records ===

impl Records {
    /// A server calls this first of all, because the time since then tells a failed start from a later failure.
    pub fn of_this_host() -> Self {
        let root = std::env::var_os(ROOT_VARIABLE);
        // systemd sets this variable for a unit that has a runtime directory.
        let is_supervised = root.is_some() || std::env::var_os("RUNTIME_DIRECTORY").is_some();
        Self {
            root: root.map_or_else(|| "/run".into(), PathBuf::from),
            is_supervised,
            opened_at: Instant::now(),
        }
    }

    /// Records why `server` does not serve. Without a runtime directory nothing is recorded, and the log has the cause.
    pub fn write(&self, server: Server, cause: &str) {
        if self.is_supervised
            && let Err(error) = replace(&self.path(server), cause)
        {
            debug!(%error, "cannot record why the start has failed");
        }
    }

    /// Records why `server` exits, unless it had started.
    pub fn write_exit(&self, server: Server, cause: &str) {
        if self.opened_at.elapsed() < STARTUP {
            self.write(server, cause);
        }
    }

    /// Returns the failures that still last.
    pub fn read(&self) -> Vec<Failure> {
        let failure = |server| Some(Failure { server, cause: read_recent(&self.path(server))? });
        Server::ALL.into_iter().filter_map(failure).collect()
    }

    pub fn path(&self, server: Server) -> PathBuf {
        self.root.join(server.program()).join(FILE)
    }
}

fn replace(path: &Path, cause: &str) -> io::Result<()> {
    let beside = path.with_extension("tmp");
    fs::write(&beside, cause)?;
    // Each server has a user of its own.
    fs::set_permissions(&beside, Permissions::from_mode(0o644))?;
    fs::rename(beside, path)
}

fn read_recent(path: &Path) -> Option<String> {
    // The agent is root, so it must not follow a link that a less privileged server has made.
    let flags = rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, rustix::fs::Mode::empty()).ok()?);
    let written = file.metadata().ok()?.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
    let now = Duration::from_millis(Clock::system().unix_ms().unsigned_abs());
    if now.abs_diff(written) > LIFETIME {
        return None;
    }
    let mut cause = Vec::new();
    file.take(CAUSE_BYTES).read_to_end(&mut cause).ok()?;
    Some(String::from_utf8_lossy(&cause).into_owned())
}

// === impl Relay ===

impl Relay {
    /// Runs `server`, and meanwhile reports the failures of its neighbours. If it fails to start, that is reported too.
    pub async fn run<E: std::fmt::Display, F: Future<Output = Result<(), Status>>>(
        self,
        server: impl Future<Output = Result<(), E>>,
        call: impl Fn(ReportCall) -> F,
    ) -> Result<(), E> {
        let records = Records::of_this_host();
        if !records.is_supervised {
            return server.await;
        }
        let relay = async {
            loop {
                sleep(INTERVAL).await;
                self.send(records.read(), &call).await;
            }
        };
        let ended = tokio::select! {
            biased;
            // Never cancelled, because the other branch does not end.
            ended = server => ended,
            // Cancel-safe: a report changes nothing that lasts.
            ended = relay => ended,
        };
        if let Err(error) = &ended {
            let own = match self.component {
                Component::Agent => Server::Agent,
                Component::Proxy => Server::Proxy,
            };
            records.write_exit(own, &format!("{error:#}"));
            self.send(records.read(), &call).await;
        }
        ended
    }

    /// Sends to every controller, because without a quorum none can pass the report on.
    async fn send<F: Future<Output = Result<(), Status>>>(
        &self,
        failures: Vec<Failure>,
        call: &impl Fn(ReportCall) -> F,
    ) {
        if failures.is_empty() {
            return;
        }
        let component = self.component;
        let identity = self.identity.clone();
        let data_dir = self.data_dir.clone();
        let open = move || Credential::open(component, &identity, &data_dir, Clock::system());
        // If this server's own key is the cause, its neighbour reports that.
        let Ok(credential) = crate::compute::run_now(open).await else { return };
        let connector = Connector::trusting(credential.trust());
        let host_name = match self.host_name.as_str() {
            "" => fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned(),
            name => name.to_owned(),
        };
        let calls = self.controllers.iter().map(|controller| {
            let report = ReportCall {
                channel: connector.channel(controller),
                signer: credential.signer(),
                host_name: host_name.clone(),
                failures: failures.clone(),
            };
            timeout(CALL_TIMEOUT, call(report))
        });
        let results = join_all(calls).await;
        debug!(?results, "reported the servers that cannot start");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(root: &Path) -> Records {
        fs::create_dir(root.join("berth-proxy")).unwrap();
        Records { root: root.to_owned(), is_supervised: true, opened_at: Instant::now() }
    }

    #[test]
    fn a_record_needs_a_runtime_directory_and_ends_unless_it_is_renewed() {
        let root = tempfile::tempdir().unwrap();
        let records = records(root.path());
        records.write(Server::Agent, "no directory");
        records.write(Server::Proxy, "no key");
        assert_eq!(records.read(), [Failure { server: Server::Proxy, cause: "no key".to_owned() }]);
        let file = File::open(records.path(Server::Proxy)).unwrap();
        file.set_modified(file.metadata().unwrap().modified().unwrap() - LIFETIME * 2).unwrap();
        assert_eq!(records.read(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_has_run_for_long_leaves_no_record() {
        let root = tempfile::tempdir().unwrap();
        let records = records(root.path());
        tokio::time::advance(STARTUP).await;
        records.write_exit(Server::Proxy, "a component failed");
        assert_eq!(records.read(), []);
    }

    #[test]
    fn a_link_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let records = records(root.path());
        fs::write(root.path().join("other"), "private").unwrap();
        std::os::unix::fs::symlink(root.path().join("other"), records.path(Server::Proxy)).unwrap();
        assert_eq!(records.read(), []);
    }
}
