//! The measurements that compare orchestrators. They use an orchestrator only through [`Orchestrator`].
//!
//! Host loss comes before leader loss, because Nomad and Swarm extend their heartbeat timeouts after an election.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use berth_process::clock::Clock;
use berth_tests::harness::wait::{until, until_precisely};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, interval, timeout};

use super::memory::Usage;
use super::observer::Observer;
use super::options::Options;
use super::testbed::{HOSTS, Testbed};
use super::{Orchestrator, Service, pause, report};

const IMAGES: [&str; 2] = ["berth-app:1", "berth-app:2"];
const DEADLINE: Duration = Duration::from_secs(180);
/// A measurement is repeated until it has taken this long, or has `MAX_ROUNDS` results.
const BUDGET: Duration = Duration::from_secs(15);
const MAX_ROUNDS: usize = 7;
/// The pause between measurement rounds, in which an orchestrator removes containers and finishes its writes.
const SETTLE: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of a write, which also bounds the number of writes in flight. Nomad accepts only 100 connections from
/// one address.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

struct Scenario<'a, S> {
    site: &'a Testbed,
    system: &'a S,
    options: &'a Options,
    observer: Observer,
    results: RefCell<Vec<(String, f64)>>,
}

/// Runs the selected measurements and returns the figures of all rounds.
pub(super) async fn run<S: Orchestrator>(
    site: &Testbed,
    system: &S,
    options: &Options,
    baseline: Usage,
) -> Vec<(String, f64)> {
    let observer = Observer::start(site).expect("follow the Docker events");
    let scenario = Scenario { site, system, options, observer, results: RefCell::default() };
    let count = options.containers;
    scenario.settle().await;
    if options.has("memory") {
        scenario.memory("idle", baseline).await;
    }
    if ["memory", "update", "host-loss"].iter().any(|name| options.has(name)) {
        let web = Service { name: "web", count, image: IMAGES[0] };
        scenario.deploy(web).await;
        if options.has("memory") {
            scenario.memory(&format!("{count} containers"), baseline).await;
        }
        if options.has("update") {
            let parts = [format!("update of {count}, all new run"), format!("update of {count}, complete")];
            scenario.repeat(MAX_ROUNDS, parts, async |round| scenario.update(web, round).await).await;
        }
        if options.has("host-loss") {
            let parts = ["host loss, first replaced".to_owned(), "host loss, all replaced".to_owned()];
            scenario.repeat(1, parts, async |round| scenario.lose_host(web, round).await).await;
            scenario.add_worst_round("host loss, all replaced, ms");
        }
        scenario.delete(web).await;
    }
    if options.has("launch") {
        for count in [1, count] {
            let launch = async |round| scenario.launch(count, round).await;
            scenario.repeat(MAX_ROUNDS, [format!("launch of {count}")], launch).await;
        }
    }
    if options.has("leader-loss") {
        let parts = ["leader loss, no writes".to_owned()];
        scenario.repeat(MAX_ROUNDS, parts, async |round| scenario.lose_leader(round).await).await;
    }
    scenario.results.take()
}

// === impl Scenario ===

impl<S: Orchestrator> Scenario<'_, S> {
    /// Repeats a measurement, and records each of its parts. `round` measures once, and
    /// returns each part in milliseconds. It runs at most `most` times, unless `--rounds` overrides that.
    async fn repeat<const N: usize>(
        &self,
        most: usize,
        parts: [String; N],
        round: impl AsyncFn(usize) -> [i64; N],
    ) {
        let (began, mut rounds) = (Instant::now(), Vec::new());
        let is_enough = |done: usize| match self.options.rounds {
            Some(wanted) => done == wanted,
            None => done == most || began.elapsed() >= BUDGET,
        };
        while !is_enough(rounds.len()) {
            rounds.push(round(rounds.len()).await);
        }
        let figures = rounds.into_iter().flat_map(|round| parts.iter().zip(round));
        self.results.borrow_mut().extend(figures.map(|(part, ms)| (format!("{part}, ms"), ms as f64)));
    }

    /// Records the highest value of a figure, because the median hides a delay that only some rounds have.
    fn add_worst_round(&self, figure: &str) {
        let mut results = self.results.borrow_mut();
        let worst =
            results.iter().filter(|(name, _)| name == figure).map(|(_, value)| *value).reduce(f64::max);
        results.extend(worst.map(|value| (format!("{figure}, worst round"), value)));
    }

    async fn memory(&self, state: &str, baseline: Usage) {
        let (own, engine) = Usage::of(self.site).await.expect("read the hosts' memory").above(baseline);
        self.results.borrow_mut().extend([
            (format!("memory of {HOSTS} hosts, {state}, MiB"), own + engine),
            (format!("memory of {HOSTS} hosts, {state}, MiB of that in Docker"), engine),
        ]);
    }

    /// Measures the time from the request that creates a service until all its containers have started.
    async fn launch(&self, count: usize, round: usize) -> [i64; 1] {
        let service = Service { name: &format!("launch-{count}-{round}"), count, image: IMAGES[0] };
        let took = self.create(self.settle().await, service).await;
        self.delete(service).await;
        [took]
    }

    /// Measures a rolling update: the time until all new containers have started, and until the old ones have exited
    /// and the system reports success.
    async fn update(&self, service: Service<'_>, round: usize) -> [i64; 2] {
        let leader = self.settle().await;
        let service = Service { image: IMAGES[(round + 1) % 2], ..service };
        let began = now_ms();
        self.system.update(leader, service).await.expect("update the service");
        let all_run = self.await_starts(began, service.count, None).await[1];
        until_precisely("the update is complete", DEADLINE, async || {
            let old = self.observer.running()?.iter().filter(|run| run.started_ms < began).count();
            ensure!(old == 0, "{old} old containers run");
            self.system.deployed(leader, service.name).await
        })
        .await;
        [all_run, now_ms() - began]
    }

    /// Measures the time from cutting off a follower's host until the first and the last of its containers run
    /// elsewhere.
    async fn lose_host(&self, service: Service<'_>, round: usize) -> [i64; 2] {
        // No orchestrator moves containers back to a host that has recovered, so each repetition after the first needs
        // a new service.
        if round > 0 {
            self.delete(service).await;
            self.deploy(service).await;
        }
        let leader = self.settle().await;
        let running = self.observer.running().expect("read the events");
        let share = |host: usize| running.iter().filter(|run| run.host == host).count();
        let followers = (0..HOSTS).filter(|host| *host != leader);
        let lost = followers.min_by_key(|host| share(*host).abs_diff(service.count / HOSTS));
        let lost = lost.expect("there are followers");
        if share(lost) * HOSTS != service.count {
            report(&format!("{}: containers on the lost host", S::NAME), &share(lost).to_string());
        }
        self.site.hosts.partition(lost).expect("cut off a host");
        let took = self.await_starts(now_ms(), share(lost), Some(lost)).await;
        self.site.hosts.heal(lost).expect("reconnect the host");
        took
    }

    /// Measures the time from cutting off the leader's host until another host has accepted a write.
    async fn lose_leader(&self, round: usize) -> [i64; 1] {
        let leader = self.settle().await;
        for host in 0..HOSTS {
            let name = format!("before-{round}-{host}");
            until("every host accepts writes", DEADLINE, async || self.system.write(host, &name).await).await;
        }
        self.site.hosts.partition(leader).expect("cut off the leader");
        let began = now_ms();
        timeout(DEADLINE, self.first_write(leader, round)).await.expect("a write succeeds");
        let took = now_ms() - began;
        self.site.hosts.heal(leader).expect("reconnect the host");
        [took]
    }

    /// Sends writes to the remaining hosts in turn until one succeeds, without waiting for writes that hang on the old
    /// leader.
    async fn first_write(&self, lost: usize, round: usize) {
        let (mut ticks, mut writes, mut sent) = (interval(WRITE_INTERVAL), FuturesUnordered::new(), 0);
        loop {
            tokio::select! {
                // Cancel-safe: a tick that is not taken stays due.
                _ = ticks.tick() => {
                    sent += 1;
                    let (host, name) = ((lost + 1 + sent % (HOSTS - 1)) % HOSTS, format!("after-{round}-{sent}"));
                    writes.push(async move { timeout(WRITE_TIMEOUT, self.system.write(host, &name)).await });
                }
                // Cancel-safe: a result that is not taken stays in the set.
                Some(result) = writes.next() => {
                    if matches!(result, Ok(Ok(()))) {
                        return;
                    }
                }
            }
        }
    }

    async fn create(&self, leader: usize, service: Service<'_>) -> i64 {
        let began = now_ms();
        self.system.create(leader, service).await.expect("create a service");
        self.await_starts(began, service.count, None).await[1]
    }

    async fn deploy(&self, service: Service<'_>) {
        let leader = self.settle().await;
        self.create(leader, service).await;
        until("the service is deployed", DEADLINE, async || self.system.deployed(leader, service.name).await)
            .await;
        self.settle().await;
    }

    async fn delete(&self, service: Service<'_>) {
        self.system.delete(self.leader().await, service.name).await.expect("delete the service");
        until("all containers have exited", DEADLINE, async || {
            let left = self.observer.running()?.len();
            ensure!(left == 0, "{left} containers run");
            Ok(())
        })
        .await;
    }

    /// Waits for `count` new containers on hosts other than `except`. Returns the times at which the first and the last
    /// started.
    async fn await_starts(&self, began: i64, count: usize, except: Option<usize>) -> [i64; 2] {
        until_precisely("the containers start", DEADLINE, async || {
            let running = self.observer.running()?;
            let new = running.iter().filter(|run| run.started_ms >= began && Some(run.host) != except);
            let mut ms: Vec<i64> = new.map(|run| run.started_ms - began).collect();
            ms.sort_unstable();
            let last = count.checked_sub(1).and_then(|last| ms.get(last));
            let last = last.with_context(|| format!("{} of {count} run", ms.len()))?;
            Ok([ms[0], *last])
        })
        .await
    }

    async fn leader(&self) -> usize {
        until("all hosts are members and one leads", DEADLINE, async || self.system.leader().await).await
    }

    /// Waits until the cluster is healthy, and then pauses for it to settle. Returns the leader's host.
    async fn settle(&self) -> usize {
        self.leader().await;
        pause(SETTLE).await;
        self.leader().await
    }
}

fn now_ms() -> i64 {
    Clock::system().unix_ms()
}
