//! Berth: a controller and an agent on each host, with TLS and signed requests.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_process::identity::AdminIdentity;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::api::Api;
use berth_tests::harness::binary;
use berth_tests::harness::command::output;
use berth_tests::harness::daemon::Daemon;

use super::testbed::{HOSTS, Testbed};
use super::{CONTAINER_PORT, MEMORY_MIB, Orchestrator, STOP_TIMEOUT_S, Service};

const PORT: u16 = 7400;

pub(super) struct Berth {
    addresses: Vec<String>,
    apis: Vec<Api>,
    _daemons: Vec<Daemon>,
}

// === impl Berth ===

impl Berth {
    async fn register(&self, host: usize, service: Service<'_>) -> Result<()> {
        let port = ecs::PortMapping { container_port: Some(CONTAINER_PORT), ..Default::default() };
        let container = ecs::ContainerDefinition {
            name: Some("app".to_owned()),
            image: Some(service.image.to_owned()),
            memory: Some(MEMORY_MIB),
            port_mappings: vec![port],
            stop_timeout: Some(STOP_TIMEOUT_S),
            ..Default::default()
        };
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(service.name.to_owned()),
            container_definitions: vec![container],
            ..Default::default()
        };
        let response = self.apis[host].task_definitions.clone().register_task_definition(request).await;
        response.context("RegisterTaskDefinition").map(drop)
    }
}

impl Orchestrator for Berth {
    const NAME: &'static str = "Berth";

    async fn start(testbed: &Testbed) -> Result<Self> {
        let (addresses, keys) = (testbed.addresses(PORT), testbed.dir("identity")?);
        let mut init = Command::new(binary::path("berth")?);
        init.args(["init", "--endpoint", &addresses.join(","), "--dir"]).arg(&keys);
        output(init.env("HOME", &keys).env("BERTH_HOME", &keys))?;
        let mut daemons = Vec::new();
        for (host, address) in addresses.iter().enumerate() {
            let mut flags = vec![format!("--listen={address}"), format!("--advertise={address}")];
            flags.push(if host == 0 { "--bootstrap".to_owned() } else { format!("--join={}", addresses[0]) });
            daemons.push(start_daemon(testbed, host, "controller", flags).await?);
        }
        for host in 0..HOSTS {
            let flags = vec![
                format!("--controllers={}", addresses.join(",")),
                format!("--docker-host={}", testbed.hosts.engine(host).address()),
                format!("--docker-cgroup-parent={}", testbed.cgroup_parent()),
                "--image-pull-behavior=prefer-cached".to_owned(),
                "--disk-pressure-percent=100".to_owned(),
            ];
            daemons.push(start_daemon(testbed, host, "agent", flags).await?);
        }
        let identity = AdminIdentity::load(&keys.join("admin.json"))?;
        let apis = addresses.iter().map(|address| Api::at(address, &identity)).collect();
        Ok(Self { addresses, apis, _daemons: daemons })
    }

    async fn leader(&self) -> Result<usize> {
        let controllers = self.apis[0].controllers().await?;
        let voters = controllers.iter().filter(|controller| controller.voter && controller.reachable).count();
        let instances = self.apis[0].instances().await?;
        let workers = instances.iter().filter(|it| it.agent_connected() && it.status() == "ACTIVE").count();
        ensure!(voters == HOSTS && workers == HOSTS, "{voters} voters and {workers} workers");
        let leader = controllers.iter().find(|controller| controller.leader).context("there is no leader")?;
        self.addresses.iter().position(|address| *address == leader.address).context("the leader is unknown")
    }

    async fn create(&self, host: usize, service: Service<'_>) -> Result<()> {
        self.register(host, service).await?;
        // Use the defaults: a minimum healthy percent of 100, a maximum percent of 200, and tasks spread over the
        // instances.
        let request = ecs::CreateServiceRequest {
            service_name: Some(service.name.to_owned()),
            task_definition: Some(service.name.to_owned()),
            desired_count: Some(i32::try_from(service.count)?),
            ..Default::default()
        };
        self.apis[host].services.clone().create_service(request).await.context("CreateService").map(drop)
    }

    async fn update(&self, host: usize, service: Service<'_>) -> Result<()> {
        self.register(host, service).await?;
        let request = ecs::UpdateServiceRequest {
            service: Some(service.name.to_owned()),
            task_definition: Some(service.name.to_owned()),
            ..Default::default()
        };
        self.apis[host].services.clone().update_service(request).await.context("UpdateService").map(drop)
    }

    async fn deployed(&self, host: usize, name: &str) -> Result<()> {
        let service = self.apis[host].service(name).await?;
        let states: Vec<_> = service.deployments.iter().map(ecs::Deployment::rollout_state).collect();
        ensure!(states == [ecs::DeploymentRolloutState::Completed], "the deployments are {states:?}");
        Ok(())
    }

    async fn delete(&self, host: usize, name: &str) -> Result<()> {
        let request = ecs::DeleteServiceRequest {
            service: Some(name.to_owned()),
            force: Some(true),
            ..Default::default()
        };
        self.apis[host].services.clone().delete_service(request).await.context("DeleteService").map(drop)
    }

    async fn write(&self, host: usize, name: &str) -> Result<()> {
        self.register(host, Service { name, count: 0, image: "unused" }).await
    }
}

/// Starts a Berth process on a host. `role` is `controller` or `agent`.
async fn start_daemon(testbed: &Testbed, host: usize, role: &str, mut flags: Vec<String>) -> Result<Daemon> {
    let name = format!("{role}-{host}");
    let dir = testbed.dir(&name)?;
    flags.push(format!("--identity={}/{role}.json", testbed.dir("identity")?.display()));
    flags.push(format!("--data-dir={}/data", dir.display()));
    flags.push("--ops-listen=127.0.0.1:0".to_owned());
    let mut daemon = Daemon::new(&name, binary::path(&format!("berth-{role}"))?, flags, &dir);
    daemon.spawn(&testbed.hosts.namespaces(host)?)?;
    daemon.ready().await?;
    Ok(daemon)
}
