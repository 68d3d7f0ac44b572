//! Nomad: on each host one agent that is both server and client, without TLS or ACLs.
//!
//! `nomad.hcl` and [`host_config`] turn off everything that would contact another machine.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::log_scan;
use berth_tests::harness::wait::try_until;
use serde_json::{Value, json};

use super::http::{Endpoint, items};
use super::testbed::{HOSTS, Testbed};
use super::{CONTAINER_PORT, MEMORY_MIB, Orchestrator, STOP_TIMEOUT_S, Service};

const PACKAGE: &str = "nomad=1.11.3";
const HTTP_PORT: u16 = 4646;
const RPC_PORT: u16 = 4647;
const SERF_PORT: u16 = 4648;
const START_DEADLINE: Duration = Duration::from_secs(60);
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A Nomad cluster. Its agents exit when their hosts are destroyed.
pub(super) struct Nomad {
    rpc_addresses: Vec<String>,
    apis: Vec<Endpoint>,
    /// The `nsenter` process that wraps each Nomad agent.
    children: Vec<Child>,
    /// The cgroups of Nomad that did not exist on the machine before this run.
    cgroups: Vec<PathBuf>,
}

// === impl Nomad ===

impl Orchestrator for Nomad {
    const NAME: &'static str = "Nomad";

    async fn start(testbed: &Testbed) -> Result<Self> {
        let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/conda-program.sh");
        let program = output(Command::new(install).args([PACKAGE, "nomad"]));
        let program = program.context("nomad is not on PATH and cannot be installed from conda-forge")?;
        let apis = testbed
            .addresses(HTTP_PORT)
            .iter()
            .map(|address| Endpoint::tcp(address))
            .collect::<Result<_>>()?;
        let mut nomad = Self {
            rpc_addresses: testbed.addresses(RPC_PORT),
            apis,
            children: Vec::new(),
            cgroups: missing_cgroups(),
        };
        for host in 0..HOSTS {
            nomad.children.push(spawn(testbed, host, program.trim())?);
        }
        let log = testbed.dir("nomad-0")?.join("log");
        try_until(START_DEADLINE, async || nomad.leader().await)
            .await
            .with_context(|| log_scan::tail(&log, 20))?;
        Ok(nomad)
    }

    async fn leader(&self) -> Result<usize> {
        let health = self.apis[0].get("/v1/operator/autopilot/health").await?;
        let servers = || items(&health["Servers"]);
        let voters = servers().filter(|server| server["Voter"] == true && server["Healthy"] == true).count();
        let nodes = self.apis[0].get("/v1/nodes").await?;
        let is_ready =
            |node: &&Value| node["Status"] == "ready" && node["Drivers"]["docker"]["Healthy"] == true;
        let workers = items(&nodes).filter(is_ready).count();
        ensure!(voters == HOSTS && workers == HOSTS, "{voters} voters and {workers} workers");
        let leader = self.apis[0].get("/v1/status/leader").await?;
        self.rpc_addresses.iter().position(|address| leader == *address).context("there is no leader")
    }

    async fn create(&self, host: usize, service: Service<'_>) -> Result<()> {
        self.apis[host].post("/v1/jobs", &json!({ "Job": job(service) })).await.map(drop)
    }

    async fn update(&self, host: usize, service: Service<'_>) -> Result<()> {
        self.create(host, service).await
    }

    async fn deployed(&self, host: usize, name: &str) -> Result<()> {
        let deployment = self.apis[host].get(&format!("/v1/job/{name}/deployment")).await?;
        ensure!(deployment["Status"] == "successful", "the deployment is {}", deployment["Status"]);
        Ok(())
    }

    async fn delete(&self, host: usize, name: &str) -> Result<()> {
        self.apis[host].delete(&format!("/v1/job/{name}?purge=true")).await
    }

    async fn write(&self, host: usize, name: &str) -> Result<()> {
        self.apis[host].post("/v1/namespace", &json!({ "Name": name })).await.map(drop)
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        for cgroup in &self.cgroups {
            // Remove the deepest cgroups first. Only a cgroup without processes can be removed.
            let mut remove = Command::new("find");
            let _ = output(remove.arg(cgroup).args(["-depth", "-type", "d", "-delete"]));
        }
    }
}

fn spawn(testbed: &Testbed, host: usize, program: &str) -> Result<Child> {
    let dir = testbed.dir(&format!("nomad-{host}"))?;
    let (shared, own) = (dir.join("shared.hcl"), dir.join("host.hcl"));
    std::fs::write(&shared, include_str!("nomad.hcl"))?;
    std::fs::write(&own, host_config(testbed, host, &dir))?;
    let log = File::create(dir.join("log"))?;
    let mut command = testbed.hosts.namespaces(host)?.command();
    command.args([program, "agent", "-config"]).arg(shared).arg("-config").arg(own);
    // Clear the environment: variables such as CONSUL_HTTP_ADDR and VAULT_ADDR would point to outside servers.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.spawn().context("start nomad")
}

/// Returns a host's Nomad configuration. An agent polls Consul even with discovery off, so Consul's address is a socket
/// that does not exist.
fn host_config(testbed: &Testbed, host: usize, dir: &Path) -> String {
    let (address, dir, engine) = (testbed.hosts.address(host), dir.display(), testbed.hosts.engine(host));
    let (engine, servers) = (engine.address(), testbed.addresses(SERF_PORT));
    format!(
        r#"
name      = "host-{host}"
data_dir  = "{dir}/data"
bind_addr = "{address}"

server {{
  server_join {{
    retry_join     = {servers:?}
    retry_interval = "1s"
  }}
}}

consul {{
  address          = "unix://{dir}/no-consul.sock"
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}}

plugin "docker" {{
  config {{
    endpoint = "{engine}"

    # It would remove an unused test image, and later try to pull it from Docker Hub.
    gc {{
      image = false
    }}
  }}
}}
"#
    )
}

/// Returns the Nomad job for a service. It uses canaries to start new tasks before old ones stop: by default, Nomad
/// would replace one task at a time and wait ten seconds for each.
fn job(service: Service<'_>) -> Value {
    json!({
        "ID": service.name,
        "Type": "service",
        "TaskGroups": [{
            "Name": "app",
            "Count": service.count,
            "Update": {
                "MaxParallel": service.count,
                "Canary": service.count,
                "AutoPromote": true,
                "HealthCheck": "task_states",
                "MinHealthyTime": 5 * NANOS_PER_SECOND,
            },
            "Networks": [{ "DynamicPorts": [{ "Label": "http", "To": CONTAINER_PORT }] }],
            // By default, Nomad reserves 300 MB of disk for each task.
            "EphemeralDisk": { "SizeMB": 10 },
            "Tasks": [{
                "Name": "app",
                "Driver": "docker",
                "Config": { "image": service.image, "ports": ["http"] },
                "Resources": { "CPU": 20, "MemoryMB": MEMORY_MIB },
                "LogConfig": { "MaxFiles": 2, "MaxFileSizeMB": 2 },
                "KillTimeout": i64::from(STOP_TIMEOUT_S) * NANOS_PER_SECOND,
            }],
        }],
    })
}

/// Returns the cgroups (v2 and v1) that a Nomad client would create and that do not exist yet.
fn missing_cgroups() -> Vec<PathBuf> {
    let names = ["nomad.slice", "cpu/nomad", "cpuset/nomad", "freezer/nomad", "memory/nomad"];
    names.iter().map(|name| Path::new("/sys/fs/cgroup").join(name)).filter(|path| !path.exists()).collect()
}
