//! The condition that the cluster must reach after the faults are healed: everything is healthy, and serves clients.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::clock::Clock;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use berth_proto::volume::v1::DescribeVolumesRequest;
use berth_proto::volume::v1::volumes_client::VolumesClient;
use berth_tests::harness::api::{Api, id_of};
use berth_tests::harness::http;
use berth_tests::harness::wait::try_until;
use tokio::time::timeout;

use crate::clients::Counts;
use crate::cluster::{Cluster, OPS_PORTS, SERVICES, VOLUME, host_name};
use crate::schedule::HOSTS;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum number of orders that the example shop application must acknowledge after the faults are healed.
/// `MIN_WRITES` is the corresponding minimum of parameter writes per controller.
const MIN_ORDERS: usize = 3;
const MIN_WRITES: usize = 1;

/// The hosts with a special role, such as the Raft leader, which faults can target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Roles {
    pub(crate) leader: usize,
    pub(crate) virtual_ip: usize,
    pub(crate) database: usize,
}

/// Checks that the cluster has recovered. `before` holds the clients' counts from when the faults were healed.
pub(crate) async fn check(cluster: &Cluster, before: &Counts, now: &Counts) -> Result<Roles> {
    for host in 0..HOSTS {
        let written = now.durable[host] - before.durable[host];
        ensure!(written >= MIN_WRITES, "the controller of {} has acknowledged no write", host_name(host));
    }
    let api = &cluster.apis[0];
    let mut services = Vec::new();
    for name in SERVICES {
        services.push(steady_service(api, name).await?);
    }
    let instances = instances(api).await?;
    for (host, instance) in instances.iter().enumerate() {
        check_host(cluster, host, instance).await.with_context(|| host_name(host))?;
    }
    for service in &services {
        check_tasks(cluster, service, &instances).await.with_context(|| service.service_name().to_owned())?;
    }
    let holders = cluster.holders();
    ensure!(holders.len() == 1, "{} hosts have the virtual IP", holders.len());
    ensure!(now.orders - before.orders >= MIN_ORDERS, "the shop does not accept orders");
    Ok(Roles {
        leader: leader(cluster).await?,
        virtual_ip: holders[0],
        database: database(cluster, &instances).await?,
    })
}

/// Returns the container instance of each host, with its health.
pub(crate) async fn instances(api: &Api) -> Result<Vec<ecs::ContainerInstance>> {
    let mut client = api.instances.clone();
    let listed =
        client.list_container_instances(ecs::ListContainerInstancesRequest::default()).await?.into_inner();
    let request = ecs::DescribeContainerInstancesRequest {
        container_instances: listed.container_instance_arns,
        include: vec![ecs::ContainerInstanceField::ContainerInstanceHealth.into()],
        ..Default::default()
    };
    let mut instances = client.describe_container_instances(request).await?.into_inner().container_instances;
    ensure!(instances.len() == HOSTS, "{} instances are registered", instances.len());
    instances.sort_by_key(|it| {
        it.attributes.iter().find(|it| it.name() == "host").map(|it| it.value().to_owned())
    });
    Ok(instances)
}

async fn steady_service(api: &Api, name: &str) -> Result<ecs::Service> {
    let service = api.service(name).await?;
    let (running, desired, deployments) =
        (service.running_count(), service.desired_count(), service.deployments.len());
    let event = service.events.first().map(ecs::ServiceEvent::message).unwrap_or_default();
    ensure!(
        service.steady() && desired > 0 && running == desired && deployments == 1,
        "{name} is not steady: {running} of {desired} tasks run in {deployments} deployments; last event: {event}"
    );
    Ok(service)
}

async fn check_host(cluster: &Cluster, host: usize, instance: &ecs::ContainerInstance) -> Result<()> {
    ensure!(instance.status() == "ACTIVE" && instance.agent_connected(), "it is not active and connected");
    let health = instance.health_status.clone().unwrap_or_default();
    ensure!(health.overall_status() == ecs::InstanceHealthCheckState::Ok, "{health:?}");
    for (program, port) in OPS_PORTS {
        // Retry, because on a busy machine a single `/readyz` request may exceed the server's own one-second limit.
        let address = (cluster.hosts.address(host), port).into();
        let response =
            try_until(2 * TIMEOUT, async || http::request(TIMEOUT, address, "GET", "/readyz").await).await;
        response.with_context(|| format!("the {program:?} is not ready"))?;
    }
    Ok(())
}

/// Checks that the tasks really run where the API reports them, and are healthy targets.
async fn check_tasks(
    cluster: &Cluster,
    service: &ecs::Service,
    instances: &[ecs::ContainerInstance],
) -> Result<()> {
    let api = &cluster.apis[0];
    let (tasks, desired) = (api.tasks(Some(service.service_name())).await?, service.desired_count() as usize);
    ensure!(tasks.len() == desired, "{} of {desired} tasks are listed", tasks.len());
    let containers = cluster.kernel.containers();
    for task in &tasks {
        let host = host_of(instances, task.container_instance_arn())?;
        let id = task.containers.first().context("a task has a container")?.runtime_id();
        let runs = containers.iter().any(|container| container.id == id && container.host == host);
        ensure!(
            runs,
            "the container of task {} is not running on {}",
            id_of(task.task_arn()),
            host_name(host)
        );
    }
    for balancer in &service.load_balancers {
        let target_group_arn = balancer.target_group_arn.clone();
        let request = elb::DescribeTargetHealthRequest { target_group_arn, ..Default::default() };
        let targets =
            api.target_groups.clone().describe_target_health(request).await?.into_inner().descriptions;
        let states: Vec<&str> =
            targets.iter().filter_map(|it| it.target_health.as_ref()).map(|it| it.state()).collect();
        ensure!(states == vec!["healthy"; desired], "the targets are {states:?}");
    }
    Ok(())
}

async fn leader(cluster: &Cluster) -> Result<usize> {
    let members = cluster.apis[0].controllers().await?;
    ensure!(
        members.len() == HOSTS && members.iter().all(|it| it.voter),
        "not all controllers vote: {members:?}"
    );
    let leader = members.iter().find(|member| member.leader).context("there is no leader")?;
    (0..HOSTS)
        .find(|host| cluster.controller_address(*host) == leader.address)
        .context("the leader is unknown")
}

async fn database(cluster: &Cluster, instances: &[ecs::ContainerInstance]) -> Result<usize> {
    let mut client = VolumesClient::new(cluster.connect(0, Clock::system()));
    let request = DescribeVolumesRequest { names: vec![VOLUME.to_owned()], ..Default::default() };
    let mut volumes = timeout(TIMEOUT, client.describe_volumes(request)).await??.into_inner().volumes;
    let volume = volumes.pop().context("the volume is missing")?;
    let is_idle =
        volume.operation.as_ref().is_none_or(|it| ["SUCCEEDED", "FAILED"].contains(&it.status.as_str()));
    ensure!(volume.status == "IN_USE" && is_idle, "{volume:?}");
    host_of(instances, &volume.container_instance_arn)
}

fn host_of(instances: &[ecs::ContainerInstance], arn: &str) -> Result<usize> {
    instances
        .iter()
        .position(|it| it.container_instance_arn() == arn)
        .with_context(|| format!("{arn} is unknown"))
}
