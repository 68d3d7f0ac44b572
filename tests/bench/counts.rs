//! Counts what one piece of work costs the proxy or the three controllers, in units that hardly depend on the
//! machine's speed.
//!
//! Each count is the lowest of several rounds, less what the processes do when idle. `budgets.toml` limits the stable ones.

mod counter;

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::clock::Clock;
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::oci::http_client;
use berth_tests::harness::requirement::require_optional;
use berth_tests::harness::simulation::Simulation;
use berth_tests::harness::wait::try_until;

use crate::gauge::Gauge;
use crate::scale::pause;
use crate::{report, writes};
use counter::{Counter, Counts, KINDS};

const ROUNDS: usize = 2;
const REQUESTS: usize = 1_000;
const WRITES: usize = 100;
const TASKS: u16 = 100;
/// Each host runs ten tasks.
const HOSTS: usize = 20;
/// The interval of usage samples, which are an idle host's rarest messages.
const IDLE: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);
const NOTHING: Counts = [0.0; KINDS.len()];
const TIMEOUT: Duration = Duration::from_secs(120);

/// Counts, by a name such as `a write: syncs`.
type Figures = BTreeMap<String, f64>;

pub(crate) fn is_possible() -> bool {
    require_optional("root, perf and a kernel with uprobes", counter::is_available)
}

pub(crate) async fn measure(gauge: &mut Gauge) -> Result<()> {
    for build in gauge.builds() {
        count_all().await?.iter().for_each(|(figure, count)| gauge.record(figure, build, *count));
    }
    Ok(())
}

/// Fails if a count of the unoptimised programs exceeds its budget.
pub(crate) async fn check_budgets() -> Result<()> {
    if !is_possible() {
        return Ok(());
    }
    let counts = count_all().await?;
    counts.iter().for_each(|(figure, count)| report(figure, &format!("{count:.2}")));
    let excesses = excesses(&toml::from_str(include_str!("budgets.toml"))?, &counts);
    ensure!(excesses.is_empty(), "tests/bench/budgets.toml is not met:\n{}", excesses.join("\n"));
    Ok(())
}

fn excesses(budgets: &Figures, counts: &Figures) -> Vec<String> {
    let excess = |(figure, budget): (&String, &f64)| match counts.get(figure).filter(|count| **count > 0.0) {
        Some(count) => (count > budget).then(|| format!("{figure}: {count:.1} is more than {budget}")),
        None => Some(format!("{figure}: not counted")),
    };
    budgets.iter().filter_map(excess).collect()
}

async fn count_all() -> Result<Figures> {
    let mut all = vec![("a proxied request", Box::pin(of_proxy()).await?)];
    all.extend(Box::pin(of_controllers()).await?);
    let named = all
        .into_iter()
        .flat_map(|(work, counts)| KINDS.map(|kind| format!("{work}: {kind}")).into_iter().zip(counts));
    Ok(named.filter(|(_, count)| count.is_finite()).collect())
}

async fn of_proxy() -> Result<Counts> {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let proxy = fleet.start_proxy("proxy").await?;
    let (port, group) = Box::pin(fleet.create_balancer_for("web", "ip")).await?;
    fleet.register_target(&group, "127.0.0.1", start_target()?).await?;
    let (client, url) = (http_client(), format!("http://127.0.0.1:{port}/"));
    let get = async || anyhow::Ok(client.get(&url).send().await?.error_for_status()?.bytes().await?);
    try_until(TIMEOUT, &get).await?;
    let counter = Counter::new("berth-proxy", proxy.pid())?;
    let requests = async |_| {
        for _ in 0..REQUESTS {
            get().await?;
        }
        Ok(())
    };
    cost(&counter, idle_rate(&counter, SECOND).await?, REQUESTS, requests).await
}

async fn of_controllers() -> Result<[(&'static str, Counts); 4]> {
    let fleet = Box::pin(writes::start_fleet()).await;
    // New controllers still write for a few seconds, which would be subtracted from all other work.
    pause(IDLE).await;
    let counter =
        Counter::new("berth-controller", (0..3).filter_map(|number| fleet.pid(Member::Controller(number))))?;
    let (put, without_hosts) =
        (writes::connections(&fleet).await?.remove(0), idle_rate(&counter, SECOND).await?);
    let writes = async |_| {
        for number in 0..WRITES {
            put(number).await?;
        }
        Ok(())
    };
    let write = cost(&counter, without_hosts, WRITES, writes).await?;

    let mut simulation = Box::pin(Simulation::start(fleet, (HOSTS, HOSTS), TIMEOUT, |_| {})).await;
    let idle = idle_rate(&counter, IDLE).await?;
    let idle_host = std::array::from_fn(|kind| (idle[kind] - without_hosts[kind]) / HOSTS as f64);
    let reconnects = async |_| {
        simulation.disconnect_all()?;
        Box::pin(simulation.change_all(Clock::system().unix_ms())).await.map(drop)
    };
    let reconnect = cost(&counter, idle, HOSTS, reconnects).await?;
    let task =
        cost(&counter, idle, TASKS.into(), async |round| place(&simulation.fleet, round).await).await?;
    Ok([
        ("a write", write),
        ("a second of an idle host", idle_host),
        ("a reconnecting host", reconnect),
        ("a placed task", task),
    ])
}

async fn place(fleet: &Fleet, round: usize) -> Result<()> {
    let name = format!("placed-{round}");
    fleet.register(&name, "1", &[]).await?;
    fleet.create_service(&ServiceSpec::new(&name, TASKS.into())).await?;
    try_until(TIMEOUT, async || {
        // Each poll is counted too.
        pause(SECOND).await;
        let running = fleet.api().service(&name).await?.running_count();
        ensure!(running == i32::from(TASKS), "{running} of {TASKS} tasks run");
        Ok(())
    })
    .await
}

/// Returns the counts for each of the `units` in one round of `work`. `idle` has the counts of an idle second.
async fn cost(
    counter: &Counter,
    idle: Counts,
    units: usize,
    mut work: impl AsyncFnMut(usize) -> Result<()>,
) -> Result<Counts> {
    let mut lowest = [f64::NAN; KINDS.len()];
    for round in 0..ROUNDS {
        let (counts, seconds) = counter.during(Box::pin(work(round))).await?;
        lowest = std::array::from_fn(|kind| {
            lowest[kind].min((counts[kind] - idle[kind] * seconds) / units as f64)
        });
    }
    Ok(lowest)
}

async fn idle_rate(counter: &Counter, period: Duration) -> Result<Counts> {
    let wait = async |_| {
        pause(period).await;
        Ok(())
    };
    cost(counter, NOTHING, usize::try_from(period.as_secs())?, wait).await
}

/// Starts a web server that lives as long as this process, and returns its port.
fn start_target() -> Result<u16> {
    const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                while stream.read(&mut [0; 4_096]).is_ok_and(|bytes| bytes > 0)
                    && stream.write_all(RESPONSE).is_ok()
                {}
            });
        }
    });
    Ok(port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_fails_if_it_is_over_its_budget_or_was_not_taken() {
        let [budgets, counts] = ["a = 2\nb = 2\nc = 2\nd = 2", "a = 2\nb = 2.1\nc = 0\ne = 9"]
            .map(|text| toml::from_str(text).unwrap());
        assert_eq!(
            excesses(&budgets, &counts),
            ["b: 2.1 is more than 2", "c: not counted", "d: not counted"]
        );
    }
}
