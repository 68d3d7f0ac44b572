//! Measures the memory of an idle installation with three controllers, and how much running tasks add to the leader.

use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::fleet::{Fleet, Member, ServiceSpec};
use berth_tests::harness::wait::until;

use super::report;

/// The maximum number of tasks in one service.
const TASKS_PER_SERVICE: usize = 5_000;
const SERVICES: usize = 8;
const INSTANCES: usize = 1_000;
const DEADLINE: Duration = Duration::from_secs(300);

pub(crate) async fn measure() {
    let fleet = Fleet::builder().start().await;
    let mib = |member| format!("{} MiB", fleet.memory_kib(member).unwrap_or(0) / 1024);
    let leader = fleet.leader().await;
    report("memory: idle leader", &mib(Member::Controller(leader)));
    report("memory: idle follower", &mib(Member::Controller((leader + 1) % 3)));
    report("memory: idle agent", &mib(Member::Agent(0)));
    fleet.finish().await;
    tasks().await;
}

/// Reports the leader's memory as services are added one by one. The leader's retained Raft log and caches are bounded,
/// and fill up while the first services are added. Memory per task is not reported, because the growth from later
/// services is too small compared with the free memory that the allocator retains.
async fn tasks() {
    let builder = Fleet::builder().controllers(1).agents(1).simulated();
    let fleet = builder.agent_flag(&format!("--sim-count {INSTANCES}")).start().await;
    for number in 1..=SERVICES {
        let family = format!("web-{number}");
        fleet.register(&family, "1", &[]).await.expect("register a task definition");
        let count = i32::try_from(TASKS_PER_SERVICE).expect("the count fits an i32");
        fleet.create_service(&ServiceSpec::new(&family, count)).await.expect("create a service");
        until("all tasks run", DEADLINE, async || {
            let cluster = fleet.api().cluster().await?;
            let running = usize::try_from(cluster.running_tasks_count())?;
            ensure!(running >= TASKS_PER_SERVICE * number, "{running} of {}", TASKS_PER_SERVICE * number);
            Ok(())
        })
        .await;
        let mib = fleet.memory_kib(Member::Controller(0)).unwrap_or(0) / 1024;
        report(&format!("memory: leader with {} tasks", TASKS_PER_SERVICE * number), &format!("{mib} MiB"));
    }
}
