//! Compares replicated writes with etcd's: three members each, on the same disk, called by the same clients in
//! alternating rounds.
//!
//! Berth's write is PutParameter, because like etcd's `put` it replaces the value under a name. Both respond once a
//! quorum has synced it, and both use TLS for clients and peers. Only Berth authenticates, encrypts the value and
//! writes an audit event. etcd 3.4 serves gRPC over TLS with a slower HTTP/2 server, so it is also measured without
//! TLS.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_process::clock::Clock;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::ssm::v1::PutParameterRequest;
use berth_proto::ssm::v1::parameters_client::ParametersClient;
use berth_tests::harness::fleet::{Fleet, Member};
use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::gauge::{Gauge, in_turn, percentile};
use super::scale::meter::cpu_seconds;
use super::scale::pause;

mod etcd;
pub(crate) mod watch;

use etcd::Etcd;

/// The load levels, each with a name and a range of client numbers. Each client waits for its response before it writes
/// again.
const LOADS: [(&str, Range<usize>); 3] =
    [("1 client", 0..1), ("1 client of a follower", 1..2), ("64 clients", 0..64)];
/// The number of connections that the clients share. They are spread over the members, and the first goes to the
/// leader.
const CONNECTIONS: usize = 30;
/// The number of distinct names that are written.
const NAMES: usize = 1_000;
/// The size of a value, as in etcd's own benchmarks.
const VALUE_BYTES: usize = 256;
/// The number of rounds. Rounds are short and alternate between the stores, so that other load on the machine affects
/// all of them.
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_millis(400);
/// The pause after a round, for deferred work: Berth's audit events, and etcd's backend commit.
const GAP: Duration = Duration::from_millis(300);

/// A connection to a store, as a function that writes a value under the name with the given number.
pub(crate) type Connection = Arc<dyn Fn(usize) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A replicated store under test: Berth or etcd.
struct Store {
    name: &'static str,
    connections: Vec<Connection>,
    pids: Vec<u32>,
    /// The number of writes so far. It also selects the name to write next, in round-robin order.
    written: Arc<AtomicUsize>,
}

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    let (mut stores, mut fleets) = (Vec::new(), Vec::new());
    for name in gauge.builds() {
        let fleet = Box::pin(start_fleet()).await;
        let pids = (0..3).filter_map(|number| fleet.pid(Member::Controller(number))).collect();
        stores.push(Store { name, connections: connections(&fleet).await?, pids, written: Arc::default() });
        fleets.push(fleet);
    }
    let etcds = start_etcds(&fleets[0]).await?;
    for (name, etcd) in &etcds {
        let connections = etcd.connections(CONNECTIONS).await?;
        stores.push(Store { name, connections, pids: etcd.pids(), written: Arc::default() });
    }
    for store in &stores {
        // Create every name first, so that the measured writes all replace existing values.
        write(store, 0..64, |written| written < NAMES).await?;
    }
    pause(GAP).await;
    for (load, clients) in LOADS {
        for store in (0..ROUNDS).flat_map(|number| in_turn(&stores, number)) {
            for (figure, value) in round(store, clients.clone()).await? {
                gauge.record(&format!("replicated writes, {load}: {figure}"), store.name, value);
            }
        }
    }
    Ok(())
}

pub(crate) async fn start_fleet() -> Fleet {
    Fleet::builder().agents(0).controller_flag("--calls-per-key 1000000").start().await
}

/// Starts etcd with and without TLS, on the fleet's disk.
async fn start_etcds(fleet: &Fleet) -> Result<[(&'static str, Etcd); 2]> {
    let dir = fleet.scratch("");
    Ok([("etcd", Etcd::start(&dir, true).await?), ("etcd without TLS", Etcd::start(&dir, false).await?)])
}

/// Opens connections, spread across the controllers. The first connection goes to the leader.
pub(crate) async fn connections(fleet: &Fleet) -> Result<Vec<Connection>> {
    let mut controllers = fleet.api().controllers().await?;
    controllers.sort_by_key(|controller| !controller.leader);
    let ca = std::fs::read_to_string(fleet.ca_file()).context("read the authority")?;
    let (connector, key) = (Connector::tcp(Some(ca)), fleet.admin_key());
    let signer = Signer::new(&key.access_key_id, &key.secret_access_key, Clock::system());
    let addresses = controllers.iter().map(|controller| controller.address.as_str()).cycle();
    let connect = |address: &str| -> Connection {
        let client = ParametersClient::with_interceptor(connector.channel(address), signer.clone());
        Arc::new(move |number| {
            let mut client = client.clone();
            let request = PutParameterRequest {
                name: Some(name(number)),
                value: Some("x".repeat(VALUE_BYTES)),
                r#type: Some("String".to_owned()),
                overwrite: Some(true),
                ..PutParameterRequest::default()
            };
            Box::pin(async move { client.put_parameter(request).await.map(drop).context("PutParameter") })
        })
    };
    Ok(addresses.take(CONNECTIONS).map(connect).collect())
}

fn name(number: usize) -> String {
    format!("/bench/{number}")
}

async fn round(store: &Store, clients: Range<usize>) -> Result<[(&'static str, f64); 3]> {
    let cpu = || store.pids.iter().map(|pid| cpu_seconds(Some(*pid))).sum::<Result<f64>>();
    let (began, cpu_before) = (Instant::now(), cpu()?);
    let latencies = write(store, clients, move |_| began.elapsed() < ROUND).await?;
    let (count, elapsed) = (latencies.len() as f64, began.elapsed());
    pause(GAP).await;
    Ok([
        ("per second", count / elapsed.as_secs_f64()),
        ("p99, ms", percentile(&latencies, 99)),
        ("CPU of all members, µs", (cpu()? - cpu_before) * 1e6 / count),
    ])
}

/// Makes the clients write until `goes_on`, called with the store's write count, returns false. Returns how long each
/// write took, in milliseconds.
async fn write(
    store: &Store,
    clients: Range<usize>,
    goes_on: impl Fn(usize) -> bool + Copy + Send + 'static,
) -> Result<Vec<f64>> {
    let mut writing = JoinSet::new();
    for client in clients {
        let connection = Arc::clone(&store.connections[client % CONNECTIONS]);
        let written = Arc::clone(&store.written);
        writing.spawn(async move {
            let mut took = Vec::new();
            loop {
                let (number, began) = (written.fetch_add(1, Ordering::Relaxed), Instant::now());
                if !goes_on(number) {
                    return anyhow::Ok(took);
                }
                connection(number % NAMES).await?;
                took.push(began.elapsed().as_secs_f64() * 1e3);
            }
        });
    }
    let took: Result<Vec<_>> = writing.join_all().await.into_iter().collect();
    Ok(took?.into_iter().flatten().collect())
}
