//! Tests of Fargate tasks, which run on the same hosts as other tasks but cannot reach their host.

use anyhow::{Context, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::{SOON, echo, get, start};

const PROVIDERS: [&str; 2] = ["FARGATE", "FARGATE_SPOT"];

fn network() -> ecs::NetworkConfiguration {
    let network = ecs::AwsVpcConfiguration {
        subnets: vec!["subnet-1".to_owned()],
        assign_public_ip: Some(ecs::AssignPublicIp::Enabled.into()),
        ..Default::default()
    };
    ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }
}

/// Returns a capacity provider strategy that places the first task on FARGATE and all others on FARGATE_SPOT.
fn strategy() -> Vec<ecs::CapacityProviderStrategyItem> {
    let item = |(provider, base): (&str, i32)| ecs::CapacityProviderStrategyItem {
        capacity_provider: Some(provider.to_owned()),
        base: Some(base),
        weight: Some(1 - base),
    };
    PROVIDERS.into_iter().zip([1, 0]).map(item).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn fargate_tasks_reach_other_tasks_but_not_their_host() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.register_awsvpc("net", &[]).await.unwrap();
    fleet.register_fargate("fargate").await.unwrap();
    let request = ecs::RunTaskRequest {
        task_definition: Some("fargate".to_owned()),
        launch_type: Some(ecs::LaunchType::Fargate.into()),
        network_configuration: Some(network()),
        ..Default::default()
    };
    let reply = fleet.api().tasks.run_task(request).await.expect("RunTask succeeds").into_inner();
    let arn = reply.tasks.first().expect("the task is placed").task_arn();
    let (task, address) = until("it runs", SOON, async || fleet.task_with_address(arn).await).await;
    assert_eq!((task.launch_type(), task.platform_version()), (ecs::LaunchType::Fargate, "1.4.0"));
    assert_eq!(task.container_instance_arn, None, "its host is nobody's business");

    let (beside, beside_address) = start(&fleet, 0, &[]).await;
    get(&fleet, &task, &format!("http://{beside_address}:8080/healthz"))
        .expect("the Fargate task reaches other tasks");
    get(&fleet, &beside, &format!("http://{address}:8080/healthz"))
        .expect("other tasks reach the Fargate task");
    let metadata =
        get(&fleet, &task, "http://169.254.170.2/v2/metadata").expect("the metadata endpoint responds");
    assert!(metadata.contains(arn) && metadata.contains("FARGATE"), "{metadata}");
    let reported = get(&fleet, &task, "http://127.0.0.1:8080/").expect("the application responds");
    assert!(reported.contains("AWS_EXECUTION_ENV=AWS_ECS_FARGATE"), "{reported}");
    let host = fleet.address(Member::Agent(0));
    echo(&fleet, &beside, &host, "56").expect("other tasks reach their host");
    assert!(echo(&fleet, &task, &host, "56").is_err(), "this one does not");

    // A cluster that runs only Fargate tasks needs no container instances.
    let cluster = Some("elsewhere".to_owned());
    let request = ecs::CreateClusterRequest { cluster_name: cluster.clone(), ..Default::default() };
    fleet.api().clusters.create_cluster(request).await.expect("the cluster is created");
    let request = ecs::CreateServiceRequest {
        cluster: cluster.clone(),
        service_name: Some("web".to_owned()),
        task_definition: Some("fargate".to_owned()),
        launch_type: Some(ecs::LaunchType::Fargate.into()),
        network_configuration: Some(network()),
        desired_count: Some(1),
        ..Default::default()
    };
    fleet.api().services.create_service(request).await.expect("the service is created");
    until("it runs on a host of another cluster", SOON, async || {
        let include = vec![ecs::ClusterField::Statistics.into()];
        let request = ecs::DescribeClustersRequest { clusters: vec!["elsewhere".to_owned()], include };
        let found = fleet.api().clusters.describe_clusters(request).await?.into_inner();
        let cluster = found.clusters.first().context("it is there")?;
        let of_fargate = cluster.statistics.iter().find(|pair| pair.name() == "runningFargateTasksCount");
        let of_fargate = of_fargate.map(|pair| pair.value());
        ensure!((cluster.running_tasks_count(), of_fargate) == (1, Some("1")), "{cluster:?}");
        Ok(())
    })
    .await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_split_between_providers_and_survives_a_spot_interruption() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    fleet.register_fargate("fargate").await.unwrap();
    let request = ecs::PutClusterCapacityProvidersRequest {
        cluster: Some("default".to_owned()),
        capacity_providers: PROVIDERS.map(str::to_owned).to_vec(),
        ..Default::default()
    };
    fleet
        .api()
        .capacity_providers
        .put_cluster_capacity_providers(request)
        .await
        .expect("the capacity providers are attached");
    let request = ecs::CreateServiceRequest {
        service_name: Some("web".to_owned()),
        task_definition: Some("fargate".to_owned()),
        desired_count: Some(4),
        capacity_provider_strategy: strategy(),
        network_configuration: Some(network()),
        ..Default::default()
    };
    fleet.api().services.create_service(request).await.expect("the service is created");
    let running = async || {
        let tasks = fleet.api().tasks(Some("web")).await?;
        let running: Vec<_> = tasks.into_iter().filter(|task| task.last_status() == "RUNNING").collect();
        let mut providers: Vec<&str> = running.iter().map(ecs::Task::capacity_provider_name).collect();
        providers.sort_unstable();
        let spot = "FARGATE_SPOT";
        ensure!(providers == ["FARGATE", spot, spot, spot], "{providers:?}");
        Ok(running)
    };
    let before = until("four tasks run, one of them on FARGATE", SOON, running).await;
    let before: Vec<String> = before.iter().map(|task| task.task_arn().to_owned()).collect();
    fleet.berth(&["instance", "interrupt", fleet.instance(0)]).await.expect("the instance is interrupted");
    let stopped = until("those of FARGATE_SPOT have left", SOON, async || {
        let mut tasks = fleet.api().describe_tasks(before.clone()).await?;
        tasks.retain(|task| task.last_status() == "STOPPED");
        ensure!(!tasks.is_empty(), "none has stopped");
        Ok(tasks)
    })
    .await;
    let after = until("as many run elsewhere", SOON, running).await;
    let came = after.iter().filter(|task| !before.contains(&task.task_arn().to_owned()));
    let came = came.filter_map(|task| task.started_at.map(|at| (at.seconds, at.nanos))).min();
    for task in stopped {
        assert_eq!(task.capacity_provider_name(), "FARGATE_SPOT");
        assert_eq!(task.stop_code(), ecs::TaskStopCode::SpotInterruption);
        assert!(task.stopping_at.map(|at| (at.seconds, at.nanos)) > came, "a successor came first");
    }
    fleet.finish().await;
}
