//! The operator actions that run while faults are active: deployments, scaling, volume moves, backups, reboots and
//! one-off tasks.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::clock::Clock;
use berth_proto::admin::v1::RebootHostsRequest;
use berth_proto::admin::v1::reboots_client::RebootsClient;
use berth_proto::backup::v1::StartBackupJobsRequest;
use berth_proto::backup::v1::backups_client::BackupsClient;
use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::MoveVolumeRequest;
use berth_proto::volume::v1::volumes_client::VolumesClient;
use berth_tests::harness::api::Api;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::cluster::{Cluster, Connection, VOLUME, host_name};
use crate::schedule::{Change, HOSTS};

const JOB: &str = "job";
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Registers a short-lived task that has one of each resource that could leak: an address, a volume, a cgroup and a
/// capacity reservation.
pub(crate) async fn register_job(api: &Api) -> Result<()> {
    let text = |text: &str| Some(text.to_owned());
    let container = ecs::ContainerDefinition {
        name: text(JOB),
        image: text("berth-shop:1"),
        command: ["sh", "-c", "sleep 5"].map(str::to_owned).into(),
        mount_points: vec![ecs::MountPoint {
            source_volume: text(JOB),
            container_path: text("/job"),
            read_only: None,
        }],
        ..Default::default()
    };
    // Add a sidecar, because only a task with several containers has its own cgroup.
    let sidecar = ecs::ContainerDefinition {
        name: text("sidecar"),
        image: container.image.clone(),
        command: ["sh", "-c", "true"].map(str::to_owned).into(),
        essential: Some(false),
        ..Default::default()
    };
    let scope = Some(ecs::Scope::Task.into());
    let docker_volume_configuration = Some(ecs::DockerVolumeConfiguration { scope, ..Default::default() });
    let request = ecs::RegisterTaskDefinitionRequest {
        family: text(JOB),
        network_mode: Some(ecs::NetworkMode::Awsvpc.into()),
        cpu: text("256"),
        memory: text("64"),
        container_definitions: vec![container, sidecar],
        volumes: vec![ecs::Volume { name: text(JOB), docker_volume_configuration, ..Default::default() }],
        ..Default::default()
    };
    api.task_definitions.clone().register_task_definition(request).await?;
    Ok(())
}

pub(crate) fn job_request(count: i32) -> ecs::RunTaskRequest {
    let network = ecs::AwsVpcConfiguration { subnets: vec!["subnet-1".to_owned()], ..Default::default() };
    ecs::RunTaskRequest {
        task_definition: Some(JOB.to_owned()),
        count: Some(count),
        network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..Default::default()
    }
}

/// Sends the operator's change to each controller in turn, and completes when one acknowledges it.
pub(crate) fn request(cluster: &Cluster, change: Change, round: u64) -> impl Future<Output = ()> + use<> {
    let controller = |host: usize| (cluster.apis[host].clone(), cluster.connect(host, Clock::system()));
    let controllers: Vec<_> = (0..HOSTS).map(controller).collect();
    async move {
        let mut ticks = interval(RETRY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for (api, connection) in controllers.iter().cycle().skip(round as usize % HOSTS) {
            ticks.tick().await;
            if let Ok(Ok(())) = timeout(TIMEOUT, Box::pin(send(api, connection, change, round))).await {
                return;
            }
        }
    }
}

async fn send(api: &Api, connection: &Connection, change: Change, round: u64) -> Result<()> {
    let update =
        |name: &str| ecs::UpdateServiceRequest { service: Some(name.to_owned()), ..Default::default() };
    match change {
        Change::Deploy(name) => {
            let request = ecs::UpdateServiceRequest { force_new_deployment: Some(true), ..update(name) };
            api.services.clone().update_service(request).await?;
        }
        Change::ScaleWeb(count) => {
            let request = ecs::UpdateServiceRequest { desired_count: Some(count), ..update("shop-web") };
            api.services.clone().update_service(request).await?;
        }
        Change::MoveVolume => {
            let request = MoveVolumeRequest { name: VOLUME.to_owned(), ..Default::default() };
            VolumesClient::new(connection.clone()).move_volume(request).await?;
        }
        Change::BackUp => {
            let request = StartBackupJobsRequest {
                volumes: vec![VOLUME.to_owned()],
                installation: true,
                ..Default::default()
            };
            BackupsClient::new(connection.clone()).start_backup_jobs(request).await?;
        }
        Change::Reboot => {
            let request =
                RebootHostsRequest { hosts: vec![host_name(round as usize % HOSTS)], ..Default::default() };
            RebootsClient::new(connection.clone()).reboot_hosts(request).await?;
        }
        Change::RunJobs => {
            let request =
                ecs::RunTaskRequest { client_token: Some(format!("round-{round}")), ..job_request(3) };
            let started = api.tasks.clone().run_task(request).await?.into_inner();
            ensure!(!started.tasks.is_empty(), "{:?}", started.failures);
        }
    }
    Ok(())
}
