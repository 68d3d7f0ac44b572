//! Finds, starts, identifies and stops child processes that outlive the CLI.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tokio::time::Instant;

use crate::failure::{Failure, OrUsage as _};

/// How often to check whether a stopping process has exited.
const POLL: Duration = Duration::from_millis(50);

/// The number of attempts to identify a process by its command line. Retries are needed because a new process has no
/// command line in `/proc` for a few microseconds.
const INSPECT_ATTEMPTS: u32 = 10;
const INSPECT_INTERVAL: Duration = Duration::from_millis(5);

/// Finds another Berth binary: next to the running one, or else in `PATH`.
pub(crate) fn find(program: &str) -> Result<PathBuf, Failure> {
    let own = std::env::current_exe().unwrap_or_default();
    let own_folder = own.parent().unwrap_or_else(|| Path::new("/"));
    find_in(program, own_folder, &std::env::var_os("PATH").unwrap_or_default())
}

fn find_in(program: &str, own_folder: &Path, path: &OsStr) -> Result<PathBuf, Failure> {
    let beside = std::iter::once(own_folder.to_owned());
    let mut places = beside.chain(std::env::split_paths(path)).map(|dir| dir.join(program));
    places.find(|place| place.is_file()).ok_or_else(|| {
        let dir = own_folder.display();
        Failure::usage(format!(
            "cannot find `{program}`: it is neither next to `berth` in {dir} nor in PATH"
        ))
        .hint(format!(
            "Berth's package includes all binaries; if you installed `berth` with cargo, run `cargo install \
             --git URL {program}`; in a clone, run `cargo build --workspace`"
        ))
    })
}

/// Runs `berth-agent --remove-task-network` to clean up this host's task network. Errors are ignored, because two
/// failures are expected: another agent may still use the network, or the user may lack the privileges to have created
/// a network at all.
pub(super) fn remove_task_network() {
    if let Ok(agent) = find("berth-agent") {
        let _ = Command::new(agent).arg("--remove-task-network").stdin(Stdio::null()).output();
    }
}

/// Starts a process in its own process group, so that Ctrl-C at the terminal does not reach it, and returns its PID.
pub(crate) fn start(binary: &Path, arguments: &[String], log: &Path) -> Result<u32, Failure> {
    let starting = || format!("starting {}", binary.display());
    let log = File::options().create(true).append(true).open(log).or_usage(starting)?;
    let errors = log.try_clone().or_usage(starting)?;
    let child = Command::new(binary)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .process_group(0)
        .spawn()
        .or_usage(starting)?;
    Ok(child.id())
}

/// Returns whether `pid` is the running process that was started with `data_dir`. PIDs are reused, so the directory
/// identifies the process.
pub(super) fn is_running(pid: u32, data_dir: &Path) -> bool {
    for _ in 0..INSPECT_ATTEMPTS {
        match inspect(pid, data_dir) {
            ProcessState::Running => return true,
            ProcessState::Exited => return false,
            ProcessState::Unknown => std::thread::sleep(INSPECT_INTERVAL),
        }
    }
    false
}

/// The result of inspecting a process in `/proc`.
enum ProcessState {
    Running,
    Exited,
    /// The command line is empty or different: the process is starting or exiting, or its PID was reused.
    Unknown,
}

fn inspect(pid: u32, data_dir: &Path) -> ProcessState {
    // The format is `pid (name) state …`. The name may contain anything, so split at the last parenthesis. A process
    // that has exited but was not reaped is a zombie.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    if stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with(['Z', 'X'])) {
        return ProcessState::Exited;
    }
    let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let data_dir = data_dir.as_os_str().as_encoded_bytes();
    let is_it = command_line.split(|byte| *byte == 0).any(|argument| argument == data_dir);
    if is_it { ProcessState::Running } else { ProcessState::Unknown }
}

/// Sends SIGTERM to a process, and SIGKILL if it has not exited within `patience`.
pub(crate) async fn stop(pid: u32, data_dir: &Path, timeout: Duration) {
    if !is_running(pid, data_dir) {
        return;
    }
    signal(pid, "TERM");
    let deadline = Instant::now() + timeout;
    while is_running(pid, data_dir) && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
    if is_running(pid, data_dir) {
        signal(pid, "KILL");
    }
}

/// Sends a signal with the shell's built-in `kill`, which is always available and needs no unsafe code.
fn signal(pid: u32, name: &str) {
    let _ = Command::new("/bin/sh")
        .args(["-c", "kill -s \"$1\" \"$2\"", "sh", name, &pid.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
}

/// Returns the last `lines` lines of a log file.
pub(crate) fn tail(log: &Path, lines: usize) -> String {
    const ENOUGH_BYTES: u64 = 8 * 1024;
    let read = || -> std::io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(ENOUGH_BYTES)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = read().unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Returns `preferred` if that port is free on loopback, and otherwise another free port.
pub(super) fn free_port(preferred: u16) -> u16 {
    use std::net::{Ipv4Addr, TcpListener};
    if TcpListener::bind((Ipv4Addr::LOCALHOST, preferred)).is_ok() {
        return preferred;
    }
    let any = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    any.map_or(preferred, |address| address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_without_the_data_directory_is_not_recognised() {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let log = dir.path().join("log");
        let script = "echo up; exec sleep 600".to_owned();
        let arguments = ["-c".to_owned(), script, dir.path().display().to_string()];
        let pid = start(Path::new("/bin/sh"), &arguments, &log).expect("the shell starts");
        // `exec sleep` replaces the process's command line, so the data directory is no longer among its arguments.
        let deadline = Instant::now() + Duration::from_secs(10);
        while tail(&log, 1) != "up" && Instant::now() < deadline {
            tokio::task::yield_now().await;
        }
        assert_eq!(tail(&log, 1), "up");
        assert!(!is_running(pid, Path::new("/somewhere/else")));
        signal(pid, "KILL");
    }

    #[test]
    fn a_process_counts_as_running_from_spawn_until_killed() {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let waits = ["-c".to_owned(), "kill -STOP $$; :".to_owned(), dir.path().display().to_string()];
        // The command line of a process appears in `/proc` only a moment after the process is spawned.
        let pids = (0..100).map(|_| {
            let pid = start(Path::new("/bin/sh"), &waits, &dir.path().join("log")).expect("the shell starts");
            assert!(is_running(pid, dir.path()), "{pid} counts as ended");
            pid
        });
        for pid in pids.collect::<Vec<_>>() {
            signal(pid, "KILL");
            let deadline = Instant::now() + Duration::from_secs(10);
            while is_running(pid, dir.path()) && Instant::now() < deadline {
                std::thread::yield_now();
            }
            assert!(!is_running(pid, dir.path()), "{pid} counts as running");
        }
    }

    #[test]
    fn find_prefers_a_sibling_binary_and_names_a_missing_one() {
        let dirs = [
            tempfile::tempdir().expect("a temporary directory can be created"),
            tempfile::tempdir().expect("a temporary directory can be created"),
        ];
        let [own, other] = dirs.each_ref().map(|dir| dir.path());
        let find = || find_in("berth-agent", own, other.as_os_str());
        let error = find().expect_err("the binary does not exist yet").to_string();
        assert!(error.contains("`berth-agent`") && error.contains(&own.display().to_string()), "{error}");
        for dir in [other, own] {
            std::fs::write(dir.join("berth-agent"), "").expect("the file can be written");
            assert_eq!(find().expect("the binary exists"), dir.join("berth-agent"));
        }
    }

    #[test]
    fn a_taken_port_is_replaced() {
        let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a loopback port is free");
        let port = taken.local_addr().expect("the listener is bound").port();
        assert_ne!(free_port(port), port);
    }
}
