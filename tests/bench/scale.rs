//! Measures the load that a fleet puts on its three controllers, with task addresses, DNS names, metrics and a proxy on
//! every host.
//!
//! `harness::simulation` describes what is simulated, and its `workload` module describes the services that run.
//! `BERTH_SCALE_HOSTS` lists the fleet sizes (default 100,1000), `BERTH_SCALE_IDLE_SECONDS` is the length of the idle
//! phase (default 60), and `BERTH_SCALE_TIMEOUT_SECONDS` limits each step (default 300).

pub(crate) mod meter;

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::clock::Clock;
use berth_proto::cloudwatch::v1::ListMetricsRequest;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::simulation::{Simulation, TASKS_PER_SERVICE};
use berth_tests::harness::wait::try_until;
use tokio::time::{Instant, sleep_until};

use crate::gauge::Gauge;
use meter::{Meter, Usage};

const TASKS_PER_HOST: usize = 30;
const CHANGES: usize = 5;
const RECONNECTS: usize = 3;
/// The time to wait for the background work that follows deployments.
const SETTLE: Duration = Duration::from_secs(5);
/// The wait after a disruption. It is longer than the heartbeat timeout, so that any host that stays silent is declared
/// lost before the wait ends.
const AFTERMATH: Duration = Duration::from_secs(12);
/// The time limit for the whole run of one fleet size.
const LIMIT: Duration = Duration::from_secs(3_600);
const MEGABYTE: f64 = 1e6;

/// The state of a benchmark run for one fleet size.
struct Run {
    simulation: Simulation,
    hosts: usize,
    timeout: Duration,
    /// The resources used during the idle phase.
    idle: Usage,
    results: Results,
}

/// The names and values of the benchmark's results, in the order in which they were measured.
type Results = Vec<(&'static str, f64)>;

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    // Raise the file limit: the benchmark duplicates a socket of every host when it disconnects them.
    berth_process::files::raise_open_file_limit();
    let sizes = std::env::var("BERTH_SCALE_HOSTS").unwrap_or_else(|_| "100,1000".to_owned());
    let mut sizes: Vec<usize> = sizes
        .split(',')
        .map(|size| size.trim().parse().expect("BERTH_SCALE_HOSTS is a list of numbers"))
        .collect();
    sizes.sort_unstable();
    for build in gauge.builds() {
        let mut columns = Vec::new();
        for hosts in &sizes {
            columns.push(Box::pin(run(*hosts)).await);
        }
        for (row, (name, base)) in columns[0].iter().enumerate() {
            for (hosts, results) in sizes.iter().zip(&columns) {
                gauge.record(&format!("{name}; {hosts} hosts"), build, results[row].1);
                if *hosts > sizes[0] && *base > 0.0 {
                    gauge.record(
                        &format!("{name}; {hosts} hosts / {}", sizes[0]),
                        build,
                        results[row].1 / base,
                    );
                }
            }
        }
    }
    Ok(())
}

/// Runs the benchmark for one fleet size. A failing step panics while the fleet still exists, which prints the
/// controllers' logs.
async fn run(hosts: usize) -> Results {
    let (began, timeout) = (Instant::now(), seconds("BERTH_SCALE_TIMEOUT_SECONDS", 300));
    let fleet = Fleet::builder().agents(0).limit(LIMIT).start().await;
    let services = hosts * TASKS_PER_HOST / TASKS_PER_SERVICE;
    let step = |step: &str| progress(hosts, &format!("{step} after {:.0?}", began.elapsed()));
    let simulation = Box::pin(Simulation::start(fleet, (hosts, services), timeout, step)).await;
    let mut run = Run { simulation, hosts, timeout, idle: Usage::default(), results: Vec::new() };
    run.record("set-up, s", began.elapsed().as_secs_f64());
    pause(SETTLE).await;
    run.idle().await.expect("measure the idle phase");
    Box::pin(run.changes()).await.expect("measure single changes");
    Box::pin(run.reconnect()).await.expect("all hosts reconnect");
    Box::pin(run.count_metrics()).await.expect("list the metrics");
    Box::pin(run.fail_over()).await.expect("measure a failover");
    run.count_side_effects().await.expect("read the controllers' metrics");
    run.results
}

// === impl Run ===

impl Run {
    /// Measures the idle fleet. The default duration includes one collection of metrics, which happens every minute.
    async fn idle(&mut self) -> Result<()> {
        let leader = self.simulation.fleet.leader().await;
        let meter = Meter::start(&self.simulation)?;
        pause(seconds("BERTH_SCALE_IDLE_SECONDS", 60)).await;
        let used = meter.read(&self.simulation)?;
        self.idle = used;
        self.record("idle: CPU of all controllers, % of a core", used.percent(used.all_controllers()));
        self.record("idle: CPU of the leader, %", used.percent(used.controllers[leader]));
        self.record("idle: traffic, kB/s", used.bytes / used.seconds / 1e3);
        let memory = |number| mib(self.simulation.fleet.memory_kib(Member::Controller(number % 3)));
        let (of_leader, of_follower) = (memory(leader), memory(leader + 1).max(memory(leader + 2)));
        self.record("memory of the leader, MiB", of_leader);
        self.record("memory of the larger follower, MiB", of_follower);
        self.record("one proxy: idle CPU, %", used.percent(used.full_proxy));
        self.record("one proxy: memory, MiB", mib(self.simulation.full_proxy.memory_kib()));
        self.record("simulators: idle CPU, %", used.percent(used.simulators));
        let simulators = mib(self.simulation.agents.memory_kib()) + mib(self.simulation.proxies.memory_kib());
        self.record("simulators: memory, MiB", simulators);
        Ok(())
    }

    async fn changes(&mut self) -> Result<()> {
        let (mut routes, mut names) = (Vec::new(), Vec::new());
        for _ in 0..CHANGES {
            routes.push(self.simulation.change_route().await?);
            names.push(self.simulation.change_name().await?);
        }
        routes.sort();
        names.sort();
        self.record("a new target reaches all proxies, median, ms", millis(routes[CHANGES / 2]));
        self.record("a new target reaches all proxies, worst, ms", millis(routes[CHANGES - 1]));
        self.record("a new DNS record reaches all agents, median, ms", millis(names[CHANGES / 2]));
        Ok(())
    }

    /// Measures the reconnection of all hosts, counting CPU time and bytes until every host is up to date. Idle usage
    /// during that time is subtracted. Otherwise a larger fleet would be penalised twice: it uses more when idle, and
    /// it takes longer to reconnect.
    async fn reconnect(&mut self) -> Result<()> {
        let mut rounds = Vec::new();
        for _ in 0..RECONNECTS {
            let (meter, began_ms) = (Meter::start(&self.simulation)?, Clock::system().unix_ms());
            let closed = self.simulation.disconnect_all()?;
            ensure!(closed >= 2 * self.hosts, "only {closed} connections for {} hosts", self.hosts);
            let converged = self.simulation.change_all(began_ms).await?;
            let used = meter.read(&self.simulation)?;
            let extra = used.above(&self.idle);
            let cpu = [used.all_controllers(), extra.all_controllers(), extra.simulators].map(|it| it * 1e3);
            rounds.push([millis(converged), cpu[0], cpu[1], extra.bytes / MEGABYTE, cpu[2]]);
            progress(self.hosts, &format!("all hosts reconnected in {converged:?}"));
            self.aftermath().await?;
        }
        let names = [
            "all hosts reconnect: all are up to date, ms",
            "all hosts reconnect: CPU of all controllers, ms",
            "all hosts reconnect: the same above idle, ms",
            "all hosts reconnect: traffic above idle, MB",
            "all hosts reconnect: simulators' CPU above idle, ms",
        ];
        for (at, name) in names.into_iter().enumerate() {
            rounds.sort_by(|one, other| one[at].total_cmp(&other[at]));
            self.record(name, rounds[RECONNECTS / 2][at]);
        }
        Ok(())
    }

    /// Counts the stored metrics, to show that usage samples arrive. This needs a run that covers a whole minute.
    async fn count_metrics(&mut self) -> Result<()> {
        let mut client = self.simulation.fleet.api().metrics;
        let mut request = ListMetricsRequest {
            namespace: Some("AWS/ECS".to_owned()),
            metric_name: Some("CPUUtilization".to_owned()),
            ..ListMetricsRequest::default()
        };
        let mut services = 0;
        loop {
            let page = client.list_metrics(request.clone()).await?.into_inner();
            let dimensions = page.metrics.iter().flat_map(|metric| &metric.dimensions);
            services += dimensions.filter(|dimension| dimension.name() == "ServiceName").count();
            request.next_token = page.next_token.filter(|token| !token.is_empty());
            if request.next_token.is_none() {
                break;
            }
        }
        self.record("services with a CPUUtilization metric", services as f64);
        Ok(())
    }

    async fn fail_over(&mut self) -> Result<()> {
        let leader = self.simulation.fleet.leader().await;
        let (began, began_ms) = (Instant::now(), Clock::system().unix_ms());
        self.simulation.fleet.kill(Member::Controller(leader));
        let meter = Meter::start(&self.simulation)?;
        try_until(self.timeout, async || self.simulation.fleet.register("write", "1", &[]).await).await?;
        let writable = began.elapsed();
        let converged = self.simulation.change_all(began_ms).await?;
        let used = meter.read(&self.simulation)?;
        self.record("leader killed: first write, ms", millis(writable));
        self.record("leader killed: all hosts are up to date, ms", millis(converged));
        self.record("leader killed: CPU of the controllers, ms", used.all_controllers() * 1e3);
        self.aftermath().await
    }

    async fn aftermath(&self) -> Result<()> {
        pause(AFTERMATH).await;
        self.simulation.workload.await_steady(&self.simulation.fleet.api(), self.timeout).await
    }

    /// Records the number of hosts declared lost, stopped tasks and Raft terms. The benchmark kills one leader but no
    /// host or task, so the only expected effect is one extra election.
    async fn count_side_effects(&mut self) -> Result<()> {
        let fleet = &self.simulation.fleet;
        let leader = Member::Controller(fleet.leader().await);
        let lost = fleet.instances_declared_lost() as f64;
        let stopped = fleet.metric(leader, "berth_tasks_stopped").await?;
        let terms = fleet.metric(leader, "berth_raft_term").await?;
        self.record("whole run: hosts wrongly declared lost", lost);
        self.record("whole run: tasks stopped", stopped);
        self.record("whole run: Raft terms (2 without extra elections)", terms);
        Ok(())
    }

    fn record(&mut self, name: &'static str, value: f64) {
        progress(self.hosts, &format!("{name}: {value:.1}"));
        self.results.push((name, value));
    }
}

/// Prints progress, because a run takes minutes and may fail before its final table.
#[expect(clippy::print_stderr, reason = "shows progress")]
fn progress(hosts: usize, text: &str) {
    eprintln!("scale, {hosts} hosts: {text}");
}

pub(crate) async fn pause(period: Duration) {
    sleep_until(Instant::now() + period).await;
}

fn seconds(variable: &str, default: u64) -> Duration {
    let given = std::env::var(variable).ok().map(|text| text.parse().expect("a whole number of seconds"));
    Duration::from_secs(given.unwrap_or(default))
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn mib(kib: Option<u64>) -> f64 {
    kib.unwrap_or(0) as f64 / 1024.0
}
