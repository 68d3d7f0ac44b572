//! Inspects a fleet, through the API and directly through Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1::{
    ContainerInstance, DescribeServiceDeploymentsRequest, ListServiceDeploymentsRequest, ServiceDeployment,
    Task,
};

use super::{Fleet, Member};
use crate::harness::api::id_of;
use crate::harness::command::output;
use crate::harness::engine::Container;
use crate::harness::probe::{Endpoints, Probe};
use crate::harness::slot::task_files;
use crate::harness::{cgroups, http};

// === impl Fleet ===

impl Fleet {
    /// Returns the number of controllers, including spares.
    #[must_use]
    pub fn controllers(&self) -> usize {
        self.controllers.len()
    }

    /// Returns the number of agents, including spares.
    #[must_use]
    pub fn agents(&self) -> usize {
        self.agents.len()
    }

    /// Returns a member's memory usage in KiB, or `None` if it is not running.
    #[must_use]
    pub fn memory_kib(&self, member: Member) -> Option<u64> {
        self.member_state(member).daemon.memory_kib()
    }

    /// Returns a member's whole log, across restarts.
    #[must_use]
    pub fn log(&self, member: Member) -> String {
        self.member_state(member).daemon.log()
    }

    /// Returns how many container instances were ever declared lost, according to the controllers' logs.
    #[must_use]
    pub fn instances_declared_lost(&self) -> usize {
        let logs: String = self.controllers.iter().map(|seat| seat.daemon.log()).collect();
        let lines = logs.lines().filter_map(|line| line.split_once("declaring a container instance lost"));
        lines.map(|(_, fields)| fields).collect::<BTreeSet<_>>().len()
    }

    /// Returns a member's process id, or `None` if it is not started.
    #[must_use]
    pub fn pid(&self, member: Member) -> Option<u32> {
        self.member_state(member).daemon.pid()
    }

    /// Returns the value of one of a member's Prometheus metrics, or an error if the member does not export it.
    pub async fn metric(&self, member: Member, name: &str) -> Result<f64> {
        let metrics = self.metrics(member).await?;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("there is no {name}"))?.parse()?)
    }

    /// Returns all metrics of a member, in the Prometheus text format.
    pub async fn metrics(&self, member: Member) -> Result<String> {
        let address =
            self.member_state(member).daemon.listen_address("ops").context("it tells no metrics")?;
        http::get(address.parse()?, "/metrics").await
    }

    /// Requests a member's `/readyz` from its own host, and returns the response body followed by the status code.
    pub fn readiness(&self, member: Member) -> Result<String> {
        self.ops_response(member, "/readyz")
    }

    /// Requests `path` from a member's operator port, and returns the response body followed by the status code.
    pub fn ops_response(&self, member: Member, path: &str) -> Result<String> {
        let address =
            self.member_state(member).daemon.listen_address("ops").context("it has no operator's port")?;
        let curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "10", "--write-out", "%{http_code}"];
        output(self.namespaces(member)?.command().args(curl).arg(format!("http://{address}{path}")))
    }

    /// Returns the disk usage of a member's data directory in KiB.
    #[must_use]
    pub fn disk_kib(&self, member: Member) -> u64 {
        blocks(&self.data_dir(member)) / 2
    }

    /// Returns the directory in which a member stores its persistent state.
    #[must_use]
    pub fn data_dir(&self, member: Member) -> PathBuf {
        self.dir.join(self.member_state(member).daemon.name()).join("data")
    }

    /// Returns a path for a temporary file or directory, which is deleted with the fleet.
    #[must_use]
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns the files of all members, including logs, that contain `text`.
    #[must_use]
    pub fn files_with(&self, text: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        find(&self.dir, text.as_bytes(), &mut found);
        found
    }

    /// Returns the id of an agent's container instance.
    #[must_use]
    pub fn instance(&self, agent: usize) -> &str {
        &self.agents[agent].instance_id
    }

    /// Returns the address that a controller advertises to its peers.
    #[must_use]
    pub fn controller_address(&self, controller: usize) -> &str {
        &self.controllers[controller].address
    }

    /// Returns the index of the agent that a task is placed on.
    ///
    /// # Errors
    /// If the task is not placed on any agent of this fleet.
    pub fn agent_of(&self, task: &Task) -> Result<usize> {
        let instance = id_of(task.placed_on_arn.as_deref().unwrap_or_else(|| task.container_instance_arn()));
        let agent = self.agents.iter().position(|agent| agent.instance_id == instance);
        agent.with_context(|| format!("task {} is on an unknown instance {instance:?}", task.task_arn()))
    }

    /// Returns the service's tasks if there are exactly `count` and all are RUNNING. Tasks on instances whose agent is
    /// disconnected are ignored, because their state is unknown.
    ///
    /// # Errors
    /// If there are more or fewer tasks, or some are not RUNNING.
    pub async fn running(&self, service: &str, count: usize) -> Result<Vec<Task>> {
        let (api, mut connected) = (self.api(), BTreeSet::new());
        for instance in api.instances().await?.into_iter().filter(ContainerInstance::agent_connected) {
            connected.insert(instance.container_instance_arn().to_owned());
        }
        let mut tasks = api.tasks(Some(service)).await?;
        tasks.retain(|task| connected.contains(task.container_instance_arn()));
        let mut statuses = BTreeMap::new();
        for task in &tasks {
            *statuses.entry(task.last_status().to_owned()).or_insert(0_usize) += 1;
        }
        ensure!(
            statuses.get("RUNNING") == Some(&count) && tasks.len() == count,
            "{service} has {statuses:?}"
        );
        Ok(tasks)
    }

    /// Returns the deployments of a service, newest first.
    pub async fn service_deployments(&self, service: &str) -> Result<Vec<ServiceDeployment>> {
        let mut client = self.api().service_deployments;
        let list = ListServiceDeploymentsRequest { service: Some(service.to_owned()), ..Default::default() };
        let briefs = client.list_service_deployments(list).await.context("ListServiceDeployments")?;
        let briefs = briefs.into_inner().service_deployments;
        let arns: Vec<_> = briefs.into_iter().filter_map(|brief| brief.service_deployment_arn).collect();
        if arns.is_empty() {
            return Ok(Vec::new());
        }
        let describe = DescribeServiceDeploymentsRequest { service_deployment_arns: arns };
        let all =
            client.describe_service_deployments(describe).await.context("DescribeServiceDeployments")?;
        Ok(all.into_inner().service_deployments)
    }

    /// Counts the tasks in each availability zone. Returns an error if a task is not placed.
    pub fn by_zone(&self, tasks: &[Task]) -> Result<BTreeMap<&str, usize>> {
        let mut zones = BTreeMap::new();
        for task in tasks {
            *zones.entry(self.agents[self.agent_of(task)?].zone.as_str()).or_insert(0) += 1;
        }
        Ok(zones)
    }

    /// Lists everything that tasks could leave behind on an agent's host, one entry each: containers, volumes,
    /// networks, interfaces, routes, firewall rules, mounts, cgroups and task files.
    ///
    /// # Errors
    /// If the host is off, or the agent runs on loopback, where the list would include the resources of other tests.
    pub fn host_resources(&self, agent: usize) -> Result<BTreeSet<String>> {
        let place = self.own_host(Member::Agent(agent))?;
        let engine = self.engine(agent);
        let mut seen = BTreeSet::new();
        let mut note = |what: &str, lines: &str| {
            seen.extend(lines.lines().filter(|line| !line.is_empty()).map(|line| format!("{what}: {line}")));
        };
        note("container", &engine.docker(&["ps", "--all", "--format", "{{.Names}}"])?);
        note("volume", &engine.docker(&["volume", "ls", "--quiet"])?);
        note("network", &engine.docker(&["network", "ls", "--format", "{{.Name}}"])?);
        let on_host = |script: &str| output(place.command().args(["sh", "-c", script]));
        note("interface", &on_host("ip -oneline link | cut -d: -f2 | cut -d@ -f1")?);
        note("route", &on_host("ip route show table all | sed '/^local/d; /^broadcast/d; /cache/d'")?);
        // Strip the packet counters, which change while the rules stay the same.
        note("rule", &on_host("nft list ruleset | sed 's/counter packets [0-9]* bytes [0-9]*//'")?);
        // Ignore the mounts of other tests' networks and containers, which every host can see. This host's Docker
        // daemon uses different directories.
        let own = r"sed -E '\,^(/run/(docker/)?netns|/var/lib/docker)/,d'";
        note("mount", &on_host(&format!("cut -d' ' -f2 /proc/self/mounts | {own}"))?);
        for group in cgroups::of_instance(self.instance(agent)) {
            note("control group", &group.display().to_string());
        }
        for dir in task_files(self.instance(agent)).filter(|dir| dir.exists()) {
            note("file", &on_host(&format!("find {} -mindepth 1", dir.display()))?);
        }
        Ok(seen)
    }

    /// Returns the running containers of an agent, as Docker reports them.
    pub fn containers(&self, agent: usize) -> Result<Vec<Container>> {
        let label = format!("berth.container-instance={}", self.agents[agent].instance_id);
        self.engine(agent).running(&label)
    }

    /// Returns the running containers of all agents, as Docker reports them.
    pub fn all_containers(&self) -> Result<Vec<Container>> {
        let mut all = Vec::new();
        for agent in 0..self.agents.len() {
            all.extend(self.containers(agent)?);
        }
        Ok(all)
    }

    /// Returns the host address and port at which a task serves requests, or an error if it has no published port.
    pub fn endpoint(&self, task: &Task) -> Result<SocketAddr> {
        self.endpoints().of(task).with_context(|| format!("task {} has no port", task.task_arn()))
    }

    /// Starts a [`Probe`] that continuously sends requests to the service's tasks.
    #[must_use]
    pub fn probe(&self, service: &str) -> Probe {
        Probe::start(self.api(), service.to_owned(), self.endpoints())
    }

    fn endpoints(&self) -> Endpoints {
        let address = |host: Option<usize>| match (&self.hosts, host) {
            (Some(hosts), Some(host)) => hosts.address(host),
            _ => Ipv4Addr::LOCALHOST,
        };
        let hosts = self
            .agents
            .iter()
            .map(|agent| (agent.instance_id.clone(), IpAddr::V4(address(agent.state.host))));
        Endpoints::new(hosts.collect())
    }
}

/// Collects the files below `path` that contain `text`. Reads only regular files, because reading one of Docker's named
/// pipes would block forever.
fn find(path: &Path, text: &[u8], found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        let (path, kind) = (entry.path(), entry.file_type());
        let has_text = |bytes: Vec<u8>| memchr::memmem::find(&bytes, text).is_some();
        if kind.as_ref().is_ok_and(std::fs::FileType::is_dir) {
            find(&path, text, found);
        } else if kind.is_ok_and(|kind| kind.is_file()) && std::fs::read(&path).is_ok_and(has_text) {
            found.push(path);
        }
    }
}

/// Returns a directory's disk usage in 512-byte blocks. Files that are deleted during the walk count as 0.
fn blocks(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let size = |path: &Path| match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => blocks(path),
        Ok(metadata) => metadata.blocks(),
        Err(_) => 0,
    };
    entries.map(|entry| size(&entry.path())).sum()
}
