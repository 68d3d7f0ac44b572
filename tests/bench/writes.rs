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
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::report;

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
/// The number of distinct names that are written. The quota is 10,000 parameters.
const NAMES: usize = 8_000;
/// The size of a value, as in etcd's own benchmarks.
const VALUE_BYTES: usize = 256;
/// The number of rounds. Rounds are short and alternate between the stores, so that other load on the machine affects
/// all of them.
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
/// The time from the start of one measurement round to the next. The gap after a round is for deferred work: Berth's
/// audit events, and etcd's backend commit.
const SLOT: Duration = Duration::from_millis(1_300);

/// A connection to a store, as a function that writes a value under the name with the given number.
type Connection = Arc<dyn Fn(usize) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A replicated store under test: Berth or etcd.
struct Store {
    name: &'static str,
    connections: Vec<Connection>,
    pids: Vec<u32>,
    /// The number of writes so far. It also selects the name to write next, in round-robin order.
    written: Arc<AtomicUsize>,
}

/// The measurements from one round of the write benchmark.
struct Round {
    per_second: f64,
    /// The CPU time per write in microseconds, summed over all members.
    cpu_us: f64,
    latencies: Vec<Duration>,
}

pub(crate) async fn measure() {
    let fleet = Fleet::builder().agents(0).controller_flag("--calls-per-key 1000000").start().await;
    let ca_file = fleet.ca_file();
    let dir = ca_file.parent().expect("the CA file has a parent directory");
    let pids = (0..3).filter_map(|number| fleet.pid(Member::Controller(number))).collect();
    let connections = connections(&fleet).await.expect("the controllers have a leader");
    let mut stores = vec![Store { name: "Berth", connections, pids, written: Arc::default() }];
    let mut running = Vec::new();
    for (name, has_tls) in [("etcd", true), ("etcd without TLS", false)] {
        let etcd = Etcd::start(dir, has_tls).await.expect("etcd runs");
        let connections = etcd.connections(CONNECTIONS).await.expect("etcd has a leader");
        stores.push(Store { name, connections, pids: etcd.pids(), written: Arc::default() });
        running.push(etcd);
    }
    for store in &stores {
        // Create every name first, so that the measured writes all replace existing values.
        write(store, 0..64, |written| written < NAMES).await.expect("every name is written to");
    }
    let mut slots = interval(SLOT);
    slots.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes immediately. Wait for the second, so that one full interval passes before the first
    // measurement.
    slots.tick().await;
    slots.tick().await;
    for (load, clients) in LOADS {
        let mut rounds: Vec<Vec<Round>> = stores.iter().map(|_| Vec::new()).collect();
        for _ in 0..ROUNDS {
            for (store, rounds) in stores.iter().zip(&mut rounds) {
                rounds.push(round(store, clients.clone(), &mut slots).await.expect("every write succeeds"));
            }
        }
        for (store, rounds) in stores.iter().zip(rounds) {
            report_rounds(&format!("replicated writes, {load}: {}", store.name), &rounds);
        }
    }
    fleet.finish().await;
}

/// Opens connections, spread across the controllers. The first connection goes to the leader.
async fn connections(fleet: &Fleet) -> Result<Vec<Connection>> {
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

async fn round(store: &Store, clients: Range<usize>, slots: &mut Interval) -> Result<Round> {
    let (began, cpu_before) = (Instant::now(), cpu(&store.pids)?);
    let latencies = write(store, clients, move |_| began.elapsed() < ROUND).await?;
    let (count, elapsed) = (f64::from(u32::try_from(latencies.len())?), began.elapsed());
    slots.tick().await;
    let cpu_us = (cpu(&store.pids)? - cpu_before).as_secs_f64() * 1e6 / count;
    Ok(Round { per_second: count / elapsed.as_secs_f64(), cpu_us, latencies })
}

/// Makes the clients write until `goes_on`, called with the store's write count, returns false. Returns how long each
/// write took.
async fn write(
    store: &Store,
    clients: Range<usize>,
    goes_on: impl Fn(usize) -> bool + Copy + Send + 'static,
) -> Result<Vec<Duration>> {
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
                took.push(began.elapsed());
            }
        });
    }
    let took: Result<Vec<_>> = writing.join_all().await.into_iter().collect();
    Ok(took?.into_iter().flatten().collect())
}

/// Returns the total user and system time of these processes so far.
fn cpu(pids: &[u32]) -> Result<Duration> {
    const TICK: Duration = Duration::from_millis(10);
    let mut ticks = 0;
    for pid in pids {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).context("read a process's times")?;
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        ticks += fields.skip(11).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?;
    }
    Ok(TICK * ticks)
}

fn report_rounds(what: &str, rounds: &[Round]) {
    let sorted = |figure: fn(&Round) -> f64| {
        let mut figures: Vec<f64> = rounds.iter().map(figure).collect();
        figures.sort_by(f64::total_cmp);
        figures
    };
    let (rates, cpu_us) = (sorted(|round| round.per_second), sorted(|round| round.cpu_us));
    let (middle, last) = (rounds.len() / 2, rounds.len() - 1);
    report(what, &format!("{:.0}/s ({:.0} to {:.0})", rates[middle], rates[0], rates[last]));
    let mut took: Vec<Duration> = rounds.iter().flat_map(|round| &round.latencies).copied().collect();
    took.sort_unstable();
    let ms = |hundredths: usize| took[took.len() * hundredths / 100].as_secs_f64() * 1_000.0;
    let figures = format!("{:.2} ms, {:.1} ms, {:.0} µs", ms(50), ms(99), cpu_us[middle]);
    report("  median, p99, and the members' CPU for a write", &figures);
}
