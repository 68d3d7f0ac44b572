//! The `berth-sandbox` container runtime, which Docker runs instead of runc for containers that share a gVisor sandbox.
//!
//! `runsc` puts a container into another's sandbox based on annotations in its OCI specification, which Docker cannot
//! set. Docker also considers a container exited when its process exits, but all containers of a sandbox are one
//! process. So this runtime adds the annotations, and gives each container except the first a supervisor process (the
//! keeper), which runs as long as the container and exits with its exit code:
//!
//! ```text
//!  containerd-shim ► create ► runsc create
//!                       └► keeper, which has the container's streams ► runsc start ► runsc wait ► its exit code
//!  containerd-shim ► start ───┘
//! ```
//!
//! All other commands are passed to `runsc`.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use serde_json::{Map, Value, json};

/// The name of this runtime in Docker's configuration.
pub const RUNTIME: &str = "berth-sandbox";
/// The first argument that makes the agent binary act as the sandbox runtime.
pub const COMMAND: &str = "sandbox-runtime";
/// The environment variable that selects a container's sandbox. Its value is the id of a container whose sandbox to
/// join, or empty for a new sandbox. The variable is removed before the container's processes start.
pub const VARIABLE: &str = "BERTH_SANDBOX";

/// The option that gives the path of `runsc`. It precedes the runc arguments.
const PROGRAM: &str = "--runsc";
/// The internal command that runs a container's supervisor process.
const SUPERVISE: &str = "keep";
/// The `runsc` flags that send a container's writes to the host's file system, where Docker can read and measure them.
const FLAGS: [&str; 2] = ["--overlay2=none", "--file-access=shared"];

/// The socket on which a container's supervisor process listens until the container starts. It is in the container's
/// bundle directory.
const SOCKET: &str = "keeper";
/// The annotations from which `runsc` determines a container's sandbox.
const KIND: &str = "io.kubernetes.cri.container-type";
const SANDBOX_ID: &str = "io.kubernetes.cri.sandbox-id";
const START: u8 = b's';
const LEAVE: u8 = b'x';
/// The interval and the number of attempts when polling for a supervisor's socket.
const SOCKET_POLL: (Duration, usize) = (Duration::from_millis(5), 1_000);

/// How long a container's exit is delayed, so that its exec commands are seen to exit first.
const EXEC_EXIT_GRACE: Duration = Duration::from_millis(150);

/// The interval and the number of attempts for deleting a container while its sandbox is still shutting down.
const DELETE_RETRY: (Duration, usize) = (Duration::from_millis(200), 10);

/// The exit code of a container whose sandbox has died.
const KILLED: u8 = 137;

/// A parsed runc command line.
#[derive(Debug, PartialEq, Eq)]
struct Invocation {
    runsc: OsString,
    /// The global options, which precede the command.
    global: Vec<OsString>,
    command: String,
    arguments: Vec<OsString>,
}

/// Runs a runc command line and returns the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let done = Invocation::parse(arguments).and_then(|call| call.execute());
    done.unwrap_or_else(|error| {
        // Docker shows the runtime's stderr to the user.
        let _ = writeln!(io::stderr(), "{RUNTIME}: {error}");
        1
    })
}

// === impl Invocation ===

impl Invocation {
    fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, String> {
        let mut arguments = arguments.into_iter().peekable();
        let runsc = match arguments.next_if(|first| first == PROGRAM) {
            Some(_) => arguments.next().ok_or_else(|| format!("{PROGRAM} needs the path of runsc"))?,
            None => "runsc".into(),
        };
        let mut global = Vec::new();
        while let Some(flag) = arguments.next_if(|one| one.to_string_lossy().starts_with("--")) {
            let has_value = ["--root", "--log", "--log-format", "--criu"].iter().any(|name| flag == *name);
            global.push(flag);
            global.extend(arguments.next_if(|_| has_value));
        }
        // The command may be absent, as in `runc --version`.
        let command = arguments.next().unwrap_or_default();
        let command = command.into_string().map_err(|_| "the command is not valid UTF-8")?;
        Ok(Self { runsc, global, command, arguments: arguments.collect() })
    }

    fn execute(&self) -> Result<u8, String> {
        match self.command.as_str() {
            "create" => match annotate_sandbox(&self.bundle()?)? {
                Some(sandbox) if !sandbox.is_empty() => self.create_member(),
                _ => self.exec_runsc(),
            },
            "start" => match send_to_supervisor(&self.bundle()?, START) {
                Some(status) => Ok(status),
                None => self.exec_runsc(),
            },
            "kill" => {
                // If the container was never started, its supervisor is still waiting and must be told to exit.
                send_to_supervisor(&self.bundle()?, LEAVE);
                self.exec_runsc()
            }
            "delete" => {
                send_to_supervisor(&self.bundle()?, LEAVE);
                self.delete()
            }
            "exec" => {
                if let Some(process) = self.value_of("--process") {
                    edit_json(Path::new(process), |process| drop(take_variable(process)))?;
                }
                self.exec_runsc()
            }
            SUPERVISE => self.supervise(),
            _ => self.exec_runsc(),
        }
    }

    /// Returns the container's bundle directory, which is the directory of the `--log` file.
    fn bundle(&self) -> Result<PathBuf, String> {
        let log = self.global.iter().skip_while(|flag| *flag != "--log").nth(1);
        let bundle = log.and_then(|log| Path::new(log).parent()).map(Path::to_owned);
        bundle.ok_or_else(|| "--log must name a file in the container's directory".to_owned())
    }

    fn value_of(&self, flag: &str) -> Option<&OsString> {
        self.arguments.iter().skip_while(|one| *one != flag).nth(1)
    }

    fn runsc(&self, command: &str) -> Command {
        let mut runsc = Command::new(&self.runsc);
        runsc.args(FLAGS).args(&self.global);
        if !command.is_empty() {
            runsc.arg(command);
        }
        runsc
    }

    /// Replaces this process with `runsc`. Returns only on error.
    fn exec_runsc(&self) -> Result<u8, String> {
        let error = self.runsc(&self.command).args(&self.arguments).exec();
        Err(format!("start {}: {error}", self.runsc.display()))
    }

    /// Creates a container in another container's sandbox, and spawns its supervisor.
    fn create_member(&self) -> Result<u8, String> {
        let pid_file = self.value_of("--pid-file").ok_or("--pid-file is missing")?;
        let id = self.arguments.last().ok_or("the container id is missing")?;
        // Omit `--pid-file`, because `runsc` would write the sandbox's PID there instead of the supervisor's.
        let others = self.arguments.iter().filter(|one| *one != "--pid-file" && *one != pid_file);
        let status = self.runsc("create").args(others).status();
        let status = status.map_err(|error| format!("start {}: {error}", self.runsc.display()))?;
        if !status.success() {
            return Ok(code(status));
        }
        let bundle = self.bundle()?;
        let reported = |error: io::Error| format!("start the container's supervisor: {error}");
        let keeper = Command::new(std::env::current_exe().map_err(reported)?)
            .args([COMMAND, PROGRAM])
            .arg(&self.runsc)
            .args(&self.global)
            .arg(SUPERVISE)
            .arg(id)
            .current_dir(&bundle)
            .process_group(0)
            .spawn();
        fs::write(pid_file, keeper.map_err(reported)?.id().to_string()).map_err(reported)?;
        for _ in 0..SOCKET_POLL.1 {
            if bundle.join(SOCKET).exists() {
                return Ok(0);
            }
            std::thread::sleep(SOCKET_POLL.0);
        }
        Err("start the container's supervisor: it is not listening".to_owned())
    }

    /// Runs the supervisor: starts the container on request and waits until it exits. This process holds the
    /// container's standard streams, and runs in its bundle directory.
    fn supervise(&self) -> Result<u8, String> {
        let reported = |error: io::Error| format!("supervise a container: {error}");
        let listener = UnixListener::bind(SOCKET).map_err(reported)?;
        let (mut caller, _) = listener.accept().map_err(reported)?;
        let mut order = [LEAVE];
        caller.read_exact(&mut order).map_err(reported)?;
        if order != [START] {
            return Ok(KILLED);
        }
        let started = self.runsc("start").args(&self.arguments).status().map_err(reported)?;
        fs::remove_file(SOCKET).map_err(reported)?;
        // Ignore the error: the caller may have disconnected, which does not affect the container.
        let _ = caller.write_all(&[code(started)]);
        drop((caller, listener));
        if !started.success() {
            return Ok(code(started));
        }
        let waited =
            self.runsc("wait").args(&self.arguments).stderr(Stdio::null()).output().map_err(reported)?;
        // Give exec clients time to see their commands exit before the container does, as they would without a sandbox.
        std::thread::sleep(EXEC_EXIT_GRACE);
        let ended = serde_json::from_slice::<Value>(&waited.stdout).ok();
        let status = ended.as_ref().and_then(|ended| ended["exitStatus"].as_u64());
        Ok(status.and_then(|status| u8::try_from(status).ok()).unwrap_or(KILLED))
    }

    /// Deletes a container, with retries: if its sandbox was killed, deletion fails until the sandbox has fully exited.
    fn delete(&self) -> Result<u8, String> {
        let mut last = Ok(1);
        for _ in 0..DELETE_RETRY.1 {
            let status = self.runsc(&self.command).args(&self.arguments).status();
            last = status.map(code).map_err(|error| format!("start {}: {error}", self.runsc.display()));
            if last == Ok(0) {
                break;
            }
            std::thread::sleep(DELETE_RETRY.0);
        }
        last
    }
}

/// Sends a command to the supervisor process of a container that has not started, and returns the reply. Returns `None`
/// if no supervisor is listening.
fn send_to_supervisor(bundle: &Path, order: u8) -> Option<u8> {
    // Use a relative path, because the bundle's full path is too long for a Unix socket address.
    std::env::set_current_dir(bundle).ok()?;
    let mut keeper = UnixStream::connect(SOCKET).ok()?;
    keeper.write_all(&[order]).ok()?;
    let mut response = [KILLED];
    let _ = keeper.read_exact(&mut response);
    Some(response[0])
}

/// Adds the sandbox annotations to a container's OCI specification if it sets [`VARIABLE`], and returns the variable's
/// value.
fn annotate_sandbox(bundle: &Path) -> Result<Option<String>, String> {
    let mut sandbox = None;
    edit_json(&bundle.join("config.json"), |specification| {
        sandbox = specification.get_mut("process").and_then(take_variable);
        let Some(of) = &sandbox else { return };
        let annotations = match of.as_str() {
            "" => json!({ KIND: "sandbox" }),
            of => json!({ KIND: "container", SANDBOX_ID: of }),
        };
        let there = specification["annotations"].as_object().cloned().unwrap_or_default();
        let given = annotations.as_object().cloned().unwrap_or_default();
        specification["annotations"] = Value::Object(there.into_iter().chain(given).collect::<Map<_, _>>());
    })?;
    Ok(sandbox)
}

/// Removes [`VARIABLE`] from a process's environment and returns its value.
fn take_variable(process: &mut Value) -> Option<String> {
    let environment = process.get_mut("env")?.as_array_mut()?;
    let value = |one: &Value| Some(one.as_str()?.strip_prefix(VARIABLE)?.strip_prefix('=')?.to_owned());
    let found = environment.iter().find_map(value);
    environment.retain(|one| value(one).is_none());
    found
}

fn edit_json(path: &Path, change: impl FnOnce(&mut Value)) -> Result<(), String> {
    let reported = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = fs::read(path).map_err(|error| reported(&error))?;
    let mut document: Value = serde_json::from_slice(&text).map_err(|error| reported(&error))?;
    change(&mut document);
    fs::write(path, document.to_string()).map_err(|error| reported(&error))
}

fn code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(arguments: &[&str]) -> Invocation {
        Invocation::parse(arguments.iter().map(OsString::from)).expect("the command line is valid")
    }

    #[test]
    fn arguments_are_parsed_as_runc_parses_them() {
        let create = call(&[
            "--runsc",
            "/opt/runsc",
            "--root",
            "/run/r",
            "--log",
            "/b/log.json",
            "--log-format",
            "json",
            "--systemd-cgroup",
            "create",
            "--bundle",
            "/b",
            "--pid-file",
            "/b/init.pid",
            "c1",
        ]);
        assert_eq!((create.command.as_str(), create.global.len()), ("create", 7));
        assert_eq!(create.runsc, "/opt/runsc");
        assert_eq!(create.bundle().as_deref(), Ok(Path::new("/b")));
        assert_eq!(create.value_of("--pid-file"), Some(&OsString::from("/b/init.pid")));
        assert_eq!(call(&["--version"]).global, ["--version"]);
        assert!(Invocation::parse(["--runsc".into()]).is_err());
    }

    #[test]
    fn the_sandbox_variable_is_replaced_by_annotations() {
        let rows = [
            (json!(["A=b"]), None, json!({ "k": "v" })),
            (
                json!(["A=b", "BERTH_SANDBOX="]),
                Some(""),
                json!({ "k": "v", "io.kubernetes.cri.container-type": "sandbox" }),
            ),
            (
                json!(["BERTH_SANDBOX=c0", "A=b"]),
                Some("c0"),
                json!({
                    "k": "v",
                    "io.kubernetes.cri.container-type": "container",
                    "io.kubernetes.cri.sandbox-id": "c0",
                }),
            ),
        ];
        for (environment, expected, annotations) in rows {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("config.json");
            let specification = json!({ "process": { "env": environment }, "annotations": { "k": "v" } });
            fs::write(&path, specification.to_string()).unwrap();
            assert_eq!(annotate_sandbox(dir.path()).unwrap().as_deref(), expected);
            let after: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            assert_eq!(after["annotations"], annotations);
            assert_eq!(after["process"]["env"], json!(["A=b"]));
        }
    }
}
