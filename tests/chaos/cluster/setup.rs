//! Builds the hosts, starts Berth on them and deploys the shop.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::identity::AdminIdentity;
use berth_tests::harness::api::Api;
use berth_tests::harness::binary;
use berth_tests::harness::command::output;
use berth_tests::harness::daemon::Daemon;
use berth_tests::harness::hosts::{HostOptions, Hosts, copy_images};
use berth_tests::harness::slot::Slot;
use berth_tests::harness::{cgroups, wait};

use super::{Cluster, IMAGES, OPS_PORTS, RPC_PORT, SPARE, Server, TASK_NETWORK, disks, host_name, on_disk};
use crate::checks::disruption::{GROUP, REBOOT_MARK};
use crate::kernel::Kernel;
use crate::schedule::{HOSTS, Program};
use crate::violation::Alarm;

const COMPOSE_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/shop/compose.yaml");
const START_DEADLINE: Duration = Duration::from_secs(180);

/// A shell script that sets a server's niceness, and also that of its session: each server has its own session, as
/// under systemd, and Linux may schedule sessions as groups.
const LAUNCHER: &str =
    r#"[ ! -e /proc/self/autogroup ] || echo $0 >/proc/self/autogroup; exec nice -n $0 env "$@""#;

/// Flags for the controllers. Frequent snapshots force a controller that was down to install a snapshot. The short
/// retention keeps stopped tasks from piling up for a week.
const CONTROLLER_FLAGS: &str = "--snapshot-entries 300 --stopped-task-retention 5m";
const AGENT_FLAGS: &str =
    "--cpu-units 4096 --memory-mib 4096 --image-pull-behavior prefer-cached --container-cleanup-wait 5s";

// === impl Cluster ===

impl Cluster {
    /// Sets up the hosts, without starting Berth's processes. The test binary is aborted after `limit`.
    pub(crate) async fn prepare(logs: &Path, limit: Duration) -> Result<Self> {
        let slot = Slot::take_for(limit)?;
        let dirs: Vec<PathBuf> = (0..HOSTS).map(|host| slot.dir().join(host_name(host))).collect();
        dirs.iter().try_for_each(|dir| disks::create(dir))?;
        let hosts = Hosts::start(&slot, &[true; SPARE + 1], HostOptions::default()).await?;
        let addresses: Vec<String> =
            (0..HOSTS).map(|host| format!("{}:{RPC_PORT}", hosts.address(host))).collect();
        let home = slot.dir().join("identity");
        let mut init = Command::new(binary::path("berth")?);
        init.args(["init", "--endpoint", &addresses.join(","), "--dir"]).arg(&home);
        output(init.env("HOME", slot.dir()).env("BERTH_HOME", &home))?;
        let identity = AdminIdentity::load(&home.join("admin.json"))?;
        let mut cluster = Self {
            servers: BTreeMap::new(),
            hosts,
            engines: [None; HOSTS],
            started: BTreeMap::new(),
            down: BTreeSet::new(),
            full_disks: BTreeSet::new(),
            topology: Arc::default(),
            kernel: Kernel::new(
                slot.number(),
                dirs.iter().map(|dir| disks::mount_point(dir, Program::Engine)).collect(),
            ),
            alarm: Alarm::default(),
            notes: Vec::new(),
            apis: addresses.iter().map(|address| Api::at(address, &identity)).collect(),
            logs: logs.to_owned(),
            identity,
            slot,
        };
        for host in 0..HOSTS {
            copy_images(&IMAGES, &cluster.hosts.engine(host))?;
            // These stand for images that a host has had for long, and Docker does not sync them.
            on_disk(&cluster.disk(host, Program::Engine), "sync --file-system $0")?;
            cluster.finish_boot(host)?;
            cluster.set_clock(host, 0)?;
            for (program, port) in OPS_PORTS {
                let daemon = cluster.daemon(host, program, port)?;
                cluster.servers.insert((host, program), Server { daemon, had_full_disk: false });
            }
        }
        Ok(cluster)
    }

    /// Starts Berth, and applies the example's Compose file.
    pub(crate) async fn deploy(&mut self) -> Result<()> {
        for (program, _) in OPS_PORTS {
            for host in 0..HOSTS {
                self.spawn(host, program)?;
                self.servers.get_mut(&(host, program)).context("it was prepared")?.daemon.ready().await?;
            }
        }
        wait::try_until(START_DEADLINE, async || {
            let instances = self.apis[0].instances().await?;
            ensure!(
                instances.iter().filter(|it| it.agent_connected()).count() == HOSTS,
                "agents are missing"
            );
            Ok(())
        })
        .await?;
        output(self.berth()?.args(["monitor", "enable", "--timeout", "3m"]))?;
        let store = self.backup_store();
        fs::create_dir(&store)?;
        output(self.berth()?.args(["backup", "enable", "--every", "5m"]).arg(store))?;
        self.apply("services: {}")
    }

    /// Starts Berth on the spare machine, from a copy of a host's data directories. It runs until the result is dropped.
    pub(crate) fn start_copy(&self, original: usize) -> Result<Vec<Daemon>> {
        for server in [Program::Controller, Program::Agent] {
            let data = self.data_dir(original, server);
            // Files of a running server vanish meanwhile.
            let copy = format!("rm -rf $0; mkdir -p $0; cp -a {} $0 || [ -d $0/data ]", data.display());
            on_disk(&self.disk(SPARE, server), &copy)?;
        }
        self.set_clock(SPARE, 0)?;
        let place = self.hosts.namespaces(SPARE)?;
        output(place.command().args(["mount", "-t", "tmpfs", "tmpfs", "/dev/shm"]))?;
        let start = |(program, port): (Program, u16)| {
            let mut daemon = self.daemon(SPARE, program, port)?;
            daemon.spawn(&place).map(|()| daemon)
        };
        // These proxies share one key, by which a copy cannot be told from a new proxy.
        OPS_PORTS.into_iter().filter(|(program, _)| *program != Program::Proxy).map(start).collect()
    }

    pub(crate) fn backup_store(&self) -> PathBuf {
        self.slot.dir().join("backups")
    }

    /// Applies the example's Compose file with an override.
    pub(crate) fn apply(&self, changes: &str) -> Result<()> {
        let (mut apply, file) = (self.berth()?, self.slot.dir().join("override.yaml"));
        let group = file.with_file_name("group.yaml");
        fs::write(&group, GROUP)?;
        fs::write(&file, changes)?;
        apply.args(["apply", "--wait", "-f", COMPOSE_FILE, "-f"]).arg(group).arg("-f").arg(file);
        output(apply.envs([("DB_PASSWORD", "chaos"), ("START_SECONDS", "3")])).map(drop)
    }

    /// Sets the offset between the machine's wall clock and the clock that Berth's processes see on a host.
    pub(crate) fn set_clock(&self, host: usize, offset_s: i64) -> Result<()> {
        let (file, draft) = (self.clock_file(host), self.host_dir(host).join("clock.new"));
        fs::write(&draft, format!("{offset_s:+}\n"))?;
        fs::rename(draft, &file).with_context(|| format!("write {}", file.display()))
    }

    fn clock_file(&self, host: usize) -> PathBuf {
        self.host_dir(host).join("clock")
    }

    fn daemon(&self, host: usize, program: Program, ops_port: u16) -> Result<Daemon> {
        let role = format!("{program:?}").to_lowercase();
        let name = format!("{}-{role}", host_name(host));
        let dir = self.logs.join(&name);
        fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        // Controllers keep their shipped timeouts. They run at a higher priority, because all hosts share this machine.
        let niceness = if program == Program::Controller { "-5" } else { "0" };
        let mut arguments = ["sh", "-c", LAUNCHER, niceness].map(str::to_owned).to_vec();
        arguments.extend([
            format!("LD_PRELOAD={}", libfaketime()?),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.clock_file(host).display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
            binary::path(&format!("berth-{role}"))?.display().to_string(),
            format!("--identity={}/identity/{role}.json", self.slot.dir().display()),
            format!("--data-dir={}", self.data_dir(host, program).display()),
            format!("--ops-listen={}:{ops_port}", self.hosts.address(host)),
        ]);
        arguments.extend(self.flags(host, program).split(' ').map(str::to_owned));
        Ok(Daemon::new(&name, "setsid".into(), arguments, &dir))
    }

    fn flags(&self, host: usize, program: Program) -> String {
        let all = (0..HOSTS).map(|host| self.controller_address(host)).collect::<Vec<_>>().join(",");
        let client = format!("--controllers {all} --host-name {}", host_name(host));
        match program {
            Program::Controller => {
                let entry = if host == 0 {
                    "--bootstrap".to_owned()
                } else {
                    format!("--join {}", self.controller_address(0))
                };
                let (address, pool) = (self.controller_address(host), self.virtual_ip());
                let network = format!("--task-network {TASK_NETWORK} --traffic-addresses {pool}");
                format!("{CONTROLLER_FLAGS} {entry} --listen {address} {network}")
            }
            Program::Agent => {
                let (engine, parent) = (self.hosts.engine(host), cgroups::slot_parent(self.slot.number()));
                // The copy has the instance id of its original, and must not find the cgroups of that one.
                let parent = if host == SPARE { format!("{parent}/copy") } else { parent };
                let docker = format!("--docker-host {} --docker-cgroup-parent {parent}", engine.address());
                let client = format!("{client} --reboot-command :>{REBOOT_MARK}");
                format!("{AGENT_FLAGS} {client} {docker} --zone zone-{0} --attribute host={0}", host + 1)
            }
            Program::Proxy | Program::Engine => client,
        }
    }
}

fn libfaketime() -> Result<String> {
    let dirs =
        [format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH), "/usr/lib64".into(), "/usr/lib".into()];
    let mut paths = dirs.into_iter().map(|dir| format!("{dir}/faketime/libfaketimeMT.so.1"));
    paths.find(|path| Path::new(path).exists()).context("libfaketime is missing: run `tools/setup.sh tests`")
}
