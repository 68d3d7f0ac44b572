//! EventBridge, with boto3 and a webhook that the test serves.

use std::time::Duration;

use berth_proto::events::v1 as pb;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, require_aws_clients};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn events_reach_their_targets_and_failures_show_on_the_rule() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder()
        .controllers(1)
        .agents(1)
        .simulated()
        .controller_flag("--task-healthy-after 1s")
        .start()
        .await;
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run("event_rules.py").await;
    assert_eq!(fleet.files_with("s3cret"), Vec::<std::path::PathBuf>::new(), "a credential in the clear");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_event_is_lost_and_no_task_doubled_when_the_leader_is_killed() {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = Fleet::builder().controllers(3).agents(1).simulated().start().await;
    let leader = fleet.leader().await;
    let (other, marker) = ((leader + 1) % 3, fleet.scratch("killed"));
    let clients = Clients::new(&python, &fleet)
        .with("AWS_ENDPOINT_URL", &format!("http://{}", fleet.aws_address_of(other)))
        .with("KILLED", &marker.display().to_string());
    let kill = async {
        until("the rule has started tasks", Duration::from_secs(120), async || {
            let request = pb::DescribeRuleRequest { name: Some("start".into()), event_bus_name: None };
            let rule = fleet.api_of(other).events.describe_rule(request).await?.into_inner();
            anyhow::ensure!(rule.deliveries.unwrap_or_default().delivered() >= 10);
            Ok(())
        })
        .await;
        fleet.kill(Member::Controller(leader));
        std::fs::write(&marker, "").unwrap();
    };
    tokio::join!(clients.run("event_failover.py"), kill);
    fleet.allow_disturbance();
    fleet.finish().await;
}
