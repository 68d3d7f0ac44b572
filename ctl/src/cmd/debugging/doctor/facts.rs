//! Gathers what the checks need to know about this host. It only reads, and a fact that cannot be read is absent.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use berth_process::clock::Clock;
use berth_process::start_failure::{Failure, Records, Server};
use futures::future::{OptionFuture, join_all};
use ipnet::Ipv4Net;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::probe::{self, Ran, Reach, run};
use super::rules::Rules;
use super::settings::Settings;

pub(super) const DOCKER_SETTINGS: &str = "/etc/docker/daemon.json";

/// The data directories of the systemd units, and their parent for a host that has none yet.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib", "/var/lib/berth-agent", "/var/lib/berth-controller"];

#[derive(Default)]
pub(super) struct Facts {
    pub(super) settings: Settings,
    /// Absent if `ip` did not work.
    pub(super) links: Option<Vec<Link>>,
    pub(super) routes: Vec<Route>,
    pub(super) controllers: Vec<Controller>,
    /// The other hosts that are known here, controllers included, each with the route to it.
    pub(super) peers: Vec<(Ipv4Addr, Option<Route>)>,
    /// What the agent says about its readiness. Absent if it does not answer.
    pub(super) agent: Option<Result<(), String>>,
    pub(super) start_failures: Vec<Failure>,
    pub(super) probes: Probes,
    pub(super) rules: Rules,
    /// `docker info`, as JSON.
    pub(super) docker: Ran,
    /// The content of `daemon.json`, or null.
    pub(super) docker_settings: Value,
    /// `timedatectl show`.
    pub(super) time_service: Option<String>,
    pub(super) disks: Vec<Disk>,
}

/// The agent's `/peers`: its latest probes over the path of tasks.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Probes {
    pub(super) fault: Option<String>,
    pub(super) peers: Vec<ProbedPeer>,
}

#[derive(Debug, Deserialize)]
pub(super) struct ProbedPeer {
    pub(super) address: Ipv4Addr,
    pub(super) status: String,
    pub(super) detail: String,
    pub(super) cure: String,
}

/// An entry of `ip -j address`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    pub(super) ifname: String,
    pub(super) mtu: usize,
    addr_info: Vec<LinkAddress>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct LinkAddress {
    local: String,
    prefixlen: u8,
}

/// An entry of `ip -j route`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Route {
    pub(super) dst: String,
    pub(super) dev: String,
    pub(super) prefsrc: Option<Ipv4Addr>,
    pub(super) protocol: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
}

#[derive(Clone, Debug)]
pub(super) struct Controller {
    pub(super) endpoint: String,
    /// Whether it is on this host.
    pub(super) is_local: bool,
    pub(super) route: Option<Route>,
    pub(super) reach: Reach,
    /// How far this host's clock is ahead of the controller's.
    pub(super) offset_ms: Option<i64>,
    pub(super) round_trip_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Disk {
    pub(super) path: String,
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
    pub(super) lacks_inodes: bool,
}

pub(super) async fn gather(settings: Settings, clock: &Clock) -> Facts {
    let links: Option<Vec<Link>> = json(&["ip", "-j", "address"]).await;
    let known = links.as_deref().unwrap_or_default();
    let controllers =
        join_all(settings.controllers.iter().map(|one| controller(one, &settings, known, clock)));
    let host = settings.docker_host.iter().flat_map(|host| ["--host", host.as_str()]);
    let info: Vec<&str> =
        ["docker"].into_iter().chain(host).chain(["info", "--format", "{{json .}}"]).collect();
    let (controllers, docker, agent, routes, rules, time_service) = tokio::join!(
        controllers,
        Box::pin(OptionFuture::from(settings.runs_tasks.then(|| run(&info)))),
        Box::pin(OptionFuture::from(settings.agent_ops.map(ask_agent))),
        Box::pin(json::<Vec<Route>>(&["ip", "-j", "-4", "route", "show", "table", "all"])),
        Box::pin(rules()),
        Box::pin(run(&["timedatectl", "show"])),
    );
    let docker = docker.unwrap_or_default();
    let (agent, probes) = agent.flatten().unzip();
    let probes: Probes = probes.unwrap_or_default();
    let mut peers: Vec<(Ipv4Addr, Option<Route>)> = Vec::new();
    let of_controllers = controllers.iter().filter_map(|(address, _)| *address);
    for peer in of_controllers
        .chain(settings.peers.iter().copied())
        .chain(probes.peers.iter().map(|peer| peer.address))
    {
        if !is_own(known, peer) && peers.iter().all(|(other, _)| *other != peer) {
            peers.push((peer, route_to(peer).await));
        }
    }
    let docker_settings = std::fs::read_to_string(DOCKER_SETTINGS).unwrap_or_default();
    Facts {
        disks: disks(&docker).await,
        start_failures: Records::of_this_host().read(),
        controllers: controllers.into_iter().map(|(_, controller)| controller).collect(),
        routes: routes.unwrap_or_default(),
        docker_settings: serde_json::from_str(&docker_settings).unwrap_or_default(),
        time_service: time_service.printed(),
        settings,
        agent,
        probes,
        links,
        peers,
        rules,
        docker,
    }
}

/// Whether `address` belongs to this host.
pub(super) fn is_own(links: &[Link], address: Ipv4Addr) -> bool {
    address.is_loopback() || links.iter().flat_map(Link::networks).any(|network| network.addr() == address)
}

// === impl Facts ===

impl Facts {
    pub(super) fn cannot_start(&self, server: Server) -> bool {
        self.start_failures.iter().any(|failure| failure.server == server)
    }
}

// === impl Link ===

impl Link {
    /// Returns the link's IPv4 addresses, each with its prefix length.
    pub(super) fn networks(&self) -> impl Iterator<Item = Ipv4Net> {
        self.addr_info.iter().filter_map(|one| Ipv4Net::new(one.local.parse().ok()?, one.prefixlen).ok())
    }
}

async fn json<T: DeserializeOwned>(words: &[&str]) -> Option<T> {
    serde_json::from_str(&run(words).await.printed()?).ok()
}

async fn route_to(address: Ipv4Addr) -> Option<Route> {
    json::<Vec<Route>>(&["ip", "-j", "route", "get", &address.to_string()]).await?.pop()
}

/// Returns why the agent is not ready, and its probes. An agent from before 0.4.0 has none.
async fn ask_agent(ops: SocketAddr) -> Option<(Result<(), String>, Probes)> {
    let (is_ready, reason) = probe::ops_page(ops, "/readyz").await?;
    let (_, probes) = probe::ops_page(ops, "/peers").await.unwrap_or_default();
    Some((if is_ready { Ok(()) } else { Err(reason) }, serde_json::from_str(&probes).unwrap_or_default()))
}

async fn rules() -> Rules {
    Rules {
        filter: run(&["iptables", "-w", "5", "-S"]).await.printed(),
        nat: run(&["iptables", "-w", "5", "-t", "nat", "-S"]).await.printed(),
        nftables: json(&["nft", "-j", "list", "ruleset"]).await,
    }
}

/// Probes a controller. Also returns its IPv4 address.
async fn controller(
    endpoint: &str,
    settings: &Settings,
    links: &[Link],
    clock: &Clock,
) -> (Option<Ipv4Addr>, Controller) {
    let resolved = probe::resolve(endpoint).await;
    let ip = resolved.as_ref().ok().map(SocketAddr::ip);
    let v4 = if let Some(IpAddr::V4(v4)) = ip { Some(v4) } else { None };
    let is_local = ip.is_some_and(|ip| ip.is_loopback()) || v4.is_some_and(|v4| is_own(links, v4));
    let route = Box::pin(OptionFuture::from(v4.filter(|_| !is_local).map(route_to))).await.flatten();
    let link = route.as_ref().and_then(|route| links.iter().find(|link| link.ifname == route.dev));
    let (reach, round_trip_ms) = match resolved {
        Ok(address) => tokio::join!(
            Box::pin(probe::reach(address, link.map(|link| link.mtu))),
            probe::round_trip_ms(address)
        ),
        Err(reason) => (Reach::Failed(reason), None),
    };
    let offset_ms = match (&settings.connector, &reach) {
        (Some(connector), Reach::Reached | Reach::OnlyUpTo(_)) => {
            Box::pin(probe::clock_offset_ms(connector, endpoint, clock)).await
        }
        _ => None,
    };
    (v4, Controller { endpoint: endpoint.to_owned(), is_local, route, reach, offset_ms, round_trip_ms })
}

/// Measures each file system that holds data of Berth or Docker once.
async fn disks(docker: &Ran) -> Vec<Disk> {
    let info: Value = serde_json::from_str(&docker.clone().printed().unwrap_or_default()).unwrap_or_default();
    let paths = DATA_DIRECTORIES.into_iter().chain(info["DockerRootDir"].as_str());
    let mut disks: Vec<(String, Disk)> = Vec::new();
    for path in paths.filter(|path| Path::new(path).is_absolute()) {
        // A program can be given up on, unlike a system call on a file system that hangs.
        let format = r#"["%i %b",%S,%a,%b,%d,%c]"#;
        let read = json::<(String, u64, u64, u64, u64, u64)>(&["stat", "-f", "-c", format, path]).await;
        let Some((id, block_bytes, free, total, free_inodes, inodes)) = read else { continue };
        if disks.iter().all(|(other, _)| *other != id) {
            let (free_bytes, total_bytes) =
                (free.saturating_mul(block_bytes), total.saturating_mul(block_bytes));
            let lacks_inodes = free_inodes < (inodes / 100).min(1000);
            disks.push((id, Disk { path: path.to_owned(), free_bytes, total_bytes, lacks_inodes }));
        }
    }
    disks.into_iter().map(|(_, disk)| disk).collect()
}
