//! Measures service discovery: DNS lookups per second for one musl client, compared with dnsmasq on the same host, and
//! a call by name through the proxy, compared with a direct call to the task's address.

use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1::{NetworkMode, Task};
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, LookupStats, Member, parse_lookup_stats};
use berth_tests::harness::wait::until;

use super::{rate, report};

const SOON: Duration = Duration::from_secs(60);
const LOOKUPS: u32 = 50_000;
const CALLS: u32 = 5_000;

pub(crate) async fn measure() {
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("start a proxy");
    let client = fleet.build_client("e2e/names/ask.c").expect("build the test client");
    fleet.set_default_namespace("shop").await.expect("create a namespace");
    for family in ["api", "client"] {
        fleet.register_named(family, NetworkMode::Awsvpc).await.expect("register a task definition");
    }
    let to = fleet.start_awsvpc_task("api", 1, &[]).await.expect("start the server task");
    let (_, address) = until("a task runs", SOON, async || fleet.task_with_address(&to).await).await;
    fleet.create_named("api", 1, Some(&[])).await.expect("create a service");
    let from = fleet.start_awsvpc_task("client", 0, &[]).await.expect("start the client task");
    let (from, _) = until("the client runs", SOON, async || fleet.task_with_address(&from).await).await;
    until("the service is reached", SOON, async || {
        let seen = fleet.resolve_from_task(&from, &client, "api", 1)?;
        ensure!(seen.failures == 0, "{seen:?}");
        Ok(())
    })
    .await;
    let seen = fleet.resolve_from_task(&from, &client, "api", LOOKUPS).expect("run the lookups");
    report("names: lookups, both types at once", &lookup_rate(seen));
    report(&format!("names: the longest of {LOOKUPS}"), &format!("{} ms", seen.longest_ms));
    match dnsmasq_baseline(&fleet, &client) {
        Ok(seen) => report("names: dnsmasq", &lookup_rate(seen)),
        Err(error) => report("names: dnsmasq", &format!("{error:#}")),
    }
    // Alternate the two kinds of call, so that both see the same machine load.
    let (mut direct, mut named) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        direct.push(call(&fleet, &from, &client, &address));
        named.push(call(&fleet, &from, &client, "api"));
    }
    for (what, mut times) in [("to the address of a task", direct), ("by name, over the proxy", named)] {
        times.sort_unstable();
        report(&format!("names: a new connection and a call {what}"), &format!("{} us", times[2]));
    }
    drop(proxy);
    fleet.finish().await;
}

fn lookup_rate(seen: LookupStats) -> String {
    rate(usize::try_from(seen.attempts).unwrap_or(0), Duration::from_micros(seen.total_us))
}

/// Returns the mean duration of a call to `name`, in microseconds.
fn call(fleet: &Fleet, from: &Task, client: &Path, name: &str) -> u64 {
    let seen = fleet.fetch(from, client, name, CALLS).expect("run the calls");
    assert_eq!(seen.failures, 0, "{seen:?}");
    seen.total_us / seen.attempts
}

/// Runs the lookups against dnsmasq as a baseline, with the same client in a container on the same host.
fn dnsmasq_baseline(fleet: &Fleet, client: &Path) -> Result<LookupStats> {
    let fetch = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/fetch.sh");
    let program = output(Command::new(fetch).args(["dnsmasq-base", "dnsmasq"]))?;
    let host = fleet.address(Member::Agent(0));
    let listen = format!("--listen-address={host}");
    let name = format!("--host-record=api.shop,{host}");
    let line = [
        program.trim(),
        "--keep-in-foreground",
        "--conf-file=/dev/null",
        "--no-resolv",
        "--no-hosts",
        "--local=/shop/",
        "--user=root",
        "--bind-interfaces",
        "--pid-file=",
    ];
    let mut server = Server(
        fleet.spawn_on_host(Member::Agent(0), &[&line, [listen.as_str(), &name].as_slice()].concat())?,
    );
    std::thread::park_timeout(Duration::from_secs(1));
    ensure!(server.0.try_wait()?.is_none(), "it does not run");
    let mount = format!("{}:/ask:ro", client.display());
    let times = LOOKUPS.to_string();
    let container = [
        "run",
        "--rm",
        "--dns",
        &host,
        "--volume",
        &mount,
        "--entrypoint",
        "/ask",
        "berth-app:1",
        "api.shop",
        "1",
        &times,
    ];
    parse_lookup_stats(&fleet.engine(0).docker(&container)?).context("dnsmasq does not answer")
}

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
