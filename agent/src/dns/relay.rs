//! Relays Service Connect traffic while this host has no working proxy.
//!
//! New connections to the endpoints are diverted here and relayed to a task, so dynamic ports and cached addresses keep
//! working. The relay admits the same clients as the proxy. Endpoints that use TLS have no instances listed, and are
//! never relayed.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::presence::{self, Status};
use berth_process::shutdown::OnError;
use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::Block;
use berth_types::servicediscovery::connect_network::PROXY;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::response::choose_instances;
use super::serve::Resolver;
use super::table::Table;
use crate::diversion::Diversion;
use crate::endpoint::DNS_PORT;
use crate::limits::RELAYED_CONNECTIONS;

/// Diverts Service Connect connections to the relay. The relay listens on the resolver's reserved port, at another
/// address of this host.
const DIVERSION: Diversion = Diversion { table: "berth-relay", port: DNS_PORT };
/// How long the proxy may be absent or unresponsive before the agent relays Service Connect traffic itself. This is
/// longer than a restart of the proxy takes.
const TAKEOVER: Duration = Duration::from_secs(3);
/// The delay between health checks of the proxy, and before the relay retries after failing to listen.
const POLL: Duration = Duration::from_millis(500);
/// How often the relay's redirect rules are rewritten while active, in case a firewall reload removed them.
const REFRESH: Duration = Duration::from_secs(10);
/// How long a task may take to accept a connection before the next task is tried. Allows one retransmitted SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a relayed connection may be idle before the kernel sends TCP keepalive probes.
const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Diverts Service Connect connections to the agent's fallback relay whenever the host's proxy fails its health check.
pub(super) async fn watch_proxy(resolver: &Resolver, deployment: &str) -> Infallible {
    let (mut healthy_at, mut applied, mut applied_at) = (None, None, Instant::now());
    loop {
        if presence::check(deployment, TAKEOVER).await == Status::Healthy {
            healthy_at = Some(Instant::now());
        }
        let has_proxy = healthy_at.is_some_and(|at| at.elapsed() < TAKEOVER);
        resolver.has_proxy.store(has_proxy, Ordering::Relaxed);
        let wanted = if has_proxy { Vec::new() } else { resolver.table().endpoints() };
        let is_due =
            applied.as_ref() != Some(&wanted) || !wanted.is_empty() && applied_at.elapsed() >= REFRESH;
        if is_due && DIVERSION.set(&wanted).await {
            (applied, applied_at) = (Some(wanted), Instant::now());
        }
        sleep(POLL).await;
    }
}

/// Removes the rules that divert connections to the relay.
pub(super) async fn remove() {
    DIVERSION.set(&[]).await;
}

/// Relays the Service Connect connections that are diverted to the agent while the host has no working proxy.
pub(super) async fn serve(resolver: &Arc<Resolver>) -> Infallible {
    let permits = Arc::new(Semaphore::new(RELAYED_CONNECTIONS));
    loop {
        if let Ok(listener) = TcpListener::bind((PROXY, DIVERSION.port)).await {
            while let Ok((client, SocketAddr::V4(peer))) = listener.accept().await {
                let (permit, shared) = (Arc::clone(&permits).acquire_owned().await, Arc::clone(resolver));
                resolver.scope.spawn("relayed connection", OnError::Log, async move {
                    // Ignore errors: the client just sees its connection close.
                    let _ = relay(&shared, client, *peer.ip()).await;
                    drop(permit);
                    Ok::<(), Infallible>(())
                });
            }
        }
        sleep(POLL).await;
    }
}

async fn relay(resolver: &Resolver, mut client: TcpStream, peer: Ipv4Addr) -> io::Result<()> {
    let endpoint = sockopt::ip_original_dst(&client)?;
    for target in targets(resolver, (*endpoint.ip(), endpoint.port()), peer) {
        let Ok(Ok(mut task)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await else { continue };
        for stream in [&client, &task] {
            stream.set_nodelay(true)?;
            sockopt::set_socket_keepalive(stream, true)?;
            sockopt::set_tcp_keepidle(stream, KEEP_ALIVE)?;
        }
        return tokio::io::copy_bidirectional(&mut client, &mut task).await.map(drop);
    }
    Ok(())
}

/// Returns the tasks to try for a client, in random order. The list is empty if the client may not connect.
fn targets(resolver: &Resolver, endpoint: (Ipv4Addr, u16), peer: Ipv4Addr) -> Vec<(Ipv4Addr, u16)> {
    let table = resolver.table();
    let entry = table
        .entry_for_endpoint(endpoint)
        .filter(|entry| entry.relay.as_ref().is_some_and(|relay| admits(&table, relay, peer)));
    let instances = entry.map(|entry| choose_instances(entry, resolver.entropy.u64())).unwrap_or_default();
    instances.iter().filter_map(|one| Some((one.v4?, one.port))).collect()
}

fn admits(table: &Table, relay: &wire::NameRelay, peer: Ipv4Addr) -> bool {
    let is_in = |blocks: &[String]| {
        blocks.iter().any(|block| block.parse().is_ok_and(|block: Block| block.contains(peer)))
    };
    let is_source =
        !relay.is_restricted || is_in(&relay.sources) || table.is_in_any(&relay.source_sets, peer);
    let is_in_barred_set =
        table.is_in_any(&relay.barred_sets, peer) && !table.is_in_any(&relay.exempt_sets, peer);
    is_source && !is_in(&relay.barred) && !is_in_barred_set
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    #[test]
    fn address_sets_admit_and_bar_clients() {
        let set =
            |id: &str, hosts: &[u8]| wire::AddressSet { key: format!("{id} 10.1.0.0"), hosts: hosts.into() };
        let sets = vec![set("sg-1", &[1, 2, 3]), set("restricted", &[2, 3]), set("class", &[3, 4])];
        let table = Table::new(&wire::Names { sets, ..Default::default() });
        let [source_sets, barred_sets, exempt_sets] =
            ["sg-1", "restricted", "class"].map(|id| vec![id.to_owned()]);
        let relay = wire::NameRelay {
            is_restricted: true,
            source_sets,
            barred_sets,
            exempt_sets,
            ..Default::default()
        };
        let admitted = [1, 2, 3, 4].map(|last| admits(&table, &relay, Ipv4Addr::new(10, 1, 0, last)));
        assert_eq!(admitted, [true, false, true, false]);
        assert!(!admits(&table, &relay, Ipv4Addr::new(10, 1, 1, 1)));
    }

    #[test]
    fn security_groups_apply_to_relayed_clients() {
        let (sources, barred) = (vec!["10.1.0.0/16".to_owned()], vec!["10.1.0.9/32".to_owned()]);
        let name = wire::Name {
            endpoint: "169.254.176.7".to_owned(),
            relay: Some(wire::NameRelay {
                port: 80,
                is_restricted: true,
                sources,
                barred,
                ..Default::default()
            }),
            instances: vec![wire::NamedInstance {
                address: "10.0.0.1".to_owned(),
                port: 32_768,
                ..Default::default()
            }],
            ..Default::default()
        };
        let resolver =
            Resolver::new(&wire::Names { names: vec![name], ..Default::default() }, Entropy::seeded(1));
        let found =
            |port, peer: [u8; 4]| targets(&resolver, (Ipv4Addr::new(169, 254, 176, 7), port), peer.into());
        assert_eq!(found(80, [10, 1, 0, 2]), [(Ipv4Addr::new(10, 0, 0, 1), 32_768)]);
        for (port, peer) in [(81, [10, 1, 0, 2]), (80, [10, 2, 0, 2]), (80, [10, 1, 0, 9])] {
            assert_eq!(found(port, peer), [], "{port} {peer:?}");
        }
    }
}
