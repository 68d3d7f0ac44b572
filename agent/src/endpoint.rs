//! The task endpoint, from which containers get their metadata, stats, role credentials and scale-in protection. This
//! module sets up its address and routing. Its HTTP handlers are in `crate::metadata_server`.
//!
//! A request path contains a secret id that only one container was given. The id consists of the task id, the
//! container's index, and an HMAC of both under this instance's key. Ids therefore need no storage, stay valid while
//! the agent knows the task, and survive an agent restart.

use std::path::Path;
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_process::net::TcpListen;
use berth_proto::ecs::v1 as ecs;

use crate::manifest::DesiredTask;
use crate::stored_file;

mod address;
pub(crate) mod credentials;
mod firewall;
mod id;
mod redirect;
pub(crate) mod standby;

pub(crate) use address::{ADDRESS, DNS_PORT, has_dns_listener, is_served};
use address::{Interface, PORT};
pub(crate) use firewall::Admitted;
use id::IdSigner;
use redirect::Redirect;

/// The file that stores the endpoint's key and port, as a [`StoredEndpoint`].
const FILE: &str = "endpoint.json";

/// The ECS capabilities that an instance advertises if it has a task endpoint.
pub const CAPABILITIES: [&str; 2] =
    ["com.amazonaws.ecs.capability.task-iam-role", "com.amazonaws.ecs.capability.task-iam-role-network-host"];

/// Creates the task endpoint URLs that containers are given, and verifies the ids in them.
#[derive(Debug)]
pub struct Endpoint {
    ids: IdSigner,
    /// The port in the URLs that containers are given. `None` means the standard port, 80.
    port: Option<u16>,
}

/// A task endpoint whose address is set up and bound, but which does not serve requests yet.
pub(crate) struct BoundEndpoint {
    pub(crate) endpoint: Arc<Endpoint>,
    /// The endpoint's listening socket.
    pub(crate) listen: TcpListen,
    pub(crate) routing: HostRouting,
}

/// The host network configuration that routes containers to the task endpoint: an interface, a port redirect and
/// firewall rules.
pub(crate) struct HostRouting {
    interface: Interface,
    redirect: Option<Redirect>,
    /// The port on which the endpoint listens.
    port: u16,
}

/// The endpoint's settings that are stored across agent restarts.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct StoredEndpoint {
    key_hex: String,
    #[serde(default)]
    instance_id: String,
    port: u16,
}

/// Sets up the endpoint's address and listens on it. On failure, logs the error and returns `None`, and tasks run
/// without an endpoint.
pub(crate) async fn open(dir: &Path, instance_id: &str, entropy: &Entropy) -> Option<BoundEndpoint> {
    match try_open(dir, instance_id, entropy).await {
        Ok(opened) => Some(opened),
        Err(error) => {
            tracing::info!(error, "the task metadata and credentials endpoint is unavailable on this host");
            None
        }
    }
}

async fn try_open(dir: &Path, instance_id: &str, entropy: &Entropy) -> Result<BoundEndpoint, String> {
    let path = dir.join(FILE);
    let known = load_stored(&path);
    let interface = Interface::add(instance_id).await?;
    let listen = address::listen(known.as_ref().map(|known| known.port));
    let (listen, port) = match listen {
        Ok(listening) => listening,
        Err(error) => {
            interface.remove().await;
            return Err(format!("listen on {ADDRESS}: {error}"));
        }
    };
    let key_hex = known.map_or_else(|| id::new_key(entropy), |known| known.key_hex);
    let ids = IdSigner::new(&key_hex);
    let remembered = StoredEndpoint { key_hex, instance_id: instance_id.to_owned(), port };
    stored_file::write_original(&path, &remembered)
        .map_err(|error| format!("write the endpoint's key: {error}"))?;
    let redirect = redirect_to(port).await;
    let reported = redirect.is_none().then_some(port);
    let routing = HostRouting { interface, redirect, port };
    Ok(BoundEndpoint { endpoint: Arc::new(Endpoint { ids, port: reported }), listen, routing })
}

/// Redirects port 80 to `port`, but only if `port` is the reserved [`PORT`]. Only one agent on a host can listen on
/// that port.
async fn redirect_to(port: u16) -> Option<Redirect> {
    if port != PORT {
        return None;
    }
    standby::set_diverted(false).await;
    match Redirect::add(port).await {
        Ok(redirect) => Some(redirect),
        Err(error) => {
            tracing::info!(error, "the task endpoint is not on the standard ECS port");
            None
        }
    }
}

fn load_stored(path: &Path) -> Option<StoredEndpoint> {
    stored_file::read_original(path).ok()?
}

/// Removes the endpoint interfaces and firewall rules left behind by agents that have exited.
pub(crate) async fn remove_leftovers() -> Result<(), String> {
    redirect::remove().await;
    standby::set_diverted(false).await;
    firewall::remove_leftovers().await;
    address::remove_leftovers().await
}

// === impl HostRouting ===

impl HostRouting {
    /// Restores the endpoint's interface and firewall rules whenever another process removes them. Never returns.
    pub(crate) async fn maintain(&self, admitted: Admitted<'_>) {
        let redirect = async {
            if let Some(redirect) = &self.redirect {
                redirect.maintain().await;
            }
        };
        tokio::join!(self.interface.maintain(), redirect, firewall::maintain(self.port, admitted));
    }

    /// Diverts new connections to the standby credentials server, before the agent stops listening.
    pub(crate) async fn hand_over(&self) {
        if self.redirect.is_some() {
            standby::set_diverted(true).await;
        }
    }

    /// Removes the endpoint's firewall rules, port redirect and interface.
    pub(crate) async fn remove(self) {
        firewall::remove(self.port).await;
        if self.redirect.is_some() {
            redirect::remove().await;
            standby::set_diverted(false).await;
        }
        self.interface.remove().await;
    }
}

// === impl Endpoint ===

impl Endpoint {
    /// Verifies a container id from a request path, and returns its task id and container index.
    pub(crate) fn container<'a>(&self, id: &'a str) -> Option<(&'a str, usize)> {
        self.ids.container(id)
    }

    /// Verifies a credentials id from a request path, and returns its task id.
    pub(crate) fn credentials<'a>(&self, id: &'a str) -> Option<&'a str> {
        self.ids.credentials(id)
    }

    /// Returns the environment variables that give the task endpoint's URLs to the task's container at index `at`.
    /// Unlike other variables that the agent sets, these override the container definition's.
    #[must_use]
    pub fn environment(&self, task: &DesiredTask, at: usize) -> Vec<(&'static str, String)> {
        let base = self.base();
        let id = self.ids.of_container(&task.id, at);
        let mut environment = vec![
            ("ECS_CONTAINER_METADATA_URI", format!("{base}/v3/{id}")),
            ("ECS_CONTAINER_METADATA_URI_V4", format!("{base}/v4/{id}")),
            ("ECS_AGENT_URI", format!("{base}/api/{id}")),
        ];
        if has_role(task) {
            let path = format!("/v2/credentials/{}", self.ids.of_credentials(&task.id));
            environment.push(match self.port {
                None => ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", path),
                // AWS SDKs resolve a relative URI against the standard address and port, so another port needs the full
                // URI.
                Some(_) => ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{base}{path}")),
            });
        }
        environment
    }

    fn base(&self) -> String {
        match self.port {
            None => format!("http://{ADDRESS}"),
            Some(port) => format!("http://{ADDRESS}:{port}"),
        }
    }
}

fn has_role(task: &DesiredTask) -> bool {
    let overridden = task.definition.overrides.as_ref().map(ecs::TaskOverride::task_role_arn);
    !overridden.unwrap_or_default().is_empty() || !task.definition.message.task_role_arn().is_empty()
}
