//! Support for testing Service Connect: services that are reached by name, and a test client that resolves names from
//! inside a task.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;

use super::deploy::{CONTAINER_PORT, container};
use super::{Fleet, Member};
use crate::harness::command::output;

/// The path inside a container to which the test client from [`Fleet::build_client`] is copied.
const CLIENT: &str = "/ask";

/// The statistics that the in-container test client prints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LookupStats {
    /// The number of attempts, each of which starts with a DNS lookup.
    pub attempts: u64,
    /// The number of attempts whose DNS lookup or HTTP request failed.
    pub failures: u64,
    /// The duration of the slowest DNS lookup.
    pub longest_ms: u64,
    /// The duration of the whole run.
    pub total_us: u64,
}

/// A test client in a container, which keeps sending requests until [`LookupClient::finish`] is called.
#[derive(Debug)]
pub struct LookupClient(Child);

// === impl LookupClient ===

impl LookupClient {
    /// Stops the client, and returns its statistics and its stderr.
    ///
    /// # Errors
    /// If the client exited without printing statistics.
    pub fn finish(mut self) -> Result<(LookupStats, String)> {
        drop(self.0.stdin.take());
        let output = self.0.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        let seen =
            parse_lookup_stats(&String::from_utf8_lossy(&output.stdout)).with_context(|| said.clone())?;
        Ok((seen, said))
    }
}

/// Parses the statistics that the test client printed.
pub fn parse_lookup_stats(text: &str) -> Result<LookupStats> {
    let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
    let Ok(&[attempts, failures, longest_ms, total_us]) = numbers.as_deref() else {
        anyhow::bail!("it said {text:?}")
    };
    Ok(LookupStats { attempts, failures, longest_ms, total_us })
}

/// Splits `NAME:PORT` into name and port. The port defaults to that of the test application.
fn split_port(name: &str) -> (&str, String) {
    name.split_once(':')
        .map_or_else(|| (name, CONTAINER_PORT.to_string()), |(name, port)| (name, port.to_owned()))
}

// === impl Fleet ===

impl Fleet {
    /// Sets the cluster's default Service Connect namespace.
    pub async fn set_default_namespace(&self, namespace: &str) -> Result<()> {
        let defaults = ecs::ClusterServiceConnectDefaultsRequest { namespace: Some(namespace.to_owned()) };
        let request = ecs::UpdateClusterRequest {
            cluster: Some("default".to_owned()),
            service_connect_defaults: Some(defaults),
            ..Default::default()
        };
        self.api().clusters.update_cluster(request).await.context("UpdateCluster").map(drop)
    }

    /// Registers a task definition of the test application whose port mapping is named `http`, as Service Connect
    /// requires.
    pub async fn register_named(&self, family: &str, mode: ecs::NetworkMode) -> Result<()> {
        let mut container = container("1", &[]);
        let port = &mut container.port_mappings[0];
        port.name = Some("http".to_owned());
        port.app_protocol = Some(ecs::ApplicationProtocol::Http.into());
        if mode != ecs::NetworkMode::Bridge {
            port.host_port = None;
        }
        let request = ecs::RegisterTaskDefinitionRequest {
            family: Some(family.to_owned()),
            network_mode: Some(mode.into()),
            container_definitions: vec![container],
            ..Default::default()
        };
        let reply = self.api().task_definitions.register_task_definition(request).await;
        reply.context("RegisterTaskDefinition").map(drop)
    }

    /// Creates the service `family`, which Service Connect exposes under that name at the container port. `groups`
    /// holds the security groups of `awsvpc` tasks, and is `None` for other network modes.
    pub async fn create_named(&self, family: &str, count: i32, groups: Option<&[&str]>) -> Result<()> {
        self.create_connected(family, count, groups, None).await
    }

    /// Like [`Self::create_named`] for `awsvpc` tasks, but traffic from other hosts is encrypted with TLS.
    pub async fn create_encrypted(&self, family: &str, count: i32) -> Result<()> {
        let tls = ecs::ServiceConnectTlsConfiguration {
            issuer_certificate_authority: Some(ecs::ServiceConnectTlsCertificateAuthority::default()),
            ..Default::default()
        };
        self.create_connected(family, count, Some(&[]), Some(tls)).await
    }

    async fn create_connected(
        &self,
        family: &str,
        count: i32,
        groups: Option<&[&str]>,
        tls: Option<ecs::ServiceConnectTlsConfiguration>,
    ) -> Result<()> {
        let network = groups.map(|groups| ecs::AwsVpcConfiguration {
            subnets: vec!["subnet-1".to_owned()],
            security_groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..Default::default()
        });
        let alias = ecs::ServiceConnectClientAlias {
            port: Some(CONTAINER_PORT),
            dns_name: Some(family.to_owned()),
            ..Default::default()
        };
        let port = ecs::ServiceConnectService {
            port_name: Some("http".to_owned()),
            discovery_name: Some(family.to_owned()),
            client_aliases: vec![alias],
            tls,
            ..Default::default()
        };
        let connected = ecs::ServiceConnectConfiguration {
            enabled: Some(true),
            services: vec![port],
            ..Default::default()
        };
        let request = ecs::CreateServiceRequest {
            service_name: Some(family.to_owned()),
            task_definition: Some(family.to_owned()),
            desired_count: Some(count),
            network_configuration: network
                .map(|network| ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
            service_connect_configuration: Some(connected),
            ..Default::default()
        };
        self.api().services.create_service(request).await.context("CreateService").map(drop)
    }

    /// Compiles a C test client as a static musl binary that can run in any container, and returns its path.
    pub fn build_client(&self, source: &str) -> Result<PathBuf> {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(source);
        let client = self.scratch("ask");
        // `musl-gcc` runs Debian's GCC 12, which knows C23 only by this name.
        let flags = ["-std=gnu2x", "-static", "-O2", "-Wall", "-Wextra", "-Werror", "-o"];
        output(std::process::Command::new("musl-gcc").args(flags).arg(&client).arg(source))?;
        Ok(client)
    }

    /// Resolves `name` `times` times, as fast as possible, from the task's first container. Fetches the page only after
    /// the first lookup.
    ///
    /// # Errors
    /// If the client cannot run in the container. Failed requests are only counted.
    pub fn resolve_from_task(
        &self,
        task: &ecs::Task,
        client: &Path,
        name: &str,
        times: u32,
    ) -> Result<LookupStats> {
        let ((name, port), times) = (split_port(name), times.to_string());
        let line = self.in_container(task, client, &[name, &port, &times])?;
        parse_lookup_stats(&output(&mut { line })?)
    }

    /// Starts a client in the task's first container that resolves `name` and fetches its page 25 times a second, until
    /// it is stopped.
    pub fn start_lookup_client(&self, task: &ecs::Task, client: &Path, name: &str) -> Result<LookupClient> {
        let (name, port) = split_port(name);
        let mut line = self.in_container(task, client, &[name, &port])?;
        let line = line.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(LookupClient(line.spawn()?))
    }

    /// Fetches the page at `name` `times` times from the task's first container, resolving the name each time.
    ///
    /// # Errors
    /// If the client cannot run in the container. Failed requests are only counted.
    pub fn fetch(&self, task: &ecs::Task, client: &Path, name: &str, times: u32) -> Result<LookupStats> {
        let ((name, port), times) = (split_port(name), times.to_string());
        let line = self.in_container(task, client, &[name, &port, &times, "pages"])?;
        parse_lookup_stats(&output(&mut { line })?)
    }

    /// Runs one of the test machine's binaries with the network namespace and `resolv.conf` of the task's first
    /// container. Returns its stdout.
    pub fn run_in_task_network(&self, task: &ecs::Task, line: &[&str]) -> Result<String> {
        const AS_THERE: &str = "own=$(mktemp) && (cd /proc/$0/root && cat etc/resolv.conf) >$own && \
            mount --bind $own /etc/resolv.conf && rm $own && exec \"$@\"";
        let agent = self.agent_of(task)?;
        let id = task.containers.first().context("it has a container")?.runtime_id();
        let pid = self.engine(agent).docker(&["inspect", "--format", "{{.State.Pid}}", id])?;
        let (pid, mut command) = (pid.trim(), self.namespaces(Member::Agent(agent))?.command());
        command.args([
            "nsenter",
            &format!("--net=/proc/{pid}/ns/net"),
            "unshare",
            "--mount",
            "sh",
            "-c",
            AS_THERE,
        ]);
        output(command.arg(pid).args(line))
    }

    fn in_container(
        &self,
        task: &ecs::Task,
        client: &Path,
        arguments: &[&str],
    ) -> Result<std::process::Command> {
        let engine = self.engine(self.agent_of(task)?);
        let id = task.containers.first().context("it has a container")?.runtime_id();
        ensure!(!id.is_empty(), "it has not begun");
        // Copy the client into each container only once, because a binary cannot be started while it is being
        // overwritten.
        let mut has_client = self.has_client.lock();
        if !has_client.contains(id) {
            engine.docker(&["cp", &client.display().to_string(), &format!("{id}:{CLIENT}")])?;
            has_client.insert(id.to_owned());
        }
        Ok(engine.command(&[&["exec", "--interactive", id, CLIENT], arguments].concat()))
    }
}
