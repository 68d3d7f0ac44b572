//! Docker Swarm: each host's Docker daemon is a manager that also runs tasks.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::http::{Endpoint, items};
use super::testbed::{HOSTS, Testbed};
use super::{CONTAINER_PORT, MEMORY_MIB, Orchestrator, STOP_TIMEOUT_S, Service};

const PORT: u16 = 2377;

/// A Docker Swarm cluster. It stops when its hosts are destroyed.
pub(super) struct Swarm {
    addresses: Vec<String>,
    engines: Vec<Endpoint>,
}

// === impl Swarm ===

impl Swarm {
    async fn spec(&self, host: usize, service: Service<'_>) -> Result<Value> {
        // Refer to the image by id, because Swarm looks up an image name in a registry before each start.
        let image = self.engines[host].get(&format!("/images/{}/json", service.image)).await?;
        Ok(json!({
            "Name": service.name,
            "Mode": { "Replicated": { "Replicas": service.count } },
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": image["Id"],
                    "StopGracePeriod": i64::from(STOP_TIMEOUT_S) * 1_000_000_000,
                },
                "Resources": { "Limits": { "MemoryBytes": MEMORY_MIB << 20 } },
            },
            "EndpointSpec": { "Ports": [{ "PublishMode": "host", "TargetPort": CONTAINER_PORT }] },
            // A `Monitor` of five seconds is the Docker CLI's default.
            "UpdateConfig": { "Order": "start-first", "Parallelism": 0, "Monitor": 5_000_000_000_i64 },
        }))
    }
}

impl Orchestrator for Swarm {
    const NAME: &'static str = "Swarm";

    /// Starts the swarm. Fails if the kernel lacks the features that Swarm's networks need.
    async fn start(testbed: &Testbed) -> Result<Self> {
        let (addresses, first) = (testbed.addresses(PORT), testbed.hosts.engine(0));
        first.docker(&["swarm", "init", "--advertise-addr", &addresses[0]])?;
        let token = first.docker(&["swarm", "join-token", "--quiet", "manager"])?;
        for host in 1..HOSTS {
            testbed.hosts.engine(host).docker(&["swarm", "join", "--token", token.trim(), &addresses[0]])?;
        }
        let connect = |host| {
            Endpoint::unix(Path::new(testbed.hosts.engine(host).address().trim_start_matches("unix://")))
        };
        Ok(Self { addresses, engines: (0..HOSTS).map(connect).collect::<Result<_>>()? })
    }

    async fn leader(&self) -> Result<usize> {
        let nodes = self.engines[0].get("/nodes").await?;
        let is_healthy = |node: &&Value| {
            node["Status"]["State"] == "ready" && node["ManagerStatus"]["Reachability"] == "reachable"
        };
        let healthy = items(&nodes).filter(is_healthy).count();
        ensure!(healthy == HOSTS, "{healthy} nodes are healthy");
        let leader = items(&nodes).map(|node| &node["ManagerStatus"]).find(|status| status["Leader"] == true);
        let leader = leader.context("there is no leader")?;
        self.addresses.iter().position(|address| leader["Addr"] == *address).context("the leader is unknown")
    }

    async fn create(&self, host: usize, service: Service<'_>) -> Result<()> {
        self.engines[host].post("/services/create", &self.spec(host, service).await?).await.map(drop)
    }

    async fn update(&self, host: usize, service: Service<'_>) -> Result<()> {
        let current = self.engines[host].get(&format!("/services/{}", service.name)).await?;
        let path = format!("/services/{}/update?version={}", service.name, current["Version"]["Index"]);
        self.engines[host].post(&path, &self.spec(host, service).await?).await.map(drop)
    }

    /// Checks the service's update status. A service that was never updated has none.
    async fn deployed(&self, host: usize, name: &str) -> Result<()> {
        let service = self.engines[host].get(&format!("/services/{name}")).await?;
        let state = &service["UpdateStatus"]["State"];
        ensure!(state.is_null() || state == "completed", "the update is {state}");
        Ok(())
    }

    async fn delete(&self, host: usize, name: &str) -> Result<()> {
        self.engines[host].delete(&format!("/services/{name}")).await
    }

    async fn write(&self, host: usize, name: &str) -> Result<()> {
        self.engines[host].post("/configs/create", &json!({ "Name": name, "Data": "eA==" })).await.map(drop)
    }
}
