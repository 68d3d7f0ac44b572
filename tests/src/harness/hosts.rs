//! Simulated hosts. Each consists of a network, a mount and a PID namespace, and can have a separate Docker daemon.
//!
//! All hosts of a fleet are connected to one switch, a bridge in a separate namespace, and the test process reaches
//! them through one interface. A host's init process owns all its processes and mounts, so killing it simulates a power
//! cut, and cleanup needs no list of what was started. The network namespaces are named, so a host keeps its address
//! and its link to the switch across a power cut.

mod network;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::binary;
use super::cgroups;
use super::command::{child_of, signal};
use super::daemon::Namespaces;
use super::engine::Engine;
use super::requirement::require_runsc;
use super::site::{System, require_system};
use super::slot::Slot;
use super::wait::try_until;
use network::Network;

/// The image with a shell. It may be missing, because it is built only for the tests that require it.
const SHELL_IMAGE: &str = "berth-shell:1";
const ENGINE_DEADLINE: Duration = Duration::from_secs(60);

/// The script that runs as a host's init process. After mounting, it only reaps orphaned processes.
///
/// It hides two directories behind a tmpfs. One holds the socket of the machine's containerd, which the host's Docker
/// daemon would otherwise use. The other holds the sockets of userspace WireGuard, which are named after interfaces and
/// so would collide between hosts.
const INIT: &str = "for folder in /run/wireguard /run/containerd; do
    mkdir -p $folder && mount -t tmpfs tmpfs $folder || exit 1
done
while :; do sleep 3600 & wait $!; done";

/// The options that apply to all simulated hosts of a fleet.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostOptions {
    /// Whether each host is in a separate subnet, with a router between them.
    pub routed: bool,
    /// The file system that enforces per-container disk quotas, or `None` for no quotas.
    pub quotas: Option<Quotas>,
    /// Whether the hosts' Docker daemons have the `berth-sandbox` runtime.
    pub sandboxes: bool,
    /// The system whose programs and Docker settings the hosts have, or `None` for those of this machine.
    pub system: Option<System>,
}

/// A file system on which Docker can limit the disk usage of each container.
#[derive(Clone, Copy, Debug)]
pub enum Quotas {
    /// Btrfs, with a quota on each container's subvolume.
    Btrfs,
    /// XFS, with project quotas enabled by a mount option.
    Xfs,
}

/// The simulated hosts of one test fleet.
#[derive(Debug)]
pub struct Hosts {
    network: Network,
    hosts: Vec<Host>,
}

#[derive(Debug)]
struct Host {
    dir: PathBuf,
    slot: u8,
    number: u8,
    kind: HostOptions,
    /// The `unshare` process, which is the parent of the init process and kills it on exit. `None` while the host is
    /// off.
    unshare: Option<Child>,
    engine_wanted: bool,
}

/// Removes the network namespaces and cgroups that a test fleet's simulated hosts left behind. `slot` is the number
/// that identifies the fleet.
pub fn sweep(slot: u8) {
    network::sweep(slot);
    cgroups::sweep(slot);
}

// === impl Hosts ===

impl Hosts {
    /// Creates a host for each entry of `engines`, with a Docker daemon if the entry is true, and waits until the
    /// daemons respond.
    pub async fn start(slot: &Slot, engines: &[bool], kind: HostOptions) -> Result<Self> {
        let network = Network::create(slot.number(), u8::try_from(engines.len())?, kind.routed)?;
        let mut hosts = Self { network, hosts: Vec::new() };
        for (number, engine_wanted) in (1..).zip(engines) {
            let dir = slot.dir().join(format!("host-{number}"));
            let engine_wanted = *engine_wanted;
            hosts.hosts.push(Host { dir, slot: slot.number(), number, kind, unshare: None, engine_wanted });
            hosts.power_on(hosts.hosts.len() - 1).await?;
        }
        hosts.wait_for_engines().await?;
        Ok(hosts)
    }

    /// Returns the IP address at which other hosts and the test process reach a host.
    #[must_use]
    pub fn address(&self, index: usize) -> Ipv4Addr {
        self.network.address(self.hosts[index].number)
    }

    /// Returns the Docker daemon of a host.
    #[must_use]
    pub fn engine(&self, index: usize) -> Engine {
        Engine::at(format!("unix://{}", self.hosts[index].socket().display()))
    }

    /// Returns the namespaces in which to start a host's processes, or an error if the host is off.
    pub fn namespaces(&self, index: usize) -> Result<Namespaces> {
        Ok(Namespaces::Host { init: self.hosts[index].init()? })
    }

    /// Partitions a host: all packets to and from it are dropped, but its link stays up.
    pub fn partition(&self, index: usize) -> Result<()> {
        self.network.unplug(self.hosts[index].number)
    }

    /// Ends the network partition that [`Self::partition`] created.
    pub fn heal(&self, index: usize) -> Result<()> {
        self.network.plug_in(self.hosts[index].number)
    }

    /// Simulates a power cut: every process of the host is killed, and its disk is preserved.
    pub fn power_off(&mut self, index: usize) {
        self.hosts[index].power_off();
    }

    /// Boots a host that is off, and starts its Docker daemon without waiting until that is ready.
    pub async fn power_on(&mut self, index: usize) -> Result<()> {
        let namespace = self.network.namespace(self.hosts[index].number);
        self.hosts[index].power_on(&namespace).await
    }

    /// Kills only the Docker daemon of a host. Its containers keep running.
    pub fn kill_engine(&self, index: usize) -> Result<()> {
        self.signal_engine(index, "KILL")
    }

    /// Sends a signal to a host's Docker daemon. Returns an error if the daemon is not running.
    pub fn signal_engine(&self, index: usize, name: &str) -> Result<()> {
        let host = &self.hosts[index];
        let mut command = self.namespaces(index)?.command();
        command.args(["sh", "-c", "kill -$1 $(cat \"$0\")"]).arg(host.pid_file()).arg(name);
        super::command::output(&mut command).map(drop)
    }

    /// Starts a host's Docker daemon without waiting until it is ready. Returns an error if the host is off.
    pub fn start_engine(&self, index: usize) -> Result<()> {
        self.hosts[index].start_engine()
    }

    /// Returns a command prefix that runs a program in the switch's network namespace. There, port `p0` connects to the
    /// test process and `p1` to the first host.
    #[must_use]
    pub fn on_switch(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.network.switch())).arg("--");
        command
    }

    /// Restarts the Docker daemon that [`Self::kill_engine`] killed, and waits until it responds.
    pub async fn restart_engine(&self, index: usize) -> Result<()> {
        self.hosts[index].start_engine()?;
        self.wait_for_engines().await
    }

    /// Waits until the Docker daemon of every host that has one responds, and loads the test images into it.
    ///
    /// # Errors
    /// If a daemon does not respond within a minute.
    pub async fn wait_for_engines(&self) -> Result<()> {
        for (index, host) in self.hosts.iter().enumerate().filter(|(_, host)| host.engine_wanted) {
            let engine = self.engine(index);
            let responses = try_until(ENGINE_DEADLINE, async || engine.ping()).await;
            responses.with_context(|| super::log_scan::tail(&host.dir.join("engine.log"), 20))?;
            load_images(&engine)?;
        }
        Ok(())
    }
}

// === impl Quotas ===

impl Quotas {
    /// Returns the kernel's name for the file system.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Btrfs => "btrfs",
            Self::Xfs => "xfs",
        }
    }

    pub(super) fn mount_options(self) -> &'static str {
        match self {
            Self::Btrfs => "loop",
            Self::Xfs => "loop,pquota",
        }
    }
}

// === impl Host ===

impl Host {
    fn socket(&self) -> PathBuf {
        self.dir.join("engine.sock")
    }

    fn run(&self) -> PathBuf {
        self.dir.join("run")
    }

    fn pid_file(&self) -> PathBuf {
        self.run().join("engine.pid")
    }

    fn init(&self) -> Result<u32> {
        let unshare = self.unshare.as_ref().with_context(|| format!("host {} is off", self.number))?;
        child_of(unshare.id()).with_context(|| format!("host {} has no init process", self.number))
    }

    async fn power_on(&mut self, namespace: &Path) -> Result<()> {
        std::fs::create_dir_all(&self.dir).with_context(|| format!("create {}", self.dir.display()))?;
        let mut command = Namespaces::Current.command();
        command.arg("nsenter").arg(format!("--net={}", namespace.display())).arg("--");
        command.args(["unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child"]);
        command.args(["--mount-proc", "sh", "-c", INIT]).stdin(Stdio::null());
        self.unshare = Some(command.spawn().with_context(|| format!("start {command:?}"))?);
        // The host's namespaces are fully set up once its init process has finished mounting.
        try_until(Duration::from_secs(10), async || self.is_mounted()).await?;
        if let Some(root) = self.system_root()? {
            let mut mount = Namespaces::Host { init: self.init()? }.command();
            super::command::output(
                mount.args(["mount", "--bind", "-o", "ro"]).arg(root.join("usr")).arg("/usr"),
            )?;
        }
        if !self.engine_wanted {
            return Ok(());
        }
        // Empty the run directory, as a real boot empties `/run`. Docker relies on that, and trusts any process ids
        // that it finds there.
        let _ = std::fs::remove_dir_all(self.run());
        std::fs::create_dir(self.run()).with_context(|| format!("create {}", self.run().display()))?;
        if let Some(quotas) = self.kind.quotas {
            self.mount_quota_disk(quotas)?;
        }
        self.start_engine()
    }

    fn system_root(&self) -> Result<Option<PathBuf>> {
        self.kind
            .system
            .map(|system| require_system(system).context("the system cannot be built"))
            .transpose()
    }

    /// Mounts a file system with quotas as Docker's data directory. The mount is in the host's namespace, so it
    /// disappears with the host.
    fn mount_quota_disk(&self, quotas: Quotas) -> Result<()> {
        if !self.dir.join("disk.img").exists() {
            // The image is a sparse file, so it does not really take 64 GiB.
            let script =
                format!("truncate -s 64G disk.img && mkfs.{} -q disk.img && mkdir engine", quotas.name());
            let mut make = Namespaces::Current.command();
            super::command::output(make.args(["sh", "-c", &script]).current_dir(&self.dir))?;
        }
        let mut mount = Namespaces::Host { init: self.init()? }.command();
        mount
            .args(["mount", "-o", quotas.mount_options()])
            .arg(self.dir.join("disk.img"))
            .arg(self.dir.join("engine"));
        super::command::output(&mut mount).map(drop)
    }

    fn is_mounted(&self) -> Result<()> {
        let mounts = std::fs::read_to_string(format!("/proc/{}/mounts", self.init()?))?;
        let mounted = mounts.lines().any(|line| line.split(' ').nth(1) == Some("/run/containerd"));
        mounted.then_some(()).with_context(|| format!("host {} is not set up yet", self.number))
    }

    /// Starts Docker inside the host's PID namespace. It needs no supervision, because it is killed with the host.
    fn start_engine(&self) -> Result<()> {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.dir.join("engine.log"))?;
        let mut command = Namespaces::Host { init: self.init()? }.command();
        command.args(["setsid", "--fork", "dockerd", "--log-level", "warn", "--bip", "172.31.250.1/24"]);
        command.args(["--exec-opt", "native.cgroupdriver=cgroupfs"]);
        // Set default log options, as operators do in `daemon.json`. Docker merges them into each container's log
        // configuration.
        for option in
            ["mode=non-blocking", "max-buffer-size=4m", "compress=true", "max-file=3", "max-size=20m"]
        {
            command.args(["--log-opt", option]);
        }
        if self.kind.sandboxes {
            command.arg("--config-file").arg(self.write_runtimes()?);
        } else if let Some(root) = self.system_root()? {
            command.arg("--config-file").arg(root.join("etc/docker/daemon.json"));
        }
        command.arg("--cgroup-parent").arg(cgroups::slot_parent(self.slot));
        command.arg("--host").arg(format!("unix://{}", self.socket().display()));
        command.arg("--data-root").arg(self.dir.join("engine"));
        command.arg("--exec-root").arg(self.run()).arg("--pidfile").arg(self.pid_file());
        // Reduce Go's garbage collection: Docker re-executes its own binary for every container, and garbage collection
        // makes that 50 % slower. Benchmarks keep the default, because this setting also multiplies Docker's memory
        // usage.
        command.envs((!super::timing::uses_defaults()).then_some(("GOGC", "400")));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        super::command::output(&mut command).map(drop)
    }

    /// Writes a `daemon.json` that adds the `berth-sandbox` runtime as Berth's manual describes, and returns its path.
    fn write_runtimes(&self) -> Result<PathBuf> {
        let runsc = require_runsc().context("there is no runsc")?;
        let arguments = ["sandbox-runtime".into(), "--runsc".into(), runsc];
        let runtime = serde_json::json!({ "path": binary::path("berth-agent")?, "runtimeArgs": arguments });
        let path = self.dir.join("daemon.json");
        std::fs::write(&path, serde_json::json!({ "runtimes": { "berth-sandbox": runtime } }).to_string())?;
        Ok(path)
    }

    fn power_off(&mut self) {
        let Some(mut unshare) = self.unshare.take() else { return };
        let init = child_of(unshare.id());
        // Kill `unshare` first, because it prints an error when it fails to pass on its child's SIGKILL.
        let _ = unshare.kill();
        if let Some(init) = init {
            signal(init, "KILL");
        }
        let _ = unshare.wait();
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.power_off();
    }
}

/// Copies the test images from the machine's own Docker daemon to `engine`, unless it already has them.
fn load_images(engine: &Engine) -> Result<()> {
    let mut images = vec!["berth-app:1", "berth-app:2"];
    if Engine::local().has_image(SHELL_IMAGE) {
        images.push(SHELL_IMAGE);
    }
    copy_images(&images, engine)
}

/// Copies images from the machine's own Docker daemon to `engine`, unless it already has them all.
pub fn copy_images(images: &[&str], engine: &Engine) -> Result<()> {
    if images.iter().all(|image| engine.has_image(image)) {
        return Ok(());
    }
    let mut save = Engine::local().command(&[&["save"], images].concat());
    let mut save = save.stdout(Stdio::piped()).spawn().context("start docker save")?;
    let archive = save.stdout.take().context("docker save has no output")?;
    let mut load: Command = engine.command(&["load", "--quiet"]);
    let loaded = super::command::output(load.stdin(archive));
    save.wait().context("wait for docker save")?;
    loaded.map(drop)
}
