//! The clients that run throughout a chaos test, and the records of their requests.
//!
//! Two clients per controller race on one parameter. Every few seconds they move to a new parameter, and the old one's
//! history is checked for linearizability. Another client per controller writes parameters that must never be lost. One
//! more client places orders in the example shop through the virtual IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::ssm::v1 as ssm;
use berth_proto::ssm::v1::parameters_client::ParametersClient;
use berth_tests::harness::http;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, timeout};
use tonic::{Code, Status};

use crate::cluster::{Cluster, Connection};
use crate::history::{Call, Operation, Outcome, StoredValue, is_linearizable};
use crate::schedule::HOSTS;
use crate::violation::{Alarm, Check};

/// The interval between requests. All clients send at the same instants, so that even a few requests overlap heavily.
const PERIOD: Duration = Duration::from_secs(1);
const KEY_LIFETIME_S: u64 = 10;
const TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout of follow-up requests, such as the read from another controller after a write. It is short, so that one
/// hung controller does not stall all clients.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);

/// A handle to the clients of a chaos run and their records. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) controllers: Vec<ParametersClient<Connection>>,
    records: Arc<Mutex<Records>>,
    origin: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The operation histories that have not been checked yet, by the number of the parameter that they read and write.
    histories: BTreeMap<u64, Vec<Operation>>,
    last_value: u64,
    /// The parameters whose writes were acknowledged, and which must therefore never be lost.
    pub(crate) durable: BTreeSet<u64>,
    pub(crate) orders: BTreeSet<u64>,
    pub(crate) counts: Counts,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counts {
    /// The number of acknowledged parameter writes in the durability check, per controller.
    pub(crate) durable: [usize; HOSTS],
    pub(crate) orders: usize,
    pub(crate) failed_orders: usize,
    pub(crate) histories: usize,
    /// The number of operations in the checked histories, by outcome.
    pub(crate) outcomes: BTreeMap<&'static str, usize>,
}

pub(crate) fn durable_name(value: u64) -> String {
    format!("/chaos/durable/{value}")
}

pub(crate) fn put_request(name: String, value: u64, overwrite: bool) -> ssm::PutParameterRequest {
    let (name, value, r#type) = (Some(name), Some(value.to_string()), Some("String".to_owned()));
    ssm::PutParameterRequest { name, value, r#type, overwrite: Some(overwrite), ..Default::default() }
}

pub(crate) fn key_name(key: u64) -> String {
    format!("/chaos/register/{key}")
}

// === impl Clients ===

impl Clients {
    /// Starts the clients, which run until `tasks` is dropped.
    pub(crate) fn start(cluster: &Cluster, seed: u64, tasks: &mut JoinSet<()>) -> Self {
        let controllers =
            (0..HOSTS).map(|host| ParametersClient::new(cluster.connect(host, Clock::system())));
        let clients =
            Self { controllers: controllers.collect(), records: Arc::default(), origin: Instant::now() };
        for number in 0..2 * HOSTS {
            tasks.spawn(clients.clone().race(number % HOSTS, Entropy::seeded(seed << 8 | number as u64)));
        }
        for host in 0..HOSTS {
            tasks.spawn(clients.clone().write_durable(host));
        }
        tasks.spawn(clients.clone().order(cluster.shop()));
        tasks.spawn(clients.clone().check_histories(cluster.alarm.clone()));
        clients
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    pub(crate) fn current_key(&self) -> u64 {
        self.origin.elapsed().as_secs() / KEY_LIFETIME_S
    }

    /// Whether the linearizability check has finished for every parameter numbered up to and including `key`.
    pub(crate) fn has_checked(&self, key: u64) -> bool {
        self.current_key() > key && self.records().histories.range(..=key).next().is_none()
    }

    pub(crate) fn ticks(&self, period: Duration) -> Interval {
        let mut ticks = interval_at(self.origin, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks
    }

    async fn race(self, host: usize, random: Entropy) {
        let mut ticks = self.ticks(PERIOD);
        loop {
            ticks.tick().await;
            let call = match random.below(8) {
                0..3 => Call::Read,
                3..5 => Call::Put(self.next_value()),
                5..7 => Call::Create(self.next_value()),
                _ => Call::Delete,
            };
            if matches!(self.perform(host, call, TIMEOUT).await, Outcome::Written { .. } | Outcome::Deleted) {
                // Read from another controller immediately, because that is when a stale read would show.
                self.perform((host + 1 + random.below(2) as usize) % HOSTS, Call::Read, SHORT_TIMEOUT).await;
            }
        }
    }

    async fn perform(&self, controller: usize, call: Call, limit: Duration) -> Outcome {
        let (key, at) = {
            // Choose the parameter to operate on while holding the lock, so that no operation is added to a parameter's
            // history after that history was checked.
            let mut records = self.records();
            let (key, invoked) = (self.current_key(), self.origin.elapsed());
            let history = records.histories.entry(key).or_default();
            history.push(Operation { controller, call, outcome: Outcome::Unknown, invoked, returned: None });
            (key, history.len() - 1)
        };
        let response = timeout(limit, self.send(controller, key_name(key), call)).await;
        let outcome =
            response.map_or(Outcome::Unknown, |result| result.unwrap_or_else(|status| classify(&status)));
        let mut records = self.records();
        let operation = &mut records
            .histories
            .get_mut(&key)
            .expect("a history is not removed while an operation is pending")[at];
        (operation.outcome, operation.returned) = (outcome, Some(self.origin.elapsed()));
        outcome
    }

    async fn send(&self, controller: usize, name: String, call: Call) -> Result<Outcome, Status> {
        let mut client = self.controllers[controller].clone();
        Ok(match call {
            Call::Read => {
                let request = ssm::GetParameterRequest { name: Some(name), with_decryption: None };
                let found = client.get_parameter(request).await?.into_inner().parameter.unwrap_or_default();
                // Record a value that is not a number as `u64::MAX`. No client writes that, so the linearizability
                // check fails.
                Outcome::Found(StoredValue {
                    value: found.value().parse().unwrap_or(u64::MAX),
                    version: found.version(),
                })
            }
            Call::Put(value) | Call::Create(value) => {
                let request = put_request(name, value, call == Call::Put(value));
                Outcome::Written { version: client.put_parameter(request).await?.into_inner().version() }
            }
            Call::Delete => {
                client.delete_parameter(ssm::DeleteParameterRequest { name: Some(name) }).await?;
                Outcome::Deleted
            }
        })
    }

    async fn check_histories(self, alarm: Alarm) {
        let mut ticks = self.ticks(PERIOD);
        loop {
            ticks.tick().await;
            if let Some(key) = self.check_oldest(&alarm) {
                // Delete the parameter once its history is checked. Otherwise a long run would reach the quota of
                // parameters.
                let _ = timeout(SHORT_TIMEOUT, self.send(key as usize % HOSTS, key_name(key), Call::Delete))
                    .await;
            }
        }
    }

    /// Checks the oldest recorded history of calls for linearizability, if all its calls have returned. Returns the key
    /// of that history's parameter.
    fn check_oldest(&self, alarm: &Alarm) -> Option<u64> {
        let mut records = self.records();
        let oldest = records.histories.first_entry()?;
        if *oldest.key() == self.current_key() || oldest.get().iter().any(|it| it.returned.is_none()) {
            return None;
        }
        let (key, history) = oldest.remove_entry();
        if !is_linearizable(&history) {
            let lines: String = history.iter().map(|operation| format!("\n  {operation:?}")).collect();
            alarm.raise(
                Check::Linearizability.violated(format!("no valid order for {}:{lines}", key_name(key))),
            );
        }
        records.counts.histories += 1;
        for operation in history {
            *records.counts.outcomes.entry(outcome_name(operation.outcome)).or_default() += 1;
        }
        Some(key)
    }

    async fn write_durable(self, host: usize) {
        let mut ticks = self.ticks(4 * PERIOD);
        loop {
            ticks.tick().await;
            let value = self.next_value();
            if let Ok(Ok(_)) =
                timeout(TIMEOUT, self.send(host, durable_name(value), Call::Create(value))).await
            {
                let mut records = self.records();
                records.durable.insert(value);
                records.counts.durable[host] += 1;
            }
        }
    }

    async fn order(self, shop: SocketAddr) {
        let mut ticks = self.ticks(PERIOD);
        loop {
            ticks.tick().await;
            let id = self.next_value();
            if http::request(TIMEOUT, shop, "PUT", &format!("/orders/{id}")).await.is_ok() {
                let mut records = self.records();
                records.orders.insert(id);
                records.counts.orders += 1;
            } else {
                self.records().counts.failed_orders += 1;
            }
        }
    }

    fn next_value(&self) -> u64 {
        let mut records = self.records();
        records.last_value += 1;
        records.last_value
    }
}

/// Classifies an API error. An error counts as a definite failure only if the API promises that the request had no
/// effect. The linearizability check then verifies that promise.
fn classify(status: &Status) -> Outcome {
    let says = |text| status.message().contains(text);
    match status.code() {
        Code::NotFound => Outcome::NotFound,
        Code::AlreadyExists => Outcome::AlreadyExists,
        Code::Unauthenticated | Code::ResourceExhausted => Outcome::Failed,
        Code::Unavailable if says("leader") || says("cannot connect to") => Outcome::Failed,
        Code::Aborted if says("modified concurrently") => Outcome::Failed,
        _ => Outcome::Unknown,
    }
}

fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Found(_) => "read",
        Outcome::Written { .. } => "written",
        Outcome::Deleted => "deleted",
        Outcome::NotFound => "not found",
        Outcome::AlreadyExists => "already exists",
        Outcome::Failed => "failed",
        Outcome::Unknown => "unknown",
    }
}
