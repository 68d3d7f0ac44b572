//! The endpoint that the containers of this instance ask: who they are, how much they use, their role's credentials,
//! and protection of their task from scale-in. Here is where it is and what leads there; what it says is `crate::answers`.
//!
//! A path begins with an id that only its container was told. An id is made of the task, the container's position and a
//! code over both under a key of this instance: nothing has to be kept of it, it is good for as long as the engine
//! knows the task, and it survives a restart of the agent.

use std::path::Path;
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_process::net::TcpListen;
use berth_proto::ecs::v1 as ecs;

use crate::manifest::DesiredTask;
use crate::secret_file;

mod address;
mod admission;
pub(crate) mod credentials;
mod id;
mod redirect;
pub(crate) mod standby;

pub(crate) use address::{ADDRESS, NAMES_PORT, has_names, is_served};
use address::{Interface, PORT};
use id::Ids;
use redirect::Redirect;

/// Holds [`Remembered`].
const FILE: &str = "endpoint.json";

/// What an instance with an endpoint can do for tasks.
pub const CAPABILITIES: [&str; 2] =
    ["com.amazonaws.ecs.capability.task-iam-role", "com.amazonaws.ecs.capability.task-iam-role-network-host"];

/// What containers are told of the endpoint.
#[derive(Debug)]
pub struct Endpoint {
    ids: Ids,
    /// None: the standard one.
    port: Option<u16>,
}

/// An endpoint that has its address and is not served yet.
pub(crate) struct Opened {
    pub(crate) endpoint: Arc<Endpoint>,
    /// Where it listens.
    pub(crate) listen: TcpListen,
    pub(crate) place: Place,
}

/// What leads containers to the endpoint.
pub(crate) struct Place {
    interface: Interface,
    redirect: Option<Redirect>,
    /// On which it listens.
    port: u16,
}

/// What is remembered between two runs of the agent.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Remembered {
    key_hex: String,
    #[serde(default)]
    instance_id: String,
    port: u16,
}

/// Takes the address. None, said once, where that is not possible: tasks run without an endpoint then.
pub(crate) async fn open(dir: &Path, instance_id: &str, entropy: &Entropy) -> Option<Opened> {
    match try_open(dir, instance_id, entropy).await {
        Ok(opened) => Some(opened),
        Err(error) => {
            tracing::info!(error, "the task metadata and credentials endpoint is unavailable on this host");
            None
        }
    }
}

async fn try_open(dir: &Path, instance_id: &str, entropy: &Entropy) -> Result<Opened, String> {
    let path = dir.join(FILE);
    let known = recall(&path);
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
    let ids = Ids::new(&key_hex);
    let remembered = Remembered { key_hex, instance_id: instance_id.to_owned(), port };
    let text = serde_json::to_vec(&remembered).expect("a text and a number are JSON");
    secret_file::write(&path, &text).map_err(|error| format!("write the endpoint's key: {error}"))?;
    let redirect = redirect_to(port).await;
    let told = redirect.is_none().then_some(port);
    let place = Place { interface, redirect, port };
    Ok(Opened { endpoint: Arc::new(Endpoint { ids, port: told }), listen, place })
}

/// The standard port is for one agent of a host.
async fn redirect_to(port: u16) -> Option<Redirect> {
    if port != PORT {
        return None;
    }
    standby::switch(false).await;
    match Redirect::add(port).await {
        Ok(redirect) => Some(redirect),
        Err(error) => {
            tracing::info!(error, "the task endpoint is not on the standard ECS port");
            None
        }
    }
}

fn recall(path: &Path) -> Option<Remembered> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// Takes away what agents that are not there any more left of their endpoints.
pub(crate) async fn remove_left() -> Result<(), String> {
    redirect::remove().await;
    standby::switch(false).await;
    admission::remove_left().await;
    address::remove_left().await
}

// === impl Place ===

impl Place {
    /// Puts back what others take away. Never ends.
    pub(crate) async fn keep(&self) {
        let redirect = async {
            if let Some(redirect) = &self.redirect {
                redirect.keep().await;
            }
        };
        tokio::join!(self.interface.keep(), redirect, admission::keep(self.port));
    }

    /// Sends new connections to the standby, before the agent stops listening.
    pub(crate) async fn hand_over(&self) {
        if self.redirect.is_some() {
            standby::switch(true).await;
        }
    }

    /// Gives it back.
    pub(crate) async fn remove(self) {
        admission::remove(self.port).await;
        if self.redirect.is_some() {
            redirect::remove().await;
            standby::switch(false).await;
        }
        self.interface.remove().await;
    }
}

// === impl Endpoint ===

impl Endpoint {
    /// The task and the container that an id in a path names, by its position.
    pub(crate) fn container<'a>(&self, id: &'a str) -> Option<(&'a str, usize)> {
        self.ids.container(id)
    }

    /// The task whose credentials an id in a path names.
    pub(crate) fn credentials<'a>(&self, id: &'a str) -> Option<&'a str> {
        self.ids.credentials(id)
    }

    /// What a container finds in its environment. Of what its definition says itself only the endpoint's own addresses
    /// are replaced.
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
                // Clients put the standard address before a relative one.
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
