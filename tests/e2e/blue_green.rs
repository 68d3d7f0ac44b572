//! Tests of deployments that shift traffic (blue/green and canary), with requests in flight.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::client::{Client, read};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;
use ecs::{
    DeploymentLifecycleHookAction as Action, DeploymentLifecycleHookStage as Stage, ServiceDeploymentStatus,
};

use super::{LATER, SOON};

/// The number of consecutive blue/green deployments.
const DEPLOYMENTS: usize = 2;
/// The number of requests with which a revision's share of the traffic is measured.
const REQUESTS: usize = 10_000;

fn strategy(strategy: ecs::DeploymentStrategy) -> ecs::DeploymentConfiguration {
    ecs::DeploymentConfiguration {
        strategy: Some(strategy.into()),
        bake_time_in_minutes: Some(0),
        ..Default::default()
    }
}

async fn status(fleet: &Fleet) -> anyhow::Result<ecs::ServiceDeployment> {
    fleet.service_deployments("shop").await?.into_iter().next().context("there is none")
}

async fn wait_for_status(fleet: &Fleet, expected: ServiceDeploymentStatus) {
    until("the deployment is over", LATER, async || {
        let last = status(fleet).await?;
        ensure!(last.status() == expected, "{last:?}");
        Ok(())
    })
    .await;
}

/// Sends `requests` requests, and returns how many of them `revision` served.
fn count_served_by(at: SocketAddr, revision: &str, requests: usize) -> usize {
    let (wanted, mut kept) = (format!("revision={revision}\n"), None);
    let responses =
        (0..requests).filter(|_| read(at, "/", &mut kept).expect("the request succeeds").contains(&wanted));
    responses.count()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_moves_to_a_new_version_and_back_and_no_request_fails() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    let proxies = [
        fleet.start_proxy_on_host(0).await.expect("start a proxy"),
        fleet.start_proxy_on_host(1).await.expect("start a proxy"),
    ];
    fleet.register("shop", "1", &[("REVISION", "0")]).await.expect("register a task definition");
    let pair = Box::pin(fleet.create_blue_green_balancer("shop")).await.expect("create a load balancer");
    let blue_green = strategy(ecs::DeploymentStrategy::BlueGreen);
    fleet.shift("shop", 2, &pair, blue_green.clone()).await.expect("create the service");
    wait_for_status(&fleet, ServiceDeploymentStatus::Successful).await;
    let hosts = [0, 1].map(|agent| {
        fleet.address(Member::Agent(agent)).parse::<Ipv4Addr>().expect("the host has an IPv4 address")
    });
    let at = hosts.map(|host| SocketAddr::from((host, pair.port)));
    for at in at {
        until("its tasks get requests", SOON, async || read(at, "/", &mut None).map(drop)).await;
    }

    // Redeploy the same task definition: each deployment must switch to the other target group.
    let client = Client::repeat_get(at[0], "/");
    let mut groups = Vec::new();
    for _ in 0..DEPLOYMENTS {
        fleet.shift("shop", 2, &pair, blue_green.clone()).await.expect("update the service");
        wait_for_status(&fleet, ServiceDeploymentStatus::Successful).await;
        let last = status(&fleet).await.expect("describe the deployment");
        let arn =
            last.target_service_revision.expect("the deployment has a target revision").arn().to_owned();
        let request = ecs::DescribeServiceRevisionsRequest { service_revision_arns: vec![arn] };
        let found = fleet
            .api()
            .service_deployments
            .describe_service_revisions(request)
            .await
            .expect("describe the service revision");
        let revision = found.into_inner().service_revisions.remove(0);
        let resolved = revision
            .resolved_configuration
            .expect("the revision has a resolved configuration")
            .load_balancers
            .remove(0);
        groups.push(resolved.target_group_arn().to_owned());
    }
    assert!(groups.windows(2).all(|two| two[0] != two[1]), "{groups:?}");

    // A canary deployment, with a hook that pauses it before each traffic shift.
    fleet.register("shop", "2", &[("REVISION", "1")]).await.expect("register a task definition");
    let hook = ecs::DeploymentLifecycleHook {
        target_type: Some(ecs::DeploymentLifecycleHookTargetType::Pause.into()),
        lifecycle_stages: vec![Stage::PreProductionTrafficShift.into()],
        ..Default::default()
    };
    let canary = ecs::DeploymentConfiguration {
        canary_configuration: Some(ecs::CanaryConfiguration {
            canary_percent: Some(5.0),
            canary_bake_time_in_minutes: Some(0),
        }),
        lifecycle_hooks: vec![hook],
        ..strategy(ecs::DeploymentStrategy::Canary)
    };
    fleet.shift("shop", 2, &pair, canary).await.expect("update the service");
    let waiting = async |hooks: usize| {
        let last = status(&fleet).await?;
        ensure!(last.lifecycle_hook_details.len() == hooks, "{last:?}");
        let hook = last.lifecycle_hook_details.last().context("none")?;
        ensure!(hook.status() == ecs::DeploymentLifecycleHookStatus::AwaitingAction, "{hook:?}");
        anyhow::Ok((last.service_deployment_arn.clone(), hook.hook_id.clone(), last))
    };
    let go_on = async |hooks: usize, action: Action| {
        let (service_deployment_arn, hook_id, _) =
            waiting(hooks).await.expect("the deployment is paused at the hook");
        let request = ecs::ContinueServiceDeploymentRequest {
            service_deployment_arn,
            hook_id,
            action: Some(action.into()),
        };
        fleet
            .api()
            .service_deployments
            .continue_service_deployment(request)
            .await
            .expect("continue the deployment");
    };
    until("it is ready", LATER, async || waiting(1).await.map(drop)).await;
    assert_eq!(count_served_by(at[0], "1", 100), 0, "nobody gets it yet");
    until("tests get it", SOON, async || {
        ensure!(count_served_by((hosts[0], pair.test_port).into(), "1", 20) == 20, "not all of them");
        Ok(())
    })
    .await;
    go_on(1, Action::Continue).await;
    until("some get it", SOON, async || waiting(2).await.map(drop)).await;
    let reported = status(&fleet)
        .await
        .expect("describe the deployment")
        .target_service_revision
        .expect("the deployment has a target revision");
    assert_eq!(reported.requested_production_traffic_weight, Some(5.0));
    for at in at {
        let got = count_served_by(at, "1", REQUESTS);
        assert!((REQUESTS * 4 / 100..REQUESTS * 6 / 100).contains(&got), "{got} of {REQUESTS} at {at}");
    }

    go_on(2, Action::Rollback).await;
    until("everybody has the old one", Duration::from_secs(10), async || {
        ensure!(count_served_by(at[1], "1", 200) == 0, "some still get it");
        Ok(())
    })
    .await;
    wait_for_status(&fleet, ServiceDeploymentStatus::RollbackSuccessful).await;
    until("both versions are told with their errors", LATER, async || {
        let reported = fleet.berth(&["service", "deployments", "shop", "--details", "-n", "1"]).await?;
        ensure!(reported.matches("0 % of ").count() == 2, "{reported}");
        Ok(())
    })
    .await;
    let seen = client.finish();
    assert!(seen.failures.is_empty() && seen.successes > 100, "{seen:?}\n{}", proxies[0].log_tail());
    drop(proxies);
    fleet.finish().await;
}
