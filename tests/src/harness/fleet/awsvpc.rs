//! Support for testing `awsvpc` tasks: starting them, and running commands on their hosts and in their network
//! namespaces.

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;

use super::deploy::container;
use super::{Fleet, Member};
use crate::harness::api::id_of;
use crate::harness::command::output;

// === impl Fleet ===

impl Fleet {
    /// Registers an `awsvpc` task definition with two containers of the test application, on ports 8080 and 8081. The
    /// first has the second's URL in the variable `NEIGHBOUR`.
    pub async fn register_awsvpc(&self, family: &str, environment: &[(&str, &str)]) -> Result<()> {
        let neighbour = [("NEIGHBOUR", "http://127.0.0.1:8081")];
        let first = container("1", &[environment, &neighbour].concat());
        let mut second = container("1", &[("PORT", "8081"), ("REVISION", "second")]);
        second.name = Some("second".to_owned());
        second.port_mappings.clear();
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            network_mode: Some(ecs::NetworkMode::Awsvpc.into()),
            container_definitions: vec![first, second],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Registers a task definition with fault injection enabled, which runs the test application on port 8080.
    pub async fn register_with_fault_injection(&self, family: &str, mode: ecs::NetworkMode) -> Result<()> {
        let mut container = container("1", &[]);
        container.port_mappings.clear();
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            network_mode: Some(mode.into()),
            enable_fault_injection: Some(true),
            container_definitions: vec![container],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Registers a Fargate task definition that runs the test application on port 8080.
    pub async fn register_fargate(&self, family: &str) -> Result<()> {
        let mut container = container("1", &[]);
        container.port_mappings.clear();
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            network_mode: Some(ecs::NetworkMode::Awsvpc.into()),
            requires_compatibilities: vec![ecs::Compatibility::Fargate.into()],
            cpu: Some("256".to_owned()),
            memory: Some("512".to_owned()),
            container_definitions: vec![container],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Starts an `awsvpc` task with these security groups on an agent's instance, and returns its ARN.
    ///
    /// # Errors
    /// If the call fails or the task cannot be placed on that instance.
    pub async fn start_awsvpc_task(&self, family: &str, agent: usize, groups: &[&str]) -> Result<String> {
        let network = ecs::AwsVpcConfiguration {
            subnets: vec!["subnet-1".to_owned()],
            security_groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..Default::default()
        };
        let request = ecs::StartTaskRequest {
            task_definition: Some(family.to_owned()),
            container_instances: vec![self.instance(agent).to_owned()],
            network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
            ..Default::default()
        };
        let reply = self.api().tasks.start_task(request).await.context("StartTask")?.into_inner();
        let task = reply.tasks.first().with_context(|| format!("not placed: {:?}", reply.failures))?;
        Ok(task.task_arn().to_owned())
    }

    /// Returns an `awsvpc` task and its private IPv4 address, or an error if the task is not RUNNING.
    pub async fn task_with_address(&self, arn: &str) -> Result<(ecs::Task, String)> {
        let task = self.api().describe_tasks(vec![arn.to_owned()]).await?.remove(0);
        let reasons: Vec<&str> = task.containers.iter().map(ecs::Container::reason).collect();
        ensure!(
            task.last_status() == "RUNNING",
            "{} {} {reasons:?}",
            task.last_status(),
            task.stopped_reason()
        );
        let interface = task.containers[0].network_interfaces.first().context("it has no interface")?;
        let address = interface.private_ipv4_address().to_owned();
        Ok((task, address))
    }

    /// Returns the IP address of a member's host.
    ///
    /// # Panics
    /// If the fleet runs on loopback.
    #[must_use]
    pub fn address(&self, member: Member) -> String {
        let host = self.member_state(member).host.expect("the fleet is on hosts");
        self.hosts.as_ref().expect("the fleet is on hosts").address(host).to_string()
    }

    /// Runs a command on a member's host, and returns its stdout. Fails if the fleet runs on loopback.
    pub fn on_host(&self, member: Member, line: &[&str]) -> Result<String> {
        output(self.own_host(member)?.command().args(line))
    }

    /// Starts a command on a member's host without waiting for it. Fails if the fleet runs on loopback.
    pub fn spawn_on_host(&self, member: Member, line: &[&str]) -> Result<std::process::Child> {
        Ok(self.own_host(member)?.command().args(line).spawn()?)
    }

    /// Runs one of the host's binaries in a task's network namespace, and returns its stdout.
    ///
    /// # Errors
    /// If the command fails, or the task has no pause container that holds its network namespace.
    pub fn in_task(&self, task: &ecs::Task, line: &[&str]) -> Result<String> {
        let agent = self.agent_of(task)?;
        let label = format!("label=berth.pause={}", id_of(task.task_arn()));
        let engine = self.engine(agent);
        let id = engine.docker(&["ps", "--quiet", "--filter", &label])?;
        let pid = engine.docker(&["inspect", "--format", "{{.State.Pid}}", id.trim()])?;
        let namespace = format!("--net=/proc/{}/ns/net", pid.trim());
        self.on_host(Member::Agent(agent), &[&["nsenter", &namespace, "--"], line].concat())
    }
}
