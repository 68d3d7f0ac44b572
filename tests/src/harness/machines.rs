//! Machine drivers for test fleets: the `local` driver, and an `exec` driver with simulated agents into which tests can
//! inject faults.
//!
//! Machines outlive their controllers. They are killed when the test's fleet is cleaned up.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use berth_driver::local::{self, Subnet};
use serde_json::{Value, json};

use super::engine::Engine;
use super::slot::Slot;
use super::{binary, command};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/harness/test_driver.py");

/// The machine driver that a fleet's controllers use.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// The `local` driver, with the test application's images preloaded.
    Local,
    /// The `test` driver. See [`TestDriver`].
    Test,
}

/// A machine of the `local` driver.
#[derive(Clone, Debug)]
pub struct LocalMachine {
    /// The token that identifies the machine, which is also its host name.
    pub token: String,
    /// The address at which the test reaches the machine's proxy and containers.
    pub address: Ipv4Addr,
    /// The machine's Docker daemon.
    pub engine: Engine,
}

/// Controls and observes the `test` machine driver. Its methods panic if the driver's directory cannot be written.
#[derive(Clone, Debug)]
pub struct TestDriver(PathBuf);

/// A call that the test driver has received. It may not have finished.
#[derive(Clone, Debug)]
pub struct Call {
    /// The driver operation, such as `create`.
    pub verb: String,
    /// The machine's token, or empty if the call is not about one machine.
    pub token: String,
    /// The JSON request that the driver process received.
    pub request: Value,
    /// The time at which the call started.
    pub unix_ms: i64,
}

/// A fault that the test driver injects into the calls of one operation.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// Calls to the machine driver block before they take effect.
    PauseBefore,
    /// Driver calls take effect, but then block instead of responding.
    PauseAfter,
    /// Calls to the machine driver print extra text around a correct response.
    Noise,
    /// Calls to the machine driver print an invalid response, and have no effect.
    Garbage,
    /// Calls fail with this error code, and have no effect.
    Error(&'static str),
    /// Calls take effect, and then fail with this error code.
    ErrorAfter(&'static str),
    /// `list` returns no machines.
    Empty,
    /// `create` starts a machine that never joins.
    NeverJoin,
}

/// Returns the `PATH` for drivers written in Python. The system interpreter comes first, because a version manager's
/// shim slows every call.
#[must_use]
pub fn search_path() -> String {
    format!("/usr/bin:{}", std::env::var("PATH").unwrap_or_default())
}

/// Writes the machine driver configuration of a slot, and returns its path. `settings` are extra lines for the driver's
/// TOML table.
///
/// # Errors
/// If the file cannot be written, or the binaries are not built.
pub fn configure(slot: &Slot, kind: Kind, settings: &[String]) -> Result<PathBuf> {
    let table = match kind {
        // Machines get no route out of the test's network, so images come only from the cache or the built-in registry.
        Kind::Local => format!(
            r#"[local]
            kind = "local"
            directory = "machines"
            subnet = "10.252.{}.0/24"
            masquerade = false
            preload_images = ["berth-app:1", "berth-app:2"]
            agent_flags = ["--image-pull-behavior=prefer-cached", "--disk-pressure-percent=100"]"#,
            slot.number()
        ),
        Kind::Test => {
            let directory = TestDriver::of(slot.dir()).0;
            fs::create_dir_all(&directory)?;
            let programs = binary::path("berth")?.with_file_name("");
            let path = format!("{}:{}", programs.display(), search_path());
            // Reset the nice value, so that a simulated agent does not inherit the raised priority of the controller
            // that calls the driver.
            let nice = "exec nice -n $((-$(nice))) python3 -BSE \"$@\"";
            let (arguments, path) = (json!(["-c", nice, "sh", SCRIPT, directory]), json!(path));
            format!(
                "[test]\nkind = 'exec'\nprogram = 'sh'\narguments = {arguments}\nenvironment.PATH = {path}"
            )
        }
    };
    let file = slot.dir().join("drivers.toml");
    fs::write(&file, format!("{table}\n{}\n", settings.join("\n")))?;
    Ok(file)
}

/// Returns the `local` driver's machines in the fleet's directory `dir`, ordered by token.
#[must_use]
pub fn local_machines(dir: &Path) -> Vec<LocalMachine> {
    let machine = |token: String| {
        let dir = dir.join("machines").join(&token);
        let record: Value = serde_json::from_slice(&fs::read(dir.join("machine.json")).ok()?).ok()?;
        let network = record["subnet"].as_str()?.strip_suffix("0/24")?;
        let address = format!("{network}{}", record["host"]).parse().ok()?;
        Some(LocalMachine {
            token,
            address,
            engine: Engine::at(format!("unix://{}/docker.sock", dir.display())),
        })
    };
    names(&dir.join("machines")).into_iter().filter_map(machine).collect()
}

/// Kills all processes of a machine of the `local` driver.
pub(super) fn power_off(dir: &Path, token: &str) -> Result<()> {
    let recorded = fs::read_to_string(dir.join("machines").join(token).join("init.pid"))?;
    command::signal(recorded.lines().next().context("the file is empty")?.parse()?, "KILL");
    Ok(())
}

/// Returns the paths of the machines' log files, for both the `local` and the `test` driver.
pub(super) fn logs(dir: &Path) -> Vec<PathBuf> {
    let parents = [dir.join("machines"), TestDriver::of(dir).0.join("machines")];
    let machines =
        parents.iter().flat_map(|parent| names(parent).into_iter().map(move |name| parent.join(name)));
    let files = ["console.log", "disk/berth-agent.log", "disk/berth-proxy.log", "log"];
    machines.flat_map(|machine| files.map(|file| machine.join(file))).filter(|file| file.is_file()).collect()
}

/// Removes the machines and networks of every `local` driver below `dir`, including that of `berth dev`.
pub(super) fn sweep(dir: &Path) {
    for name in names(Path::new("/run")) {
        let Some(number) = name.strip_prefix("berth-").and_then(|hex| u32::from_str_radix(hex, 16).ok())
        else {
            continue;
        };
        let owner = fs::read_link(Path::new("/run").join(&name)).ok().filter(|owner| owner.starts_with(dir));
        if let (Some(owner), Ok(subnet)) =
            (owner, Subnet::try_from(format!("{}/24", Ipv4Addr::from(number << 8))))
        {
            // Use a separate thread, because this runs in `Drop`, possibly on a thread of another Tokio runtime.
            let removal = std::thread::spawn(move || -> Result<usize> {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                Ok(runtime.block_on(local::remove_all(&owner, subnet))?)
            });
            let _ = removal.join();
        }
    }
}

// === impl TestDriver ===

impl TestDriver {
    /// Returns the test driver in the fleet's directory `dir`.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self(dir.join("driver"))
    }

    /// Returns all calls that the driver has received, oldest first.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        let call = |line: &String| {
            let call: Value = serde_json::from_str(line).ok()?;
            let text = |field: &str| call[field].as_str().map(str::to_owned);
            let (request, unix_ms) = (call["request"].clone(), call["unixMs"].as_i64()?);
            Some(Call { verb: text("verb")?, token: text("token")?, request, unix_ms })
        };
        self.lines("calls").iter().filter_map(call).collect()
    }

    /// Returns the calls of one driver operation, oldest first.
    #[must_use]
    pub fn calls_of(&self, verb: &str) -> Vec<Call> {
        self.calls().into_iter().filter(|call| call.verb == verb).collect()
    }

    /// Returns the sorted tokens of the machines that exist.
    #[must_use]
    pub fn machines(&self) -> Vec<String> {
        let parent = self.0.join("machines");
        names(&parent).into_iter().filter(|name| parent.join(name).join("machine.json").exists()).collect()
    }

    /// Returns the token of every machine that was created, oldest first. A token that was created twice appears twice.
    #[must_use]
    pub fn created(&self) -> Vec<String> {
        self.lines("created")
    }

    /// Injects a fault into all future calls of a driver operation. Calls that a previous fault has paused are resumed.
    pub fn set(&self, verb: &str, fault: Fault) {
        let text = match fault {
            Fault::PauseBefore => "pause-before".to_owned(),
            Fault::PauseAfter => "pause-after".to_owned(),
            Fault::Noise => "noise".to_owned(),
            Fault::Garbage => "garbage".to_owned(),
            Fault::Error(code) => format!("error {code}"),
            Fault::ErrorAfter(code) => format!("error-after {code}"),
            Fault::Empty => "empty".to_owned(),
            Fault::NeverJoin => "never-join".to_owned(),
        };
        self.write(&format!("fault-{verb}"), &text);
    }

    /// Removes the fault of a driver operation. Paused calls are resumed, including those of a controller that was
    /// killed.
    pub fn clear(&self, verb: &str) {
        self.write(&format!("fault-{verb}"), "");
    }

    /// Returns the machine tokens of the operation's calls that are currently paused.
    #[must_use]
    pub fn paused(&self, verb: &str) -> Vec<String> {
        let prefix = format!("paused-{verb}-");
        // Skip the marker files of paused calls that were killed. Their processes no longer have a command line in
        // `/proc`.
        let is_alive =
            |pid: &str| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
        let files =
            names(&self.0).into_iter().filter(|name| name.strip_prefix(&prefix).is_some_and(is_alive));
        files.flat_map(|name| self.lines(&name)).collect()
    }

    /// Sets the number of machines at which `create` starts to fail with `quota`. `None` removes the limit.
    pub fn set_quota(&self, machines: Option<usize>) {
        self.write("quota", &machines.map(|count| count.to_string()).unwrap_or_default());
    }

    /// Gives a machine a Spot interruption notice with this deadline.
    pub fn notice(&self, token: &str, deadline_unix_s: i64) {
        self.write(&format!("notice-{token}"), &deadline_unix_s.to_string());
    }

    /// Kills a machine's agent. The machine is then `stopped`.
    pub fn power_off(&self, token: &str) {
        self.act("power-off", &json!({ "token": token }));
    }

    /// Deletes a machine without Berth's knowledge.
    pub fn vanish(&self, token: &str) {
        self.act("vanish", &json!({ "token": token }));
    }

    /// Starts a machine that Berth did not request, with `cluster` as its tag `berth:cluster`.
    pub fn add_orphan(&self, token: &str, cluster: &str) {
        self.act(
            "add-orphan",
            &json!({ "token": token, "tags": { "berth:cluster": cluster, "berth:token": token } }),
        );
    }

    fn act(&self, action: &str, request: &Value) {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"printf %s "$0" | python3 -BSE "$@""#, &request.to_string(), SCRIPT]);
        shell.env("PATH", search_path());
        command::output(shell.arg(&self.0).arg(action).stdin(Stdio::null()))
            .expect("the test driver's script succeeds");
    }

    fn write(&self, name: &str, text: &str) {
        let (file, new) = (self.0.join(name), self.0.join(format!("new-{name}")));
        fs::write(&new, text)
            .and_then(|()| fs::rename(&new, file))
            .expect("the test driver's directory is writable");
    }

    /// Returns the lines of a file in the driver's directory, without a last line that is still incomplete.
    fn lines(&self, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.0.join(name)).unwrap_or_default();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(str::to_owned).collect()
    }
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}
