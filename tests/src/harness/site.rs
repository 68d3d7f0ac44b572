//! A site: whole machines, and an operator's client that reaches them by SSH. `tests/vm/site.sh` describes the machines
//! and their network, and does the work.
//!
//! Hosts are named `m1`, `m2` and so on. Everything runs below one process, which ends with the test's thread, and
//! nothing is added to the network of the machine that runs the tests.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::command::{child_of, output, signal};
use super::daemon::Namespaces;
use super::requirement::{require, script};
use super::slot::{Slot, TestPermit, acquire_permit};
use super::{binary, cgroups, require_hosts};

/// The operator's machine, for [`Site::run`]. `berth` is on its `PATH`, and the repository is at `/mnt`.
pub const CLIENT: &str = "client";
/// The value for `--ssh-config` on the client. It logs in as `root`; `admin@m1` needs sudo.
pub const SSH_CONFIG: &str = "/var/admin/ssh_config";
/// The value for `--package` on the client: a folder with the binaries under test.
pub const PROGRAMS: &str = "/opt/berth";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vm/site.sh");
/// A test of 15 minutes can take over 30 in CI, where the quick tests run beside it.
const LIMIT: Duration = Duration::from_secs(3_600);

/// What the machines of a site run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// The usual machine: Debian 13 with firewalld 2, and from Debian testing Docker 28 or later, with buildx and the
    /// containerd image store.
    Debian13,
    /// Debian 12, with the oldest supported Docker (20.10), its classic builder and firewalld 1. It is only for tests of
    /// these, and of earlier releases of Berth.
    Debian12,
    /// Debian 12 that also has dnf, rpm and tcsh.
    WithDnf,
}

/// Machines on a network of their own. Dropping it removes them, and prints their journals if the test has panicked.
#[derive(Debug)]
pub struct Site {
    hosts: Vec<String>,
    /// The parent of the site's first process.
    unshare: Child,
    slot: Slot,
    _permit: TestPermit,
}

/// Returns the root file system of `system`, and builds it if it is missing. `None` means that the test is skipped.
pub fn require_system(system: System) -> Option<PathBuf> {
    if !require_hosts() || !require("loop devices", || Path::new("/dev/loop-control").exists()) {
        return None;
    }
    let suite = match system {
        System::Debian12 => "bookworm",
        System::Debian13 => "trixie",
        System::WithDnf => "dnf",
    };
    let disk = script("../tests/vm/container.sh", &["disk", suite]);
    require("Debian's packages (mmdebstrap, and apt that reaches them)", || disk.is_some()).then_some(disk)?
}

// === impl Site ===

impl Site {
    /// Boots the client and up to nine hosts that have Docker and no Berth. `disk` is from [`require_system`].
    pub async fn boot(disk: &Path, hosts: usize) -> Result<Self> {
        Self::boot_with_nat(disk, hosts, &[]).await
    }

    /// Like [`Site::boot`], but each of `behind_nat` is 192.168.7.2 behind a router that forwards only SSH.
    pub async fn boot_with_nat(disk: &Path, hosts: usize, behind_nat: &[&str]) -> Result<Self> {
        let permit = acquire_permit().await;
        let slot = Slot::take_for(LIMIT)?;
        let berth = binary::path("berth")?.canonicalize().context("find the binaries")?;
        let mut serve = Namespaces::Current.command();
        serve.arg(SCRIPT).arg(slot.dir().join("site")).arg("serve").arg(disk);
        serve.arg(cgroups::slot_parent(slot.number()).trim_start_matches('/'));
        serve.arg(berth.parent().context("a program is in a folder")?);
        let unshare = serve.stdin(Stdio::null()).spawn().with_context(|| format!("start {serve:?}"))?;
        let hosts = (1..=hosts).map(|number| format!("m{number}")).collect();
        let site = Self { hosts, unshare, slot, _permit: permit };
        for host in behind_nat {
            output(site.script("nat").arg(host))?;
        }
        output(site.script("on").arg(CLIENT).args(&site.hosts))?;
        Ok(site)
    }

    /// Returns the names of the hosts.
    #[must_use]
    pub fn hosts(&self) -> Vec<&str> {
        self.hosts.iter().map(String::as_str).collect()
    }

    /// Returns the address at which the others reach a host: 10.0.0.11 for `m1`.
    #[must_use]
    pub fn address(&self, host: &str) -> String {
        format!("10.0.0.1{}", host.trim_start_matches('m'))
    }

    /// Returns the folder that the client sees, read-only, at `/srv`.
    #[must_use]
    pub fn shared(&self) -> PathBuf {
        self.slot.dir().join("site/shared")
    }

    /// Returns a command that runs a line with `bash -e -o pipefail`: as root on a host, and as the operator on
    /// [`CLIENT`].
    #[must_use]
    pub fn command(&self, machine: &str, line: &str) -> Command {
        let mut command = self.script("run");
        command.args([machine, line]);
        command
    }

    /// Runs a line like [`Site::command`], and returns its stdout. A failure reports both stdout and stderr.
    pub fn run(&self, machine: &str, line: &str) -> Result<String> {
        let ended = self.try_run(machine, line)?;
        let (stdout, stderr) =
            (String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        ensure!(ended.status.success(), "`{line}` on {machine}: {}\n{stdout}{stderr}", ended.status);
        Ok(stdout.into_owned())
    }

    /// Like [`Site::run`], but leaves the exit code to the caller.
    pub fn try_run(&self, machine: &str, line: &str) -> Result<Output> {
        self.command(machine, line).output().with_context(|| format!("run `{line}` on {machine}"))
    }

    /// Runs `berth` as the operator, and returns its stdout. The shell splits `arguments`.
    pub fn berth(&self, arguments: &str) -> Result<String> {
        self.run(CLIENT, &format!("berth {arguments}"))
    }

    /// Runs `berth install` with these destinations and flags, the binaries under test and the SSH configuration.
    pub fn install(&self, arguments: &str) -> Result<String> {
        self.berth(&format!("install {arguments} --package {PROGRAMS} --ssh-config {SSH_CONFIG}"))
    }

    /// Installs a cluster on all hosts. The operator's profile then points to it.
    pub fn install_all(&self) -> Result<String> {
        self.install(&self.hosts.join(" "))
    }

    /// Gives root on a host the operator's profile, so that it can build and deploy with that host's Docker.
    pub fn share_profile(&self, host: &str) -> Result<()> {
        let unpack = format!("ssh -F {SSH_CONFIG} {host} sudo tar -C / -x --no-same-owner");
        self.run(CLIENT, &format!("tar -c ~/.config/berth | {unpack}"))?;
        self.run(host, "mkdir -p ~/.config; ln -s /var/admin/.config/berth ~/.config/berth").map(drop)
    }

    /// Copies a file into a machine's `/var/tmp`, and makes it executable.
    pub fn upload(&self, machine: &str, file: &Path) -> Result<()> {
        let name = file.file_name().context("a file has a name")?.display();
        let line = format!("cd /var/tmp; cat >{name}; chmod +x {name}");
        output(self.command(machine, &line).stdin(std::fs::File::open(file)?)).map(drop)
    }

    /// Copies images from the local Docker daemon to every host.
    pub fn load_images(&self, images: &[&str]) -> Result<()> {
        output(self.script("load").arg(images.join(",")).args(&self.hosts)).map(drop)
    }

    /// Gives all machines a second link with a public address, such as 203.0.113.11 for `m1`, and an MTU of 1500. It has
    /// the default route.
    pub fn add_public_links(&self) -> Result<()> {
        output(self.script("public").arg(CLIENT).args(&self.hosts)).map(drop)
    }

    /// Gives all machines a link with both families, such as 192.168.6.11 and 2001:db8::11 for `m1`. Hosts may claim
    /// further addresses on it.
    pub fn add_dualstack_links(&self) -> Result<()> {
        output(self.script("dualstack").arg(CLIENT).args(&self.hosts)).map(drop)
    }

    /// Makes a name resolve to these addresses on the client.
    pub fn add_name_on_client(&self, name: &str, addresses: &[&str]) -> Result<()> {
        let file = self.slot.dir().join("site/client/upper/etc/hosts");
        let lines: Vec<String> = addresses.iter().map(|address| format!("{address} {name}\n")).collect();
        std::fs::write(&file, std::fs::read_to_string(&file)? + &lines.concat()).context("write /etc/hosts")
    }

    /// Runs a program of the test's machine in the client's network. It runs lines on machines with
    /// `$SITE_RUN NAME LINE`.
    pub fn run_beside_client(&self, program: &Path, argument: &str) -> Result<String> {
        output(self.script("beside").arg(CLIENT).arg(program).arg(argument))
    }

    /// Returns a command that runs a program of the test's machine where the machines reach it as 10.0.0.1. The program
    /// is killed when its `Child` is dropped.
    pub fn on_gateway(&self, program: &str) -> Result<tokio::process::Command> {
        let switch = std::fs::read_to_string(self.slot.dir().join("site/pid"))?;
        let mut command = tokio::process::Command::new("nsenter");
        command.args([&format!("--net=/proc/{}/ns/net", switch.trim()), program]).kill_on_drop(true);
        Ok(command)
    }

    /// Kills all processes of these hosts at once, and discards what they have not synced.
    pub fn power_off(&self, hosts: &[&str]) -> Result<()> {
        output(self.script("off").args(hosts)).map(drop)
    }

    /// Replaces these hosts with blank ones, at the same addresses.
    pub fn wipe(&self, hosts: &[&str]) -> Result<()> {
        output(self.script("wipe").args(hosts))?;
        self.power_on(hosts)
    }

    /// Boots these hosts from their disks, and waits until systemd has started their units.
    pub fn power_on(&self, hosts: &[&str]) -> Result<()> {
        output(self.script("on").args(hosts)).map(drop)
    }

    /// Returns the end of each host's journal.
    #[must_use]
    pub fn journals(&self) -> String {
        let journals = self.hosts.iter().map(|host| {
            let journal = output(self.script("journal").arg(host));
            format!("--- the journal of {host} ---\n{}", journal.unwrap_or_else(|error| format!("{error:#}")))
        });
        journals.collect::<Vec<_>>().join("\n")
    }

    fn script(&self, verb: &str) -> Command {
        let mut command = Command::new(SCRIPT);
        command.arg(self.slot.dir().join("site")).arg(verb).stdin(Stdio::null());
        command
    }
}

impl Drop for Site {
    #[expect(clippy::print_stderr, reason = "a failed test should show what its machines logged")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.journals());
        }
        // `unshare` exits after the last process of the site, and only then can the slot remove their cgroups.
        match child_of(self.unshare.id()) {
            Some(first) => signal(first, "KILL"),
            None => drop(self.unshare.kill()),
        }
        let _ = self.unshare.wait();
    }
}
