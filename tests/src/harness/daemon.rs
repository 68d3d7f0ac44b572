//! A long-running process under test, with its command line and log file. It can be stopped and restarted.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::command::{child_of, signal};
use super::log_scan;
use super::wait::try_until;

const READY_DEADLINE: Duration = Duration::from_secs(30);

/// The namespaces in which a process runs.
#[derive(Clone, Debug)]
pub enum Namespaces {
    /// The test process's own namespaces.
    Current,
    /// The namespaces of a simulated host's init process.
    Host {
        /// The id of the init process, as seen from the test process's PID namespace.
        init: u32,
    },
}

/// A restartable server process under test. It is killed when dropped.
#[derive(Debug)]
pub struct Daemon {
    name: String,
    program: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
    prefix: &'static [&'static str],
    is_frozen: bool,
    has_shipped_timings: bool,
    log: PathBuf,
    ready_file: PathBuf,
    child: Option<Child>,
    /// The server's process id, if `child` is the server itself. `None` on a simulated host, where `child` is the
    /// `nsenter` that wraps the server.
    pid: Option<u32>,
}

// === impl Namespaces ===

impl Namespaces {
    /// Returns a command prefix that runs a program in these namespaces, and kills it when the calling thread exits.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if let Self::Host { init } = self {
            command.args(["nsenter", "--target", &init.to_string(), "--net", "--mount", "--pid", "--"]);
        }
        command
    }
}

// === impl Daemon ===

impl Daemon {
    /// Describes a daemon without starting it. Its log and its ready file are written to `dir`.
    #[must_use]
    pub fn new(name: &str, program: PathBuf, arguments: Vec<String>, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            program,
            arguments,
            variables: Vec::new(),
            prefix: &[],
            is_frozen: false,
            has_shipped_timings: false,
            log: dir.join("log"),
            ready_file: dir.join("ready.json"),
            child: None,
            pid: None,
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the test has started the daemon and not stopped it. The process may have exited by itself.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }

    /// Returns whether the daemon's process is alive.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let state = self.pid().and_then(|pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok());
        // A process that has exited but has not been waited for is a zombie, and its `stat` reads `pid (name) Z …`.
        state.is_some_and(|stat| !stat.contains(") Z "))
    }

    /// Returns the exit status if the process has exited by itself. The daemon can then be started again.
    pub fn take_exit(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        (self.child, self.pid, self.is_frozen) = (None, None, false);
        Some(status)
    }

    /// Returns the server's process id, or `None` if it is not started.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.pid.or_else(|| child_of(self.child.as_ref()?.id()))
    }

    /// Returns the process's resident anonymous memory (`RssAnon`) in KiB, or `None` if it is not running.
    #[must_use]
    pub fn memory_kib(&self) -> Option<u64> {
        let pid = self.pid()?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
        anonymous.split_whitespace().next()?.parse().ok()
    }

    /// Returns the address that the daemon's ready file lists under the key `what`, such as `ops`.
    #[must_use]
    pub fn listen_address(&self, what: &str) -> Option<String> {
        let ready: Value = serde_json::from_str(&std::fs::read_to_string(&self.ready_file).ok()?).ok()?;
        ready[what].as_str().map(str::to_owned)
    }

    /// Returns the daemon's whole log, across restarts.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the last 60 lines of the daemon's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        log_scan::tail(&self.log, 60)
    }

    /// Changes the value of a flag that is already on the daemon's command line. Takes effect at the next start.
    pub fn set_flag(&mut self, flag: &str, value: &str) {
        let values = self.arguments.iter_mut().skip_while(|argument| *argument != flag);
        values.skip(1).take(1).for_each(|old| value.clone_into(old));
    }

    /// Sets a command that executes the program, such as `setpriv`. Takes effect at the next start.
    pub fn set_prefix(&mut self, prefix: &'static [&'static str]) {
        self.prefix = prefix;
    }

    /// Runs a controller with its default election timeout and priority. Takes effect at the next start.
    pub fn use_shipped_timings(&mut self) {
        self.has_shipped_timings = true;
    }

    /// Starts the process, without waiting until it is ready.
    pub fn spawn(&mut self, namespaces: &Namespaces) -> Result<()> {
        self.spawn_with(namespaces, &[])
    }

    /// Starts the process with extra flags for this run only, without waiting until it is ready.
    pub fn spawn_with(&mut self, namespaces: &Namespaces, flags: &[&str]) -> Result<()> {
        ensure!(self.child.is_none(), "{} runs already", self.name);
        let _ = std::fs::remove_file(&self.ready_file);
        let log = self.open_log()?;
        let mut command = namespaces.command();
        if self.program.ends_with("berth-controller") && !self.has_shipped_timings {
            super::timing::prepare_controller(&mut command);
        }
        command
            .args(self.prefix)
            .arg(&self.program)
            .args(&self.arguments)
            .args(flags)
            .arg("--ready-file")
            .arg(&self.ready_file);
        command.envs(self.variables.iter().cloned());
        command.env("NO_COLOR", "1").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("start {command:?}"))?;
        self.pid = match namespaces {
            Namespaces::Current => Some(child.id()),
            Namespaces::Host { .. } => None,
        };
        self.child = Some(child);
        Ok(())
    }

    /// Waits until the daemon has written its ready file, and returns the file's contents.
    ///
    /// # Errors
    /// If the process exits instead, or is not ready in time.
    pub async fn ready(&mut self) -> Result<Value> {
        let (name, ready_file, log) = (self.name.clone(), self.ready_file.clone(), self.log.clone());
        let child = self.child.as_mut().with_context(|| format!("{name} is not started"))?;
        let mut ended = None;
        let ready = try_until(READY_DEADLINE, async || {
            ended = child.try_wait()?;
            if ended.is_some() {
                return Ok(Value::Null);
            }
            let text =
                std::fs::read_to_string(&ready_file).with_context(|| format!("{name} is not ready"))?;
            serde_json::from_str(&text).with_context(|| format!("the ready file of {name} is not whole"))
        });
        let ready = ready.await.with_context(|| log_scan::tail(&log, 30))?;
        if let Some(status) = ended {
            self.child = None;
            bail!("{name} ended with {status} instead of serving:\n{}", log_scan::tail(&log, 30));
        }
        Ok(ready)
    }

    /// Sends a signal, such as `STOP` or `CONT`, to the daemon's process.
    pub fn signal(&mut self, name: &str) {
        if let Some(pid) = self.pid.or_else(|| child_of(self.child.as_ref()?.id())) {
            signal(pid, name);
        }
        self.is_frozen = name == "STOP";
        if !self.is_frozen {
            self.resume_parent();
        }
    }

    /// Sends SIGCONT to the wrapping `nsenter`, if any. `nsenter` stops itself when its child stops, and resumes the
    /// child when it continues.
    fn resume_parent(&self) {
        if let Some(child) = self.child.as_ref().filter(|_| self.pid.is_none()) {
            signal(child.id(), "CONT");
        }
    }

    /// Sets an environment variable of the daemon. Takes effect at the next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Kills the process with SIGKILL, to simulate a crash: no handler runs and nothing is flushed.
    pub fn kill(&mut self) {
        if self.is_frozen {
            self.signal("CONT");
        }
        let Some(mut child) = self.child.take() else { return };
        // Kill the server, not its `nsenter` wrapper. The wrapper exits only after the server, so waiting for it
        // ensures that the server's resources are released.
        match self.pid.take().or_else(|| child_of(child.id())) {
            Some(pid) => signal(pid, "KILL"),
            None => drop(child.kill()),
        }
        // Resume `nsenter`, because while it is stopped it would never notice that its child has exited.
        signal(child.id(), "CONT");
        let _ = child.wait();
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// If the process does not exit by the deadline. It is then killed.
    pub async fn terminate(&mut self, deadline: Duration) -> Result<ExitStatus> {
        let child = self.child.as_mut().with_context(|| format!("{} is not started", self.name))?;
        let pid = self.pid.or_else(|| child_of(child.id()));
        signal(pid.with_context(|| format!("{} has no process", self.name))?, "TERM");
        let ended = try_until(deadline, async || child.try_wait()?.context("it still runs")).await;
        if ended.is_err() {
            self.kill();
        }
        (self.child, self.pid) = (None, None);
        ended.with_context(|| format!("{} does not end on SIGTERM", self.name))
    }

    /// Opens the log file for appending, so that one file covers all restarts.
    fn open_log(&self) -> Result<File> {
        let opened = OpenOptions::new().create(true).append(true).open(&self.log);
        opened.with_context(|| format!("open {}", self.log.display()))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
    }
}
