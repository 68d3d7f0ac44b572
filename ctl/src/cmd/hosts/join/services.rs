//! Starts the agent and the proxy of this host: through systemd, or as background processes.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use berth_process::identity::Component;
use clap::ValueEnum;

use crate::dev::process;
use crate::environment_file::CONFIG_DIR;
use crate::failure::{Failure, OrUsage as _};

const ENABLED_UNITS: &str = "/etc/systemd/system/multi-user.target.wants";

/// How long a background process may take to stop. Matches `TimeoutStopSec` of the systemd units.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout of a `systemctl` call. It is long because a restart also waits for the unit's dependencies, such as
/// Docker.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Start {
    /// With systemd if it runs and --config-dir is the default, otherwise in the background
    Auto,
    /// Enable and restart the units
    Systemd,
    /// As background processes, which nothing restarts
    Background,
    /// Only write the files
    None,
}

pub(super) struct Services {
    start: Start,
    config_dir: PathBuf,
    state_dir: PathBuf,
}

// === impl Services ===

impl Services {
    /// Resolves how the agent and the proxy are started, and creates the configuration directory.
    pub(super) fn new(start: Start, config_dir: &Path, state_dir: &Path) -> Result<Self, Failure> {
        let has_units = config_dir == Path::new(CONFIG_DIR) && Path::new("/run/systemd/system").is_dir();
        let start = match start {
            Start::Auto if has_units => Start::Systemd,
            Start::Auto => Start::Background,
            Start::Systemd if !has_units => {
                return Err(Failure::usage(format!(
                    "--start systemd needs a running systemd and --config-dir {CONFIG_DIR}"
                )));
            }
            chosen => chosen,
        };
        let absolute =
            |path: &Path| std::path::absolute(path).or_usage(|| format!("finding {}", path.display()));
        create(config_dir)?;
        Ok(Self { start, config_dir: absolute(config_dir)?, state_dir: absolute(state_dir)? })
    }

    pub(super) fn starts(&self) -> bool {
        self.start != Start::None
    }

    pub(super) fn config_file(&self, name: &str) -> PathBuf {
        self.config_dir.join(name)
    }

    pub(super) fn identity(&self, component: Component) -> PathBuf {
        self.config_dir.join(format!("{}.json", component.name()))
    }

    pub(super) fn environment(&self, component: Component) -> PathBuf {
        self.config_dir.join(format!("{}.env", component.name()))
    }

    /// Restarts the agent or the proxy, even if no file has changed: an earlier run may have been interrupted after
    /// writing the files.
    pub(super) async fn restart(&self, component: Component, flags: &[String]) -> Result<(), Failure> {
        match self.start {
            Start::Systemd => {
                systemctl("enable", component).await?;
                // systemctl does not sync its link, without which the server would not start after a power cut.
                let _ = std::fs::File::open(ENABLED_UNITS).and_then(|folder| folder.sync_all());
                systemctl("restart", component).await
            }
            Start::Background => self.restart_process(component, flags).await,
            Start::Auto | Start::None => Ok(()),
        }
    }

    pub(super) fn log_hint(&self, component: Component) -> String {
        if self.start == Start::Systemd {
            return format!("see `journalctl -u {}`", program(component));
        }
        let log = self.data_dir(component).with_extension("log");
        format!("{} ends with:\n{}", log.display(), process::tail(&log, 5))
    }

    async fn restart_process(&self, component: Component, flags: &[String]) -> Result<(), Failure> {
        let (binary, data_dir) = (process::find(&program(component))?, self.data_dir(component));
        let pid_file = data_dir.with_extension("pid");
        if let Some(pid) = std::fs::read_to_string(&pid_file).ok().and_then(|text| text.trim().parse().ok()) {
            process::stop(pid, &data_dir, STOP_TIMEOUT).await;
        }
        create(&data_dir)?;
        let paths = [("--identity", self.identity(component)), ("--data-dir", data_dir.clone())];
        let paths = paths.into_iter().flat_map(|(flag, path)| [flag.to_owned(), path.display().to_string()]);
        let arguments: Vec<String> = paths.chain(flags.iter().cloned()).collect();
        let pid = process::start(&binary, &arguments, &data_dir.with_extension("log"))?;
        std::fs::write(&pid_file, format!("{pid}\n")).or_usage(|| format!("writing {}", pid_file.display()))
    }

    fn data_dir(&self, component: Component) -> PathBuf {
        self.state_dir.join(program(component))
    }
}

fn program(component: Component) -> String {
    format!("berth-{}", component.name())
}

/// Creates `directory` with mode 0700. Missing parents get the default mode.
fn create(directory: &Path) -> Result<(), Failure> {
    let parents = directory.parent().map_or(Ok(()), std::fs::create_dir_all);
    let created = parents.and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(directory));
    created.or_usage(|| format!("creating {}", directory.display()))
}

async fn systemctl(action: &str, component: Component) -> Result<(), Failure> {
    let unit = program(component);
    let text = format!("`systemctl {action} {unit}`");
    let mut command = tokio::process::Command::new("systemctl");
    let output = command.args([action, &unit]).stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(SYSTEMCTL_TIMEOUT, output).await;
    let output = output.map_err(|_| Failure::timed_out(format!("{text} timed out")))?;
    let output = output.or_usage(|| format!("running {text}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Failure::usage(format!("{text} failed: {}", String::from_utf8_lossy(&output.stderr).trim()))
        .hint("the host has joined; fix this and run the same command again"))
}
