//! Injects faults and heals them. An injection returns only after its effect was observed, and fails otherwise.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::clock::Clock;
use berth_proto::ssm::v1::GetParameterRequest;
use berth_proto::ssm::v1::parameters_client::ParametersClient;
use berth_tests::harness::command::{output, signal};
use berth_tests::harness::wait::try_until;

use crate::cluster::{Cluster, OPS_PORTS, RPC_PORT, host_name, on_disk};
use crate::kernel::{self, Container};
use crate::schedule::{Cut, Fault, HOSTS, Kind, Program};

mod half_alive;

const EFFECT_DEADLINE: Duration = Duration::from_secs(60);
/// How far in the future a token is dated in order to read a controller's clock. The controller rejects the token and
/// reports how early it is, which reveals the controller's time.
const PROBE_LEAD_S: i64 = 86_400;

/// A fault that is in effect.
pub(crate) struct ActiveFault {
    pub(crate) kind: Kind,
    pub(crate) host: usize,
    pub(crate) description: String,
    /// The fault's index among the faults of its round.
    position: usize,
    container: Option<Container>,
    held: half_alive::Held,
}

pub(crate) async fn inject(
    cluster: &mut Cluster,
    fault: Fault,
    host: usize,
    position: usize,
) -> Result<ActiveFault> {
    let description = format!("{:?} on {}", fault.kind, host_name(host));
    let mut active = ActiveFault {
        kind: fault.kind,
        host,
        description,
        position,
        container: None,
        held: half_alive::Held::default(),
    };
    match fault.kind {
        Kind::ClockForward | Kind::ClockBack => {
            step_clock(cluster, host, fault.clock_step_s()).await?;
            active.description += &format!(" by {} s", fault.clock_step_s());
        }
        Kind::Partition(cut) => partition(cluster, host, cut, position).await?,
        Kind::FullDisk(_) | Kind::FullDisks => {
            for program in filled_by(fault.kind) {
                cluster.full_disks.insert((host, program));
                try_until(EFFECT_DEADLINE, async || fill(cluster, host, program)).await?;
            }
        }
        Kind::KillContainer | Kind::FreezeContainer => {
            let container =
                try_until(EFFECT_DEADLINE, async || hit_container(cluster, fault, host).await).await?;
            active.description =
                format!("{:?} {} on {}", fault.kind, container.name(), host_name(container.host));
            active.container = Some(container);
        }
        Kind::HalfAlive(part) => active.held = half_alive::inject(cluster, host, part).await?,
        Kind::Kill(program) => kill(cluster, host, program).await?,
        Kind::Freeze(program) => {
            let pid = cluster.pid(host, program).context("the program is not running")?;
            cluster.signal(host, program, "STOP");
            reaches(pid, Some('T')).await?;
        }
        Kind::KillAllControllers => {
            kill_controllers(cluster, 0..HOSTS).await?;
            active.description = format!("{:?}", fault.kind);
        }
        Kind::RebootWithoutQuorum => {
            kill_controllers(cluster, others(host)).await?;
            cut_power(cluster, host).await?;
            cluster.power_on(host).await?;
        }
        Kind::PowerCut => cut_power(cluster, host).await?,
        Kind::PowerCutOfOthers => {
            for other in others(host) {
                if cluster.has_power(other) {
                    cut_power(cluster, other).await?;
                }
            }
        }
    }
    Ok(active)
}

// === impl ActiveFault ===

impl ActiveFault {
    /// Undoes the fault. Faults must be healed in the reverse order of their injection.
    pub(crate) async fn heal(self, cluster: &mut Cluster) -> Result<()> {
        let host = self.host;
        match self.kind {
            Kind::ClockForward | Kind::ClockBack => cluster.set_clock(host, 0)?,
            Kind::Partition(cut) => {
                output(
                    cluster
                        .hosts
                        .on_switch()
                        .arg("nft")
                        .arg(format!("delete table bridge fault{}", self.position)),
                )?;
                let mut topology = cluster.topology.lock();
                let remaining = topology.cuts.len() - blocked_links(host, cut).len();
                topology.cuts.truncate(remaining);
            }
            Kind::FullDisk(_) | Kind::FullDisks => {
                for program in filled_by(self.kind) {
                    fs::remove_dir_all(cluster.disk(host, program).join("ballast"))?;
                    // A later power cut must not bring the ballast back.
                    on_disk(&cluster.disk(host, program), "sync $0")?;
                    cluster.full_disks.remove(&(host, program));
                }
            }
            Kind::HalfAlive(part) => {
                drop(self.held);
                half_alive::heal(cluster, host, part).await?;
            }
            Kind::KillContainer => {}
            Kind::FreezeContainer => {
                self.container.iter().flat_map(Container::pids).for_each(|pid| signal(pid, "CONT"))
            }
            Kind::Kill(program) => cluster.down.retain(|down| *down != (host, program)),
            Kind::Freeze(program) => cluster.signal(host, program, "CONT"),
            Kind::KillAllControllers | Kind::RebootWithoutQuorum => {
                cluster.down.retain(|(_, program)| *program != Program::Controller)
            }
            Kind::PowerCut | Kind::PowerCutOfOthers => {
                for host in 0..HOSTS {
                    if !cluster.has_power(host) {
                        cluster.power_on(host).await?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn others(host: usize) -> impl Iterator<Item = usize> {
    (0..HOSTS).filter(move |other| *other != host)
}

/// Returns the programs whose disks a fault fills.
fn filled_by(kind: Kind) -> Vec<Program> {
    if let Kind::FullDisk(program) = kind { vec![program] } else { Program::ALL.to_vec() }
}

async fn cut_power(cluster: &mut Cluster, host: usize) -> Result<()> {
    let init = cluster.topology.lock().inits[host].context("the host is off")?;
    cluster.power_off(host)?;
    // The kernel lets an init process exit only after all other processes of its PID namespace have exited.
    reaches(init, None).await
}

async fn kill_controllers(cluster: &mut Cluster, hosts: impl Iterator<Item = usize>) -> Result<()> {
    for host in hosts {
        if !cluster.down.contains(&(host, Program::Controller)) {
            kill(cluster, host, Program::Controller).await?;
        }
    }
    Ok(())
}

async fn reaches(pid: u32, state: Option<char>) -> Result<()> {
    try_until(EFFECT_DEADLINE, async || {
        ensure!(kernel::state(pid) == state, "process {pid} is in state {:?}", kernel::state(pid));
        Ok(())
    })
    .await
}

async fn kill(cluster: &mut Cluster, host: usize, program: Program) -> Result<()> {
    let pid = cluster.pid(host, program).context("the program is not running")?;
    cluster.down.insert((host, program));
    cluster.kill(host, program);
    reaches(pid, None).await
}

/// Injects a fault into one container of a host. Fails if the container exits by itself first, in which case the caller
/// chooses another.
async fn hit_container(cluster: &Cluster, fault: Fault, host: usize) -> Result<Container> {
    let mut containers = cluster.kernel.containers();
    if containers.iter().any(|container| container.host == host) {
        containers.retain(|container| container.host == host);
    }
    ensure!(!containers.is_empty(), "no container is running");
    containers.sort_by_cached_key(Container::name);
    // In half of all cases, pick the first container in name order, which is the database if it is on this host.
    let container = containers.swap_remove(fault.choice % 2 * (fault.choice / 2) % containers.len());
    let is_kill = fault.kind == Kind::KillContainer;
    let pids = container.pids();
    let first = *pids.first().context("the container has exited")?;
    pids.iter().for_each(|pid| signal(*pid, if is_kill { "KILL" } else { "STOP" }));
    try_until(EFFECT_DEADLINE, async || {
        ensure!(
            kernel::state(first).is_none_or(|state| !is_kill && state == 'T'),
            "process {first} still runs"
        );
        Ok(())
    })
    .await?;
    if !is_kill && kernel::state(first).is_none() {
        container.pids().into_iter().for_each(|pid| signal(pid, "CONT"));
        anyhow::bail!("the container has exited");
    }
    Ok(container)
}

async fn step_clock(cluster: &Cluster, host: usize, offset_s: i64) -> Result<()> {
    for (program, _) in OPS_PORTS {
        let pid = cluster.pid(host, program).context("the program is not running")?;
        let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
        ensure!(maps.contains("libfaketime"), "the {program:?} has not loaded libfaketime");
    }
    cluster.set_clock(host, offset_s)?;
    // Read the controller's clock by sending it a token dated in the future: its rejection says by how many seconds the
    // token is early.
    try_until(EFFECT_DEADLINE, async || {
        let (clock, _) = Clock::manual(Clock::system().unix_ms() + 1_000 * PROBE_LEAD_S);
        let mut client = ParametersClient::new(cluster.connect(host, clock));
        let status =
            client.get_parameter(GetParameterRequest::default()).await.err().context("it was accepted")?;
        let early_s = status.message().split(' ').find_map(|word| word.parse::<i64>().ok());
        let seen_s = PROBE_LEAD_S - early_s.with_context(|| status.to_string())?;
        ensure!((seen_s - offset_s).abs() <= 3, "the controller's clock is off by {seen_s} s");
        Ok(())
    })
    .await
}

/// Fills a disk. Fails if a write still succeeds afterwards, which happens if something was deleted meanwhile.
fn fill(cluster: &Cluster, host: usize, program: Program) -> Result<()> {
    let dir = cluster.disk(host, program).join("ballast");
    fs::create_dir_all(&dir)?;
    // The probe of an earlier attempt would make room for this one's.
    let _ = fs::remove_file(dir.join("probe"));
    // Allocate most of the free space without writing to it, and leave some room for concurrent writers.
    let script = "fallocate --length $(($(stat -f -c '%a * %S' .) - 1048576)) bulk";
    let _ = output(Command::new("sh").args(["-c", script]).current_dir(&dir));
    let mut rest = File::options().create(true).append(true).open(dir.join("rest"))?;
    while rest.write_all(&[1; 4_096]).is_ok() {}
    // The disk must still be full after a power cut.
    rest.sync_all()?;
    File::open(&dir)?.sync_all()?;
    let probe = fs::write(dir.join("probe"), [1; 8_192]);
    ensure!(probe.is_err_and(|error| error.kind() == ErrorKind::StorageFull), "the disk is not full");
    Ok(())
}

async fn partition(cluster: &Cluster, host: usize, cut: Cut, position: usize) -> Result<()> {
    let links = links(host, cut);
    let only = if matches!(cut, Cut::OutboundRpc | Cut::InboundRpc) {
        format!("tcp dport {RPC_PORT}")
    } else {
        String::new()
    };
    let mut ports: Vec<(usize, usize)> = links.iter().map(|(from, to)| (from + 1, to + 1)).collect();
    if cut == Cut::Isolated {
        ports.extend([(0, host + 1), (host + 1, 0)]);
    }
    // Each new network fault gets an nftables chain that runs before the chains of earlier faults. This ensures that
    // the new chain counts the packets of the test connection that verifies the fault.
    let table = format!("bridge fault{position}");
    let mut script = format!(
        "add table {table}; add chain {table} cut {{ type filter hook forward priority {}; }}",
        9 - position
    );
    for (from, to) in ports {
        script += &format!("; add rule {table} cut iifname p{from} oifname p{to} {only} counter drop");
    }
    cluster.topology.lock().cuts.extend(blocked_links(host, cut));
    output(cluster.hosts.on_switch().args(["nft", &script]))?;
    let (from, to) = links[0];
    let probe = format!("timeout 1 bash -c ': </dev/tcp/{}/{RPC_PORT}'", cluster.hosts.address(to));
    try_until(EFFECT_DEADLINE, async || {
        ensure!(
            cluster.on_host(from, &probe).is_err(),
            "{} still reaches {}",
            host_name(from),
            host_name(to)
        );
        let rules = output(cluster.hosts.on_switch().args(["nft", &format!("list table {table}")]))?;
        ensure!(
            rules.split("counter packets ").skip(1).any(|count| !count.starts_with('0')),
            "nothing was dropped"
        );
        Ok(())
    })
    .await
}

/// Returns the directed links between hosts that a network cut affects.
fn links(host: usize, cut: Cut) -> Vec<(usize, usize)> {
    let (next, last) = ((host + 1) % HOSTS, (host + 2) % HOSTS);
    match cut {
        Cut::Isolated | Cut::FromHosts => vec![(host, next), (host, last), (next, host), (last, host)],
        Cut::FromOneHost => vec![(host, next), (next, host)],
        Cut::Outbound | Cut::OutboundRpc => vec![(host, next), (host, last)],
        Cut::Inbound | Cut::InboundRpc => vec![(next, host), (last, host)],
    }
}

/// Returns the directed links on which a network cut blocks all frames, even ARP.
fn blocked_links(host: usize, cut: Cut) -> Vec<(usize, usize)> {
    if matches!(cut, Cut::OutboundRpc | Cut::InboundRpc) { Vec::new() } else { links(host, cut) }
}
