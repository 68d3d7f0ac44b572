//! Measures the first response of a sleeping service, compared with `docker run` of the same image on the same host.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::clock::Clock;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::http;
use berth_tests::harness::wait::until;
use berth_types::core::time::Timestamp;
use tokio::time::{Instant, interval};

use super::report;

const ROUNDS: usize = 7;
const TIMEOUT: Duration = Duration::from_secs(90);
const BARE_PORT: u16 = 8090;

/// The network modes, which also name the services. `berth up` and Compose use `awsvpc`.
const MODES: [&str; 2] = ["bridge", "awsvpc"];

const PARTS: [&str; 4] =
    ["until the task is placed", "until the image is found", "creating and starting", "until the response"];

pub(crate) async fn measure() {
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(TIMEOUT * 10).start().await;
    Box::pin(compare(&fleet)).await.expect("every request gets a response");
}

async fn compare(fleet: &Fleet) -> Result<()> {
    let _proxy = fleet.start_proxy_on_host(0).await?;
    let host = fleet.address(Member::Agent(0)).parse()?;
    let (mut services, mut bare) = (Vec::new(), Vec::new());
    for mode in MODES {
        services.push((mode, SocketAddr::new(host, create(fleet, mode).await?), Vec::new()));
    }
    for _ in 0..ROUNDS {
        until("the services sleep", TIMEOUT, async || {
            ensure!(fleet.all_containers()?.is_empty());
            Ok(())
        })
        .await;
        bare.push(run_bare(fleet, SocketAddr::new(host, BARE_PORT)).await?);
        for (mode, address, rounds) in &mut services {
            rounds.push(wake(fleet, mode, *address).await?);
        }
    }
    let bare = median(bare.into_iter());
    report("first response: docker run, p50", &format!("{bare} ms"));
    for (mode, _, rounds) in services {
        let total = median(rounds.iter().map(|parts| parts.iter().sum::<i64>()));
        let figure = format!("{total} ms, {:.2}x", total as f64 / bare as f64);
        report(&format!("first response: sleeping service, {mode}, p50"), &figure);
        for (index, part) in PARTS.iter().enumerate() {
            report(&format!("  {part}"), &format!("{} ms", median(rounds.iter().map(|parts| parts[index]))));
        }
    }
    Ok(())
}

/// Creates a service with an idle time, and returns the port of its load balancer.
async fn create(fleet: &Fleet, mode: &str) -> Result<u16> {
    let (port, network_mode, network) = match mode {
        "awsvpc" => (8082, ecs::NetworkMode::Awsvpc, "--subnet subnet-1"),
        _ => (8081, ecs::NetworkMode::Bridge, ""),
    };
    let container = ecs::ContainerDefinition {
        name: Some("app".to_owned()),
        image: Some("berth-app:1".to_owned()),
        memory: Some(32),
        port_mappings: vec![ecs::PortMapping { container_port: Some(8080), ..Default::default() }],
        ..Default::default()
    };
    let definition = ecs::RegisterTaskDefinitionRequest {
        family: Some(mode.to_owned()),
        network_mode: Some(network_mode.into()),
        container_definitions: vec![container],
        ..Default::default()
    };
    fleet.api().task_definitions.register_task_definition(definition).await?;
    let line =
        format!("service create {mode} -t {mode} --port 8080 --expose {port} --idle 5s --wait {network}");
    fleet.berth(&line.split_whitespace().collect::<Vec<_>>()).await?;
    Ok(port)
}

async fn run_bare(fleet: &Fleet, address: SocketAddr) -> Result<i64> {
    let (engine, publish) = (fleet.engine(0), format!("--publish={BARE_PORT}:8080"));
    let (began, mut ticks) = (Instant::now(), interval(Duration::from_millis(2)));
    let id = engine.docker(&["run", "--detach", &publish, "--memory=32m", "berth-app:1"])?;
    while http::get(address, "/").await.is_err() {
        ensure!(began.elapsed() < TIMEOUT, "the container does not respond");
        ticks.tick().await;
    }
    let took_ms = began.elapsed().as_millis().try_into()?;
    engine.docker(&["rm", "--force", id.trim()])?;
    Ok(took_ms)
}

/// Sends one request, and returns the milliseconds of each of [`PARTS`].
async fn wake(fleet: &Fleet, service: &str, address: SocketAddr) -> Result<Vec<i64>> {
    let mut times = vec![Clock::system().unix_ms()];
    http::request(TIMEOUT, address, "GET", "/").await?;
    let responded = Clock::system().unix_ms();
    let task = fleet.running(service, 1).await?.remove(0);
    for at in [task.created_at, task.pull_stopped_at, task.started_at] {
        times.push(Timestamp::from_message(&at.context("a running task has these times")?).unix_ms());
    }
    ensure!(times[1] >= times[0], "{service} was not asleep");
    times.push(responded);
    Ok(times.windows(2).map(|pair| pair[1] - pair[0]).collect())
}

fn median(values: impl Iterator<Item = i64>) -> i64 {
    let mut values: Vec<i64> = values.collect();
    values.sort_unstable();
    values[values.len() / 2]
}
