//! The init process of a machine, `boot.sh`. Killing it ends all of the machine's processes, mounts and namespaces.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;
use tokio::time::Instant;

use super::store::{Files, Record, failed};
use super::{Settings, network};
use crate::child;
use crate::contract::{Code, Create, Error, Shape};

const CGROUPS: &str = "/sys/fs/cgroup";
/// How long to wait for a machine's processes to exit. After that, `delete` returns `stopping` and is called again.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The only environment variables that machines inherit, because the controller's environment includes secrets.
const INHERITED: [&str; 6] =
    ["HOME", "DOCKER_HOST", "DOCKER_CONFIG", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

/// The parameters for starting a machine.
pub(super) struct Boot<'a> {
    pub(super) request: &'a Create,
    pub(super) shape: &'a Shape,
    pub(super) settings: &'a Settings,
    /// The ports of the controllers that listen on loopback.
    pub(super) ports: Vec<u16>,
}

/// Returns the `PATH` for machines. It starts with the directory of the current executable, so that Berth's binaries
/// are found there first.
pub(super) fn search_path() -> OsString {
    let own = std::env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned()));
    let inherited = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let system = ["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    let all = own.into_iter().chain(std::env::split_paths(&inherited)).chain(system);
    std::env::join_paths(all.filter(|directory| directory.is_absolute())).unwrap_or(inherited)
}

pub(super) fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", search_path());
    command.envs(INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    command
}

/// Starts a machine, and returns once it runs independently of this call. If the future is dropped before that, the
/// init process exits.
pub(super) async fn start(files: &Files, record: &Record, boot: &Boot<'_>) -> Result<(), Error> {
    if !stop(files, record).await {
        return Err(Error::new(Code::Conflict, "the processes of an earlier attempt have not ended"));
    }
    let (script, log) = (files.directory().join("boot.sh"), files.log());
    fs::write(&script, include_str!("boot.sh")).map_err(failed("write", &script))?;
    let console = File::options().create(true).append(true).open(&log).map_err(failed("open", &log))?;
    let mut unshare = command("setsid");
    unshare.args(["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]);
    unshare.args(["--propagation", "slave", "sh"]).arg(&script).args(boot.join_arguments(files, record));
    unshare.envs(boot.environment(record)?).current_dir(files.directory());
    let spawned = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(console).spawn();
    let mut process = spawned.map_err(failed("run", &script))?;
    let ended =
        || Error::unknown(format!("the machine did not start{}", child::detail(files.console().trim())));
    let (mut stdin, stdout) = process.stdin.take().zip(process.stdout.take()).ok_or_else(ended)?;
    let mut lines = BufReader::new(stdout).lines();
    let pid = lines.next_line().await.ok().flatten().and_then(|line| line.parse().ok()).ok_or_else(ended)?;
    files.write_pid(pid)?;
    network::attach(record.subnet, record.host, pid).await?;
    stdin.write_all(format!("{}\n", boot.request.join.token).as_bytes()).await.map_err(|_| ended())?;
    files.mark_booted()
}

/// Kills the machine's processes and removes its cgroups. Returns whether both steps completed.
pub(super) async fn stop(files: &Files, record: &Record) -> bool {
    let deadline = Instant::now() + STOP_TIMEOUT;
    let name = cgroup(record);
    let top = Path::new(CGROUPS);
    let hierarchies =
        if top.join("cgroup.controllers").exists() { vec![top.to_owned()] } else { children(top) };
    loop {
        // The init process exits only after all other processes in its PID namespace have exited.
        if let Some(pid) = files.pid().and_then(Pid::from_raw) {
            let _ = kill_process(pid, Signal::KILL);
            thaw(&top.join("freezer").join(&name));
        } else if hierarchies.iter().all(|hierarchy| remove_cgroup(&hierarchy.join(&name))) {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

// === impl Boot ===

impl Boot<'_> {
    fn join_arguments(&self, files: &Files, record: &Record) -> Vec<OsString> {
        if self.request.join.controllers.is_empty() {
            return Vec::new();
        }
        let mut arguments: Vec<OsString> = vec!["--state-dir".into(), files.disk().into()];
        // Use a fixed configuration directory, because the real path may contain characters that an environment file
        // cannot hold.
        let own = ["--start=background", "--config-dir=/run/machine/config"].map(str::to_owned);
        let mut agent = vec![
            "--".to_owned(),
            "--docker-host=unix:///run/docker.sock".to_owned(),
            format!("--docker-cgroup-parent=/{}", cgroup(record)),
            format!("--address={}", record.subnet.address(record.host)),
            // The computer sends from this address, whichever it has registered.
            format!("--trusted-networks={}/32", record.subnet.gateway()),
            format!("--cpu-units={:.0}", self.shape.cpu * 1024.0),
            format!("--memory-mib={}", self.shape.mem_mib),
        ];
        agent.extend((self.shape.disk_gib > 0).then(|| format!("--disk-mib={}", self.shape.disk_gib * 1024)));
        let words = own.into_iter().chain(self.request.join_arguments()).chain(agent);
        arguments.extend(words.chain(self.settings.agent_flags.iter().cloned()).map(OsString::from));
        arguments
    }

    fn environment(&self, record: &Record) -> Result<[(&'static str, String); 8], Error> {
        let quoted = |words: &[String]| {
            shlex::try_join(words.iter().map(String::as_str)).map_err(|error| {
                Error::new(Code::Invalid, format!("a setting of the driver is invalid: {error}"))
            })
        };
        let archives = self.settings.preload_archives.iter().map(|path| path.display().to_string());
        Ok([
            ("NAME", record.token.clone()),
            ("ADDRESS", record.subnet.address(record.host).to_string()),
            ("GATEWAY", record.subnet.gateway().to_string()),
            ("CGROUP", format!("/{}", cgroup(record))),
            ("PORTS", network::port_list(&self.ports)),
            ("IMAGES", quoted(&self.settings.preload_images)?),
            ("ARCHIVES", quoted(&archives.collect::<Vec<_>>())?),
            ("DOCKER_FLAGS", quoted(&self.settings.docker_flags)?),
        ])
    }
}

/// Returns the name of the parent cgroup of the machine's containers.
fn cgroup(record: &Record) -> String {
    format!("{}-{}", record.subnet.name(), record.token)
}

/// Unfreezes a cgroup and its descendants. With cgroup v1, SIGKILL has no effect on a paused container.
fn thaw(cgroup: &Path) {
    let _ = fs::write(cgroup.join("freezer.state"), "THAWED");
    children(cgroup).iter().for_each(|child| thaw(child));
}

fn remove_cgroup(cgroup: &Path) -> bool {
    children(cgroup).iter().all(|child| remove_cgroup(child))
        && (fs::remove_dir(cgroup).is_ok() || !cgroup.exists())
}

fn children(cgroup: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}
