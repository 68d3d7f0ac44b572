//! Support for testing services behind a load balancer, and for starting the proxies that route to them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;

use super::deploy::{CONTAINER, CONTAINER_PORT};
use super::grpc::GrpcListener;
use super::{Fleet, Member};
use crate::harness::binary;
use crate::harness::client::{get_ok, localhost};
use crate::harness::daemon::{Daemon, Namespaces};
use crate::harness::wait::try_until;

/// How long a load-balanced service may take to start its containers and pass its health checks.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(120);

// === impl Fleet ===

impl Fleet {
    /// Starts a proxy on the test machine, and waits until it is ready.
    pub async fn start_proxy(&self, name: &str) -> Result<Daemon> {
        let program = binary::path("berth-proxy")?;
        self.run_proxy(name, &Namespaces::Current, (program, Vec::new())).await
    }

    /// Starts a proxy on an agent's host, and waits until it is ready.
    pub async fn start_proxy_on_host(&self, agent: usize) -> Result<Daemon> {
        let (program, place) = (binary::path("berth-proxy")?, self.namespaces(Member::Agent(agent))?);
        self.run_proxy(&format!("proxy-{agent}"), &place, (program, Vec::new())).await
    }

    /// Starts a proxy under a supervisor that holds its sockets, as systemd does, and restarts it on SIGHUP. Waits
    /// until it is ready.
    pub async fn start_supervised_proxy(&self, name: &str) -> Result<Daemon> {
        let keeper = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/harness/keeper.py");
        let socket = self.scratch(&format!("{name}-keeper"));
        let own = [keeper, socket, binary::path("berth-proxy")?];
        let before = own.map(|path| path.display().to_string()).into();
        self.run_proxy(name, &Namespaces::Current, ("python3".into(), before)).await
    }

    async fn run_proxy(
        &self,
        name: &str,
        namespaces: &Namespaces,
        (program, before): (PathBuf, Vec<String>),
    ) -> Result<Daemon> {
        let dir = self.scratch(name);
        std::fs::create_dir_all(&dir)?;
        let controllers: Vec<&str> = self.controllers.iter().map(|seat| seat.address.as_str()).collect();
        let path = |path: std::path::PathBuf| path.display().to_string();
        let arguments = [
            ("--identity", path(self.dir.join("identity/proxy.json"))),
            ("--controllers", controllers.join(",")),
            ("--data-dir", path(dir.join("data"))),
            ("--ops-listen", "127.0.0.1:0".to_owned()),
            ("--host-name", name.to_owned()),
        ];
        let flags = arguments.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        let arguments = before.into_iter().chain(flags).collect();
        let mut proxy = Daemon::new(name, program, arguments, &dir);
        proxy.spawn(namespaces)?;
        proxy.ready().await?;
        Ok(proxy)
    }

    /// Creates a load balancer with one HTTP listener that forwards to a new target group. Returns the listener's port
    /// and the target group's ARN.
    pub async fn create_balancer(&self, name: &str) -> Result<(u16, String)> {
        self.create_balancer_for(name, "instance").await
    }

    /// Like [`Self::create_balancer`], but the target group has the given target type.
    pub async fn create_balancer_for(&self, name: &str, target_type: &str) -> Result<(u16, String)> {
        let api = self.api();
        let group = self.create_target_group(name, target_type).await?;
        let request = elb::CreateLoadBalancerRequest { name: Some(name.to_owned()), ..Default::default() };
        let made = api.load_balancers.clone().create_load_balancer(request).await?.into_inner();
        let port = crate::harness::port::reserve()?;
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: Some(group.clone()),
            ..Default::default()
        };
        let request = elb::CreateListenerRequest {
            load_balancer_arn: made.load_balancers.first().context("made")?.load_balancer_arn.clone(),
            protocol: Some("HTTP".to_owned()),
            port: Some(port.into()),
            default_actions: vec![forward],
            ..Default::default()
        };
        api.listeners.clone().create_listener(request).await?;
        Ok((port, group))
    }

    /// Creates a target group and returns its ARN.
    pub async fn create_target_group(&self, name: &str, target_type: &str) -> Result<String> {
        let request = elb::CreateTargetGroupRequest {
            name: Some(name.to_owned()),
            protocol: Some("HTTP".to_owned()),
            port: Some(80),
            target_type: Some(target_type.to_owned()),
            health_check_path: Some("/healthz".to_owned()),
            health_check_interval_seconds: Some(5),
            health_check_timeout_seconds: Some(2),
            healthy_threshold_count: Some(2),
            ..Default::default()
        };
        let made = self.api().target_groups.create_target_group(request).await?.into_inner();
        Ok(made.target_groups.first().context("made")?.target_group_arn().to_owned())
    }

    /// Returns the DNS name of a load balancer.
    pub async fn balancer_name(&self, name: &str) -> Result<String> {
        let request =
            elb::DescribeLoadBalancersRequest { names: vec![name.to_owned()], ..Default::default() };
        let found = self.api().load_balancers.clone().describe_load_balancers(request).await?.into_inner();
        Ok(found.load_balancers.first().context("it is not there")?.dns_name().to_owned())
    }

    /// Returns the virtual IP of a load balancer, or an error if it has none.
    pub async fn balancer_address(&self, name: &str) -> Result<Ipv4Addr> {
        let request =
            elb::DescribeLoadBalancersRequest { names: vec![name.to_owned()], ..Default::default() };
        let found = self.api().load_balancers.clone().describe_load_balancers(request).await?.into_inner();
        let zones = found.load_balancers.iter().flat_map(|balancer| &balancer.availability_zones);
        let address = zones.flat_map(|zone| &zone.load_balancer_addresses).next();
        Ok(address.context("it has none")?.ip_address().parse()?)
    }

    /// Registers a target with a target group directly, without an ECS service.
    pub async fn register_target(&self, group: &str, id: &str, port: u16) -> Result<()> {
        let target =
            elb::TargetDescription { id: Some(id.to_owned()), port: Some(port.into()), ..Default::default() };
        let request =
            elb::RegisterTargetsRequest { target_group_arn: Some(group.to_owned()), targets: vec![target] };
        self.api().target_groups.clone().register_targets(request).await?;
        Ok(())
    }

    /// Deregisters a target from a target group.
    pub async fn deregister_target(&self, group: &str, id: &str, port: u16) -> Result<()> {
        let target =
            elb::TargetDescription { id: Some(id.to_owned()), port: Some(port.into()), ..Default::default() };
        let request =
            elb::DeregisterTargetsRequest { target_group_arn: Some(group.to_owned()), targets: vec![target] };
        self.api().target_groups.clone().deregister_targets(request).await?;
        Ok(())
    }

    /// Creates the service `family`, whose tasks are registered with this target group.
    pub async fn create_balanced(&self, family: &str, count: i32, group: &str) -> Result<()> {
        self.create_with_target_groups(family, count, &[group]).await
    }

    /// Creates the service `family`, whose tasks are registered with all of these target groups.
    pub async fn create_with_target_groups(&self, family: &str, count: i32, groups: &[&str]) -> Result<()> {
        let behind = |group: &&str| ecs::LoadBalancer {
            target_group_arn: Some((*group).to_owned()),
            container_name: Some(CONTAINER.to_owned()),
            container_port: Some(CONTAINER_PORT),
            ..Default::default()
        };
        let request = ecs::CreateServiceRequest {
            service_name: Some(family.to_owned()),
            task_definition: Some(family.to_owned()),
            desired_count: Some(count),
            load_balancers: groups.iter().map(behind).collect(),
            ..Default::default()
        };
        self.api().services.clone().create_service(request).await?;
        Ok(())
    }

    /// Creates the service `family` behind a load balancer of the same name, and waits until all its tasks are healthy
    /// HTTP and gRPC targets. Returns the HTTP address and the gRPC endpoint.
    ///
    /// # Errors
    /// If an API call fails, or the service does not respond in time.
    pub async fn expose_service(&self, family: &str, count: usize) -> Result<(SocketAddr, GrpcListener)> {
        let (port, group) = self.create_balancer(family).await?;
        let at = localhost(port);
        let calls = self.add_grpc_listener(family).await?;
        let groups = [group.as_str(), &calls.group];
        self.create_with_target_groups(family, i32::try_from(count)?, &groups).await?;
        try_until(HEALTHY_TIMEOUT, async || {
            for group in groups {
                let states = self.target_states(group).await?;
                ensure!(states.len() == count && states.iter().all(|state| state == "healthy"), "{states:?}");
            }
            get_ok(at, "/", &mut None)
        })
        .await?;
        Ok((at, calls))
    }

    /// Returns the health state of each target in a target group, such as `healthy`.
    pub async fn target_states(&self, group: &str) -> Result<Vec<String>> {
        let request = elb::DescribeTargetHealthRequest {
            target_group_arn: Some(group.to_owned()),
            ..Default::default()
        };
        let reported = self.api().target_groups.clone().describe_target_health(request).await?.into_inner();
        let state = |one: &elb::TargetHealthDescription| {
            one.target_health.as_ref().map(|health| health.state().to_owned()).unwrap_or_default()
        };
        Ok(reported.descriptions.iter().map(state).collect())
    }
}
