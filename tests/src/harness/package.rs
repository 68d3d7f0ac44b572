//! Builds the Debian package, and boots a machine to install it on: Debian 13 with systemd, running in namespaces
//! (`tests/vm/container.sh`).

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::binary;
use super::cgroups;
use super::command::{child_of, output, signal};
use super::daemon::Namespaces;
use super::engine::Engine;
use super::site::{System, require_system};
use super::slot::Slot;
use super::wait::try_until;

const BOOT_DEADLINE: Duration = Duration::from_secs(60);

/// A Debian 13 system with systemd, running in namespaces. Dropping it kills all its processes.
#[derive(Debug)]
pub struct Machine {
    /// The `unshare` process, which is the parent of the machine's init process and kills it on exit.
    unshare: Child,
}

/// Returns a Debian 13 root file system with the packages that Berth's package recommends, and fetches it if it is
/// missing. `None` means that the test is skipped.
pub fn require_debian() -> Option<PathBuf> {
    require_system(System::Debian13)
}

/// Builds the Debian package from the binaries under test, with `folder` as the target directory. Returns the package's
/// path.
pub fn build(dir: &Path) -> Result<PathBuf> {
    Ok(PathBuf::from(output(script("package.sh", dir)?.arg("deb"))?.trim()))
}

/// Returns the Debian package of an earlier commit, or the one that `BERTH_PACKAGE_<commit>` names. This compiles for many
/// minutes the first time, so call it before the time limit of a fleet or a site begins.
pub fn earlier(commit: &str) -> Result<PathBuf> {
    let mut build = Command::new(root().join("tests/upgrade.sh"));
    let path = std::env::var(format!("BERTH_PACKAGE_{commit}"))
        .or_else(|_| output(build.args([commit, "package"])))?;
    Ok(path.trim().into())
}

/// Returns a script of `tools` that packs the binaries under test, with `dir` as the target directory.
pub(super) fn script(name: &str, dir: &Path) -> Result<Command> {
    let programs = binary::path("berth")?;
    let programs = programs.parent().context("a program is in a folder")?;
    let mut script = Command::new(root().join("tools").join(name));
    // Without compression, because the package is read only a few times.
    script
        .env("BERTH_BIN_DIR", programs)
        .env("CARGO_TARGET_DIR", dir)
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    Ok(script)
}

// === impl Machine ===

impl Machine {
    /// Boots a machine from the root file system `disk`, waits until all its services run, and loads the test image
    /// into its Docker daemon.
    pub async fn boot(slot: &Slot, disk: &Path) -> Result<Self> {
        let dir = slot.dir().join("machine");
        std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        let log = std::fs::File::create(dir.join("log")).context("create the log of a machine")?;
        let mut boot = Namespaces::Current.command();
        boot.arg(root().join("tests/vm/container.sh")).arg("boot").arg(disk).arg(&dir);
        boot.arg(cgroups::slot_parent(slot.number()).trim_start_matches('/'));
        boot.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let machine = Self { unshare: boot.spawn().with_context(|| format!("start {boot:?}"))? };
        let is_up = async || machine.run(&["systemctl", "is-system-running"]).map(drop);
        try_until(BOOT_DEADLINE, is_up).await.with_context(|| super::log_scan::tail(&dir.join("log"), 20))?;
        machine.load("berth-app:1")?;
        Ok(machine)
    }

    /// Runs a command on the machine, and returns its stdout.
    pub fn run(&self, line: &[&str]) -> Result<String> {
        output(self.command()?.args(line))
    }

    /// Copies a file into an existing directory on the machine.
    pub fn copy(&self, file: &Path, dir: &str) -> Result<()> {
        let name = file.file_name().context("a file has a name")?;
        let there = PathBuf::from(format!("/proc/{}/root{dir}", self.init()?)).join(name);
        std::fs::copy(file, &there).with_context(|| format!("copy {}", file.display())).map(drop)
    }

    fn load(&self, image: &str) -> Result<()> {
        let mut save = Engine::local().command(&["save", image]).stdout(Stdio::piped()).spawn()?;
        let archive = save.stdout.take().context("docker save has no output")?;
        let loaded = output(self.command()?.args(["docker", "load", "--quiet"]).stdin(archive));
        save.wait().context("wait for docker save")?;
        loaded.map(drop)
    }

    fn command(&self) -> Result<Command> {
        let mut command = Namespaces::Current.command();
        command.args(["nsenter", "--target", &self.init()?.to_string(), "--all", "--"]);
        command.args(["env", "-i", "HOME=/srv", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]);
        Ok(command)
    }

    fn init(&self) -> Result<u32> {
        child_of(self.unshare.id()).context("the machine has no first process")
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let init = self.init();
        // Kill `unshare` first, because it prints an error when it fails to pass on its child's SIGKILL.
        let _ = self.unshare.kill();
        if let Ok(init) = init {
            signal(init, "KILL");
        }
        let _ = self.unshare.wait();
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate's directory has a parent")
}
