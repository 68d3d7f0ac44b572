//! The services of a simulated fleet. Each has its own task definition and ten `awsvpc` tasks, spread over the zones.
//!
//! Ten services form an application with one security group, which admits its own members and the load balancers. Three
//! of the ten are behind a load balancer, four use Service Connect, two have Cloud Map names, and one is a worker
//! without a port. Ten applications form a team with one namespace and one Application Load Balancer, which has a host
//! rule for each service.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use berth_proto::discovery::v1 as discovery;
use berth_proto::ec2::v1 as ec2;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use futures::future::try_join_all;
use tonic::{Code, Response, Status};

use crate::harness::api::Api;
use crate::harness::wait::try_until;

/// The desired count of every service.
pub const TASKS_PER_SERVICE: usize = 10;

/// The names of a target group and a DNS name that belong to no service. The simulation changes them to measure how
/// fast changes propagate.
pub(super) const WATCHED_GROUP: &str = "watched";
pub(super) const WATCHED_NAME: &str = "watched.team-0.test";

const SERVICES_PER_APPLICATION: usize = 10;
const SERVICES_PER_TEAM: usize = 100;
const SERVICES_PER_DESCRIBE: usize = 10;
const CONTAINER: &str = "app";
const PORT: i32 = 8080;
const FIRST_LISTENER_PORT: i32 = 10_000;

/// The services of a simulation, and the resources that were created for them.
#[derive(Debug)]
pub struct Workload {
    services: usize,
    /// The requests for the services that have not been created yet.
    requests: Vec<ecs::CreateServiceRequest>,
    /// The ARNs of the services' target groups.
    target_groups: Vec<String>,
    watched_group: String,
    watched_name_id: String,
}

/// The namespace and load balancer that a team of ten applications shares.
struct Team {
    api: Api,
    timeout: Duration,
    namespace: String,
    namespace_id: String,
    listener: String,
    balancer_group: String,
}

/// Makes an API call, and retries it while the error is temporary.
macro_rules! call {
    ($api:expr, $timeout:expr, $client:ident . $operation:ident ($request:expr)) => {{
        let request = $request;
        let attempt = async || $api.$client.clone().$operation(request.clone()).await;
        Box::pin(retry($timeout, attempt)).await.context(stringify!($operation))?
    }};
}

// === impl Workload ===

impl Workload {
    /// Creates the resources that this number of services depend on, but not the services themselves. Teams are
    /// prepared in parallel.
    pub(super) async fn prepare(api: &Api, services: usize, timeout: Duration) -> Result<Self> {
        let anywhere = ec2::PermittedRange { cidr_ip: Some("0.0.0.0/0".to_owned()), ..Default::default() };
        let public = ec2::Permission { ip_ranges: vec![anywhere], ..tcp(FIRST_LISTENER_PORT, 65_535) };
        let balancer_group = security_group(api, timeout, "balancers", |_| public).await?;
        let numbers = 0..services.div_ceil(SERVICES_PER_TEAM);
        let teams = numbers.map(|number| Team::create(api, timeout, number, &balancer_group));
        let teams = try_join_all(teams).await?;
        let first = teams.first().context("there must be a service")?;
        let watched_group = first.target_group(WATCHED_GROUP, SERVICES_PER_TEAM).await?;
        let watched_name_id = first.name("watched").await?.id().to_owned();
        let shares = teams.iter().enumerate().map(|(number, team)| {
            let first = number * SERVICES_PER_TEAM;
            team.services(first..services.min(first + SERVICES_PER_TEAM))
        });
        let requests = try_join_all(shares).await?.concat();
        let balanced = requests.iter().flat_map(|request| &request.load_balancers);
        let target_groups = balanced.map(|one| one.target_group_arn().to_owned()).collect();
        Ok(Self { services, requests, target_groups, watched_group, watched_name_id })
    }

    pub(super) async fn create_services(&mut self, api: &Api, timeout: Duration) -> Result<()> {
        let requests = std::mem::take(&mut self.requests);
        let teams = requests.chunks(SERVICES_PER_TEAM).map(async |team| {
            for request in team {
                call!(api, timeout, services.create_service(request.clone()));
            }
            Ok(())
        });
        try_join_all(teams).await.map(drop)
    }

    pub(super) async fn await_tasks(&self, api: &Api, timeout: Duration) -> Result<()> {
        let wanted = self.services * TASKS_PER_SERVICE;
        try_until(timeout, async || {
            let running = usize::try_from(api.cluster().await?.running_tasks_count())?;
            ensure!(running >= wanted, "{running} of {wanted} tasks are running");
            Ok(())
        })
        .await
    }

    /// Waits until every deployment has completed and every target is healthy. Returns an error after `timeout`.
    pub async fn await_steady(&self, api: &Api, timeout: Duration) -> Result<()> {
        // Track progress across attempts, so that finished services and target groups are not described again.
        let (mut services, mut groups) = (0, 0);
        try_until(timeout, async || {
            while let Some(group) = self.target_groups.get(groups) {
                let (healthy, all) = (healthy_in(api, group).await?, self.target_groups.len());
                ensure!(
                    healthy == TASKS_PER_SERVICE,
                    "target group {groups} of {all} has {healthy} healthy targets"
                );
                groups += 1;
            }
            while services < self.services {
                let end = self.services.min(services + SERVICES_PER_DESCRIBE);
                let names = (services..end).map(service_name).collect();
                let request = ecs::DescribeServicesRequest { services: names, ..Default::default() };
                let found = api.services.clone().describe_services(request).await?.into_inner().services;
                let completed = found.iter().filter(|service| is_completed(service)).count();
                ensure!(
                    completed == end - services,
                    "{services} of {} deployments are complete",
                    self.services
                );
                services = end;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn add_target(&self, api: &Api, number: usize, timeout: Duration) -> Result<()> {
        let target =
            elb::TargetDescription { id: Some(address(number)), port: Some(PORT), ..Default::default() };
        let target_group_arn = Some(self.watched_group.clone());
        let request = elb::RegisterTargetsRequest { target_group_arn, targets: vec![target] };
        call!(api, timeout, target_groups.register_targets(request));
        Ok(())
    }

    pub(super) async fn add_record(&self, api: &Api, number: usize, timeout: Duration) -> Result<()> {
        let request = discovery::RegisterInstanceRequest {
            service_id: Some(self.watched_name_id.clone()),
            instance_id: Some(format!("instance-{number}")),
            attributes: BTreeMap::from([("AWS_INSTANCE_IPV4".to_owned(), address(number))]),
            ..Default::default()
        };
        call!(api, timeout, discovery_instances.register_instance(request));
        Ok(())
    }
}

// === impl Team ===

impl Team {
    async fn create(api: &Api, timeout: Duration, number: usize, balancer_group: &str) -> Result<Self> {
        let namespace = format!("team-{number}.test");
        let request = discovery::CreatePrivateDnsNamespaceRequest {
            name: Some(namespace.clone()),
            vpc: Some("vpc-1".to_owned()),
            ..Default::default()
        };
        call!(api, timeout, namespaces.create_private_dns_namespace(request));
        let all =
            call!(api, timeout, namespaces.list_namespaces(discovery::ListNamespacesRequest::default()));
        let found =
            all.namespaces.iter().find(|one| one.name() == namespace).context("the namespace is listed")?;
        let request = elb::CreateLoadBalancerRequest {
            name: Some(format!("team-{number}")),
            security_groups: vec![balancer_group.to_owned()],
            ..Default::default()
        };
        let made = call!(api, timeout, load_balancers.create_load_balancer(request));
        let not_found = elb::Action {
            r#type: Some("fixed-response".to_owned()),
            fixed_response_config: Some(elb::FixedResponseConfig {
                status_code: Some("404".to_owned()),
                ..Default::default()
            }),
            ..Default::default()
        };
        let request = elb::CreateListenerRequest {
            load_balancer_arn: made
                .load_balancers
                .first()
                .context("a load balancer")?
                .load_balancer_arn
                .clone(),
            protocol: Some("HTTP".to_owned()),
            port: Some(FIRST_LISTENER_PORT + i32::try_from(number)?),
            default_actions: vec![not_found],
            ..Default::default()
        };
        let made = call!(api, timeout, listeners.create_listener(request));
        Ok(Self {
            api: api.clone(),
            timeout,
            namespace_id: found.id().to_owned(),
            namespace,
            listener: made.listeners.first().context("a listener")?.listener_arn().to_owned(),
            balancer_group: balancer_group.to_owned(),
        })
    }

    /// Creates the dependencies of the services with these numbers, and returns the requests that create the services.
    async fn services(&self, numbers: Range<usize>) -> Result<Vec<ecs::CreateServiceRequest>> {
        let (mut requests, mut group) = (Vec::new(), String::new());
        for number in numbers {
            if number % SERVICES_PER_APPLICATION == 0 {
                let admit =
                    |id: &str| ec2::PermittedGroup { group_id: Some(id.to_owned()), ..Default::default() };
                let rule = |own: &str| ec2::Permission {
                    groups: vec![admit(own), admit(&self.balancer_group)],
                    ..tcp(PORT, PORT)
                };
                group = security_group(&self.api, self.timeout, &format!("app-{number}"), rule).await?;
            }
            let request = Box::pin(self.service(number, &group)).await;
            requests.push(request.with_context(|| format!("prepare service {number}"))?);
        }
        Ok(requests)
    }

    async fn service(&self, number: usize, security_group: &str) -> Result<ecs::CreateServiceRequest> {
        let name = service_name(number);
        let (mut request, mut definition) = (service_request(&name, security_group)?, definition(&name));
        match number % SERVICES_PER_APPLICATION {
            0..3 => {
                let target_group_arn = Some(self.target_group(&name, number % SERVICES_PER_TEAM).await?);
                request.load_balancers.push(ecs::LoadBalancer {
                    target_group_arn,
                    container_name: Some(CONTAINER.to_owned()),
                    container_port: Some(PORT),
                    ..Default::default()
                });
            }
            3..7 => request.service_connect_configuration = Some(self.service_connect(&name)),
            7..9 => {
                let registry_arn = self.name(&name).await?.arn;
                request.service_registries.push(ecs::ServiceRegistry { registry_arn, ..Default::default() });
            }
            _ => definition.container_definitions[0].port_mappings.clear(),
        }
        call!(self.api, self.timeout, task_definitions.register_task_definition(definition));
        Ok(request)
    }

    /// Creates a target group with the default health check, and a rule that forwards to it.
    async fn target_group(&self, name: &str, position: usize) -> Result<String> {
        let request = elb::CreateTargetGroupRequest {
            name: Some(name.to_owned()),
            protocol: Some("HTTP".to_owned()),
            port: Some(PORT),
            target_type: Some("ip".to_owned()),
            ..Default::default()
        };
        let made = call!(self.api, self.timeout, target_groups.create_target_group(request));
        let arn = made.target_groups.first().context("a target group")?.target_group_arn().to_owned();
        let host = elb::RuleCondition {
            field: Some("host-header".to_owned()),
            values: vec![format!("{name}.example.com")],
            ..Default::default()
        };
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: Some(arn.clone()),
            ..Default::default()
        };
        let request = elb::CreateRuleRequest {
            listener_arn: Some(self.listener.clone()),
            conditions: vec![host],
            priority: Some(i32::try_from(position + 1)?),
            actions: vec![forward],
            ..Default::default()
        };
        call!(self.api, self.timeout, rules.create_rule(request));
        Ok(arn)
    }

    /// Creates a Cloud Map service with A records.
    async fn name(&self, name: &str) -> Result<discovery::Service> {
        let record = discovery::DnsRecord { r#type: Some("A".to_owned()), ttl: Some(10) };
        let request = discovery::CreateServiceRequest {
            name: Some(name.to_owned()),
            namespace_id: Some(self.namespace_id.clone()),
            dns_config: Some(discovery::DnsConfig { dns_records: vec![record], ..Default::default() }),
            ..Default::default()
        };
        call!(self.api, self.timeout, discovery_services.create_service(request)).service.context("a service")
    }

    fn service_connect(&self, name: &str) -> ecs::ServiceConnectConfiguration {
        let port = ecs::ServiceConnectService {
            port_name: Some("http".to_owned()),
            discovery_name: Some(name.to_owned()),
            client_aliases: vec![ecs::ServiceConnectClientAlias { port: Some(PORT), ..Default::default() }],
            ..Default::default()
        };
        ecs::ServiceConnectConfiguration {
            enabled: Some(true),
            namespace: Some(self.namespace.clone()),
            services: vec![port],
            ..Default::default()
        }
    }
}

/// Retries a call while the controllers are busy or have no leader.
async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<Response<T>, Status>) -> Result<T> {
    let temporary = [Code::Unavailable, Code::Aborted, Code::ResourceExhausted, Code::DeadlineExceeded];
    let outcome = try_until(timeout, async || match attempt().await {
        Err(status) if temporary.contains(&status.code()) => bail!(status),
        outcome => Ok(outcome),
    });
    Ok(outcome.await??.into_inner())
}

/// Creates a security group with one inbound rule, which `rule` builds from the new group's id. Returns that id.
async fn security_group(
    api: &Api,
    timeout: Duration,
    name: &str,
    rule: impl FnOnce(&str) -> ec2::Permission,
) -> Result<String> {
    let request = ec2::CreateSecurityGroupRequest {
        group_name: Some(name.to_owned()),
        description: Some(name.to_owned()),
        ..Default::default()
    };
    let id = call!(api, timeout, security_groups.create_security_group(request)).group_id().to_owned();
    let request = ec2::ChangeRulesRequest {
        group_id: Some(id.clone()),
        permissions: vec![rule(&id)],
        ..Default::default()
    };
    call!(api, timeout, security_groups.authorize_security_group_ingress(request));
    Ok(id)
}

async fn healthy_in(api: &Api, group: &str) -> Result<usize> {
    let request =
        elb::DescribeTargetHealthRequest { target_group_arn: Some(group.to_owned()), ..Default::default() };
    let found = api.target_groups.clone().describe_target_health(request).await?.into_inner().descriptions;
    Ok(found
        .iter()
        .filter_map(|one| one.target_health.as_ref())
        .filter(|health| health.state() == "healthy")
        .count())
}

fn is_completed(service: &ecs::Service) -> bool {
    matches!(&service.deployments[..], [only] if only.rollout_state() == ecs::DeploymentRolloutState::Completed)
}

fn tcp(from: i32, to: i32) -> ec2::Permission {
    let protocol = Some("tcp".to_owned());
    ec2::Permission { protocol, from_port: Some(from), to_port: Some(to), ..Default::default() }
}

fn service_name(number: usize) -> String {
    format!("service-{number}")
}

fn address(number: usize) -> String {
    format!("10.255.{}.{}", number / 250, 1 + number % 250)
}

/// Returns a task definition with one simulated container that uses 5 % of a core.
fn definition(family: &str) -> ecs::RegisterTaskDefinitionRequest {
    let port = ecs::PortMapping {
        name: Some("http".to_owned()),
        container_port: Some(PORT),
        app_protocol: Some(ecs::ApplicationProtocol::Http.into()),
        ..Default::default()
    };
    let container = ecs::ContainerDefinition {
        name: Some(CONTAINER.to_owned()),
        image: Some("sim/cpu:5".to_owned()),
        cpu: Some(128),
        memory: Some(256),
        port_mappings: vec![port],
        ..Default::default()
    };
    ecs::RegisterTaskDefinitionRequest {
        family: Some(family.to_owned()),
        network_mode: Some(ecs::NetworkMode::Awsvpc.into()),
        container_definitions: vec![container],
        ..Default::default()
    }
}

fn service_request(name: &str, security_group: &str) -> Result<ecs::CreateServiceRequest> {
    let network = ecs::AwsVpcConfiguration {
        subnets: vec!["subnet-1".to_owned()],
        security_groups: vec![security_group.to_owned()],
        ..Default::default()
    };
    Ok(ecs::CreateServiceRequest {
        service_name: Some(name.to_owned()),
        task_definition: Some(name.to_owned()),
        desired_count: Some(i32::try_from(TASKS_PER_SERVICE)?),
        network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..Default::default()
    })
}
