//! The installation behind the selected profile: its keys, and what its controllers say.

use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::identity::{AdminIdentity, CONTROLLER_FILE};
use berth_proto::admin::v1::{Controller, ListControllersRequest};
use berth_proto::host::v1::{Host as Joined, ListHostsRequest};
use tokio::time::Instant;

use super::host::Host;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::inventory;
use crate::profile::{Profile, Profiles};
use crate::wait::POLL;

/// How long a server may take to start and catch up.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// The selected profile, which need not exist.
pub(crate) struct Selected {
    pub(crate) name: String,
    pub(crate) profile: Option<Profile>,
    /// The ID of its installation, if it has an identity file.
    pub(crate) installation: Option<String>,
    /// The directory with that installation's `controller.json`, if this machine has it.
    pub(crate) keys: Option<PathBuf>,
}

pub(crate) async fn controllers(session: &Session) -> Result<Vec<Controller>, Failure> {
    Ok(session.client.call(ListControllersRequest {}).await?.controllers)
}

/// Returns the hosts that have joined and are not revoked.
pub(crate) async fn joined(session: &Session) -> Result<Vec<Joined>, Failure> {
    let mut hosts = session.client.call(ListHostsRequest::default()).await?.hosts;
    hosts.retain(|host| host.revoked_at.is_none());
    Ok(hosts)
}

/// Repeats `attempt` until it succeeds. After `limit`, it fails with the last attempt's message.
pub(crate) async fn until<T, F: Future<Output = Result<T, Failure>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let started = Instant::now();
    loop {
        match Box::pin(attempt()).await {
            Ok(value) => return Ok(value),
            Err(failure) if started.elapsed() >= limit => return Err(Failure::timed_out(failure.message)),
            Err(_) => tokio::time::sleep((started.elapsed() / 10).clamp(POLL, POLL * 8)).await,
        }
    }
}

// === impl Selected ===

impl Selected {
    pub(crate) fn load(context: &Context) -> Result<Self, Failure> {
        let name = inventory::profile_name(context)?;
        let profile = Profiles::load(&context.home)?.profiles.remove(&name);
        let file = profile
            .as_ref()
            .and_then(|profile| profile.identity.as_ref())
            .map(|file| context.home.join(file));
        let identity = file.as_deref().and_then(|file| AdminIdentity::load(file).ok());
        let keys = file.as_deref().and_then(Path::parent).filter(|keys| keys.join(CONTROLLER_FILE).exists());
        let installation = identity.map(|identity| identity.cluster_id);
        Ok(Self { name, profile, installation, keys: keys.map(Path::to_owned) })
    }

    /// Rejects hosts that are known to belong to another installation than this profile's, and copies.
    pub(crate) fn check_owns(&self, hosts: &[Host]) -> Result<(), Failure> {
        let is_foreign = |host: &&Host| {
            let theirs = &host.facts.installation;
            !theirs.is_empty() && self.installation.as_ref().is_some_and(|ours| ours != theirs)
        };
        match hosts.iter().find(is_foreign) {
            None => super::copy::check_none(hosts),
            Some(host) => Err(Failure::usage(format!(
                "{} belongs to another installation than profile `{}`",
                host.destination(),
                self.name
            ))
            .hint("choose its profile with --profile; `berth profile list` shows them")),
        }
    }
}
