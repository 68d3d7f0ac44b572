//! Measures what the resource usage of 10,000 tasks costs a controller: their samples every five seconds, and their
//! metrics every minute.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::{throughout, until};

use super::proxy::cpu_ns;
use super::report;

const INSTANCES: usize = 1_000;
/// The maximum number of tasks in one service.
const TASKS_PER_SERVICE: i32 = 5_000;
const SERVICES: i32 = 2;
const DEADLINE: Duration = Duration::from_secs(300);
/// The duration of the measurement, which covers at least two per-minute aggregations.
const MEASURING_TIME: Duration = Duration::from_secs(130);

pub(crate) async fn measure() {
    for (image, what) in [("sim/quiet", "nothing is known of"), ("sim/cpu:1", "the use is known of")] {
        let (cpu, memory_kib) = controller_usage(image).await.expect("the benchmark completes");
        let what = format!("10,000 tasks, {what}");
        report(&format!("{what}: CPU of the controller"), &format!("{cpu:.1} %"));
        report(&format!("{what}: its memory"), &format!("{} MiB", memory_kib / 1024));
    }
}

/// Runs the tasks with this simulated image. Returns the controller's CPU usage in percent of a core, and its memory in
/// KiB.
async fn controller_usage(image: &str) -> Result<(f64, u64)> {
    let builder = Fleet::builder().controllers(1).agents(1).simulated();
    let fleet = builder.agent_flag(&format!("--sim-full --sim-count {INSTANCES}")).start().await;
    for number in 0..SERVICES {
        let family = format!("web-{number}");
        fleet.register_image(&family, image).await?;
        fleet.create_service(&ServiceSpec::new(&family, TASKS_PER_SERVICE)).await?;
    }
    until("all tasks run", DEADLINE, async || {
        let running = fleet.api().cluster().await?.running_tasks_count();
        ensure!(running == TASKS_PER_SERVICE * SERVICES, "{running}");
        Ok(())
    })
    .await;
    let still = async || Ok(());
    throughout("deployments end, and what they woke", Duration::from_secs(20), still).await;
    let pid = fleet.pid(Member::Controller(0)).context("it runs")?;
    let before = cpu_ns(pid)?;
    throughout("nothing happens", MEASURING_TIME, still).await;
    let used = Duration::from_nanos(cpu_ns(pid)? - before);
    let memory_kib = fleet.memory_kib(Member::Controller(0)).context("it runs")?;
    fleet.finish().await;
    Ok((100.0 * used.as_secs_f64() / MEASURING_TIME.as_secs_f64(), memory_kib))
}
