//! Compares Berth's proxy with HAProxy and nginx: CPU time and p99 latency per request, and memory per idle connection.
//!
//! Each proxy serves clients with one thread on the first core. h2load and the targets share the second core. The
//! proxies take turns in every round.
//!
//! `BERTH_BENCH_CASES` selects the cases, for example `h2/500,idle`. A case is `idle`, `changes`, or a protocol (`h1`,
//! `tls` or `h2`) followed by the number of targets (`/1` or `/500`). `BERTH_BENCH_ROUNDS` sets the number of rounds.

mod idle;
mod load;
mod peers;
mod setup;

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::{throughout, try_until};

use super::gauge::Gauge;
use super::report;
use load::Protocol;

const ROUNDS: usize = 25;
/// The sizes of the two target groups.
const TARGETS: [usize; 2] = [1, 500];
/// The number of target registrations and deregistrations in each round of the `changes` case.
const CHANGES: usize = 1_000;

const PROXY_CORE: &str = "1";
const LOAD_CORE: &str = "2";

/// A proxy under test.
struct Contender {
    name: &'static str,
    pid: u32,
    /// The listener ports of each target group: without TLS, and with TLS.
    ports: Ports,
}

type Ports = [[u16; 2]; 2];

pub(crate) async fn measure(gauge: &mut Gauge) {
    let is_missing = |program: &&str| Command::new(program).arg("-v").output().is_err();
    if ["nginx", "haproxy", "h2load", "taskset"].iter().any(is_missing) {
        report("proxy: skipped, needs", "nginx haproxy nghttp2-client");
        return;
    }
    berth_process::files::raise_open_file_limit();
    let own = output(Command::new("taskset").args(["-p", &std::process::id().to_string()]))
        .expect("taskset prints the CPU mask");
    gauge.repeat(6, compare).await;
    pin(own.split_whitespace().last().expect("taskset's output ends with the CPU mask"))
        .expect("the original CPU mask is valid");
}

async fn compare(gauge: &mut Gauge) -> Result<()> {
    let cases = std::env::var("BERTH_BENCH_CASES").ok();
    let is_wanted = |case: &str| cases.as_ref().is_none_or(|cases| cases.split(',').any(|it| it == case));
    let rounds = std::env::var("BERTH_BENCH_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse())?.max(1);
    pin(LOAD_CORE)?;
    let dir = tempfile::tempdir()?;
    let site = setup::Testbed::new(dir.path().to_owned())?;
    let _targets = peers::start_targets(&site)?;
    let (mut all, mut running) = (Vec::new(), Vec::new());
    for name in gauge.builds() {
        let fleet = Fleet::builder().controllers(1).agents(0).start().await;
        pin(PROXY_CORE)?;
        let proxy = fleet.start_proxy("proxy").await?;
        pin(LOAD_CORE)?;
        let (ports, group) = Box::pin(site.create_balancers(&fleet)).await?;
        all.push(Contender { name, pid: proxy.pid().context("the proxy has exited")?, ports });
        running.push((proxy, fleet, group));
    }
    pin(PROXY_CORE)?;
    let (_haproxy, haproxy) = peers::start_haproxy(&site)?;
    let (_nginx, nginx) = peers::start_nginx(&site)?;
    pin(LOAD_CORE)?;
    for port in [haproxy.ports[1][1], nginx.ports[1][1]] {
        try_until(Duration::from_secs(10), async || Ok(TcpStream::connect(("127.0.0.1", port))?)).await?;
    }
    all.extend([haproxy, nginx]);
    // Measure idle connections first, while the proxies have no freed memory to reuse.
    if is_wanted("idle") {
        idle::measure(gauge, &all, &site).await?;
    }
    for protocol in Protocol::ALL {
        for (group, targets) in TARGETS.iter().enumerate() {
            let case = format!("{}/{targets}", protocol.name());
            if is_wanted(&case) {
                load::measure(gauge, &all, &site, (&case, protocol, group), rounds)?;
            }
        }
    }
    // This case takes longer than all others together.
    if is_wanted("changes") && gauge.is_first_start() {
        for (proxy, (_, fleet, group)) in all.iter().zip(&running) {
            change_targets(gauge, fleet, proxy, (group, site.target_port)).await?;
        }
    }
    Ok(())
}

/// Measures how the proxy's memory grows as a target is added and removed repeatedly. The second round reuses the
/// memory that the first allocated. It pauses after each change, because changes within 50 ms of each other are merged.
async fn change_targets(
    gauge: &mut Gauge,
    fleet: &Fleet,
    proxy: &Contender,
    (group, port): (&str, u16),
) -> Result<()> {
    for (round, pause) in [("first", Duration::ZERO), ("next", Duration::from_millis(55))] {
        let before = memory_kib(proxy.pid)?;
        for _ in 0..CHANGES / 2 {
            fleet.register_target(group, "127.0.0.2", port).await?;
            throughout("the table is another", pause, async || Ok(())).await;
            fleet.deregister_target(group, "127.0.0.2", port).await?;
            throughout("it is as before", pause, async || Ok(())).await;
        }
        let grown = memory_kib(proxy.pid)?.saturating_sub(before);
        gauge.record(
            &format!("proxy: growth in the {round} {CHANGES} changes of its table, KiB"),
            proxy.name,
            grown as f64,
        );
    }
    Ok(())
}

/// Sets the CPU affinity of the main thread, which the processes that it starts afterwards inherit.
fn pin(mask: &str) -> Result<()> {
    output(Command::new("taskset").args(["-p", mask, &std::process::id().to_string()])).map(drop)
}

/// Returns the CPU time of all threads of a process, in nanoseconds.
pub(crate) fn cpu_ns(pid: u32) -> Result<u64> {
    let mut sum = 0;
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let said = std::fs::read_to_string(thread?.path().join("schedstat"))?;
        sum += said.split_whitespace().next().context("a number")?.parse::<u64>()?;
    }
    Ok(sum)
}

fn memory_kib(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("it says so")?;
    Ok(line.split_whitespace().next().context("a number")?.parse()?)
}
