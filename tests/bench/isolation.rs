//! Measures how fast a Fargate task starts at each isolation level, compared with `docker run` on the same Docker
//! daemon.

use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Builder, Fleet};
use berth_tests::harness::require_runsc;
use tokio::time::Instant;

use super::launch::run_task;
use super::report;

const ROUNDS: usize = 20;
const LABEL: &str = "berth.bench=isolation";

pub(crate) async fn measure() {
    let builder = || Fleet::builder().controllers(1).agents(1);
    level("shared", builder().on_hosts()).await;
    if require_runsc().is_some() {
        level("sandbox", builder().on_hosts_with_sandboxes()).await;
    }
}

async fn level(name: &str, builder: Builder) {
    let fleet = builder.start().await;
    fleet.register_fargate("fargate").await.expect("register a task definition");
    let network = ecs::AwsVpcConfiguration { subnets: vec!["subnet-1".to_owned()], ..Default::default() };
    let request = ecs::RunTaskRequest {
        task_definition: Some("fargate".to_owned()),
        launch_type: Some(ecs::LaunchType::Fargate.into()),
        network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..Default::default()
    };
    let (mut bare, mut tasks) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (engine, began) = (fleet.engine(0), Instant::now());
        engine.docker(&["run", "--detach", "--label", LABEL, "berth-app:1"]).expect("start a container");
        bare.push(began.elapsed());
        engine.remove_labelled(LABEL);
        tasks.push(run_task(&fleet, request.clone()).await);
    }
    for (what, mut took) in [("docker run", bare), ("RunTask to RUNNING", tasks)] {
        took.sort_unstable();
        report(&format!("isolation {name}: {what}, p50"), &format!("{} ms", took[ROUNDS / 2].as_millis()));
    }
}
