//! Measures how soon a changed variable of a Compose project is served. `compare` puts an earlier release beside this one.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use tokio::time::{Instant, interval};

use super::gauge::Gauge;

const ROUNDS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(90);
const PROJECT: &str = "
services:
  web: {image: 'berth-app:1', restart: always, ports: ['8081:8080'], environment: {TASK_MARK: MARKED}, depends_on: [cache]}
  cache: {image: 'berth-app:1', restart: always}
  worker: {image: 'berth-app:1', restart: always}";

pub(crate) async fn measure(gauge: &mut Gauge) {
    gauge
        .repeat(3, async |gauge| {
            for build in gauge.builds() {
                Box::pin(change_variable(gauge, build)).await?;
            }
            Ok(())
        })
        .await;
}

async fn change_variable(gauge: &mut Gauge, build: &'static str) -> Result<()> {
    let fleet = Fleet::builder().controllers(3).agents(1).on_hosts().limit(TIMEOUT * 10).start().await;
    let _proxy = fleet.start_proxy_on_host(0).await?;
    let (address, file) = (
        SocketAddr::new(fleet.address(Member::Agent(0)).parse()?, 8081),
        fleet.scratch("compose.yaml").display().to_string(),
    );
    for round in 0..=ROUNDS {
        let mark = format!("round-{round}");
        std::fs::write(&file, PROJECT.replace("MARKED", &mark))?;
        let (began, mut ticks) = (Instant::now(), interval(Duration::from_millis(10)));
        fleet.berth(&["apply", "-p", "bench", "-f", &file]).await?;
        let applied = began.elapsed();
        while !read(address, "/", &mut None).is_ok_and(|page| page.contains(&mark)) {
            ensure!(began.elapsed() < TIMEOUT, "{mark} is not served");
            ticks.tick().await;
        }
        // The first round creates the project.
        if round > 0 {
            gauge.record("changed variable: served, ms", build, began.elapsed().as_secs_f64() * 1e3);
            gauge.record("changed variable: berth apply, ms", build, applied.as_secs_f64() * 1e3);
        }
        fleet.berth(&["service", "wait", "bench-web"]).await?;
    }
    Ok(())
}
