//! Scenarios of sensors' reports in agent sessions.

use std::time::Duration;

use anyhow::ensure;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::agent_message::Message as Up;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::Api;
use crate::world::{HOME, SECOND_REGION, scenario, until};

#[test]
fn an_old_agent_and_a_silent_one_are_gaps_in_their_region() {
    scenario(1, async |world| {
        let api = world.api().in_region(SECOND_REGION);
        api.must_call("ecs.CreateCluster", json!({"cluster_name": "default"})).await;
        let agent = Agent::new(&world, SECOND_REGION, 1).start(0);
        let detector = enable(&api).await;
        await_coverage(&api, &detector, "The agent has no sensor").await;
        let state = pb::sensor_status::State::Running.into();
        agent.send(Up::SensorStatus(pb::SensorStatus { state, ..Default::default() }));
        await_coverage(&api, &detector, "\"HEALTHY").await;
        // The only host is never declared lost.
        agent.set_cut_off(true);
        await_coverage(&api, &detector, "The agent is not connected").await;
        let at_home = world.api().must_call("guardduty.ListDetectors", json!({})).await;
        assert!(at_home["detector_ids"][0].is_null(), "{at_home}");
    });
}

#[test]
fn a_batch_counts_once_across_leaders_and_a_flood_is_paced() {
    scenario(3, async |world| {
        let (api, leader) = (world.api(), world.leader().await);
        let agent = Agent::new(&world, HOME, 1).start(leader);
        let detector = enable(&api).await;
        let deliver = async |sequence: u64| {
            until("the batch is acknowledged", async || {
                agent.send(batch(sequence));
                ensure!(agent.take_detections_ack() == Some(sequence));
                Ok(())
            })
            .await;
        };
        deliver(1).await;
        world.await_voters().await;
        world.crash(leader);
        sleep(Duration::from_secs(1)).await;
        agent.take_detections_ack();
        deliver(1).await;
        deliver(2).await;
        assert_eq!(count(&api, &detector).await, 2.0);
        for sequence in 3..203 {
            agent.send(batch(sequence));
            sleep(Duration::from_millis(10)).await;
        }
        let written = count(&api, &detector).await - 2.0;
        assert!((1.0..=6.0).contains(&written), "{written} entries in two seconds");
    });
}

fn batch(sequence: u64) -> Up {
    let (finding_type, task_id) = ("Execution:Runtime/ReverseShell".to_owned(), "1".repeat(32));
    let detections = vec![pb::Detection { finding_type, task_id, count: 1, ..Default::default() }];
    Up::Detections(pb::Detections { stream: 1, sequence, detections })
}

async fn enable(api: &Api) -> Value {
    let management = json!({"name": "EC2_AGENT_MANAGEMENT", "status": "ENABLED"});
    let feature =
        json!({"name": "RUNTIME_MONITORING", "status": "ENABLED", "additional_configuration": [management]});
    let request = json!({"enable": true, "features": [feature], "client_token": "once"});
    api.must_call("guardduty.CreateDetector", request).await["detector_id"].take()
}

async fn await_coverage(api: &Api, detector: &Value, text: &str) {
    until(text, async || {
        let coverage = api.must_call("guardduty.ListCoverage", json!({"detector_id": detector})).await;
        ensure!(coverage.to_string().contains(text), "{coverage}");
        Ok(())
    })
    .await;
}

async fn count(api: &Api, detector: &Value) -> f64 {
    let listed = api.must_call("guardduty.ListFindings", json!({"detector_id": detector})).await;
    let request = json!({"detector_id": detector, "finding_ids": listed["finding_ids"]});
    api.must_call("guardduty.GetFindings", request).await["findings"][0]["service"]["count"].as_f64().unwrap()
}
