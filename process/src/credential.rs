//! The credential of an agent or a proxy while it runs: it renews the host's key and follows the rotation of the CA.
//!
//! A new key is on disk before the controllers learn of it. Earlier keys are retained, because a restored backup knows only
//! one of those. The caller makes the RPC, since this crate does not know the schema.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tracing::{debug, info, warn};

use crate::clock::Clock;
use crate::entropy::Entropy;
use crate::identity::{self, AgentIdentity, Component, HostIdentity, ProxyIdentity, file};
use crate::net::Connector;
use crate::telemetry::chain;
use crate::tls::{self, Trust};
use crate::token::{HostKey, Key, Signer};

const FILE: &str = "credential.json";
const KIND: &str = "credential";

/// With weekly renewal, a backup of up to a year ago knows one of these.
const RETAINED_KEYS: usize = 53;

/// Every new session also causes a refresh, and every step of a rotation but one restarts the controllers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest time between two refreshes. A new key is also not used for this long, so that every controller has it.
const PAUSE: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug)]
pub struct Credential {
    cluster_id: String,
    key_id: String,
    /// The key in the identity file. `None` with a shared key.
    first_key: Option<HostKey>,
    stored: Stored,
    path: Option<PathBuf>,
    signer: Signer,
    trust: Trust,
    clock: Clock,
}

/// A call of `RefreshHostCredential`.
#[derive(Debug)]
pub struct Call {
    /// To a controller.
    pub channel: Channel,
    /// Signs with the key that is being tried.
    pub signer: Signer,
    /// Empty unless the key is being renewed.
    pub new_public_key: Vec<u8>,
}

/// The response to a [`Call`].
#[derive(Debug)]
pub struct Refreshed {
    /// The CA certificates to trust.
    pub ca_pem: String,
    /// Increases with every step of a rotation.
    pub ca_version: u64,
    /// Until the key should be renewed. `None` for a shared key.
    pub renew_in_ms: Option<u64>,
}

/// Why a credential cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] identity::Error),
    /// The CA certificate is invalid.
    #[error(transparent)]
    Ca(#[from] tls::Error),
}

/// The file in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Stored {
    /// Whose keys these are.
    key_id: String,
    /// Newest first.
    keys: Vec<HostKey>,
    /// A new key that the controllers may or may not have recorded.
    pending: Option<HostKey>,
    /// The certificates in the identity file. If the operator changes these, they replace `ca_pem`.
    configured_ca_pem: String,
    ca_pem: String,
    ca_version: u64,
}

// === impl Credential ===

impl Credential {
    /// Reads an identity file of either kind, and what `data_dir` adds to it. Without a data directory no key is renewed.
    pub fn open(component: Component, identity: &Path, data_dir: &Path, clock: Clock) -> Result<Self, Error> {
        let (cluster_id, ca_pem, key_id, key) = read_identity(component, identity)?;
        let path =
            (!data_dir.as_os_str().is_empty()).then(|| data_dir.join(format!("{}-{FILE}", component.name())));
        let existing = path.as_deref().filter(|path| path.exists());
        let mut stored: Stored = existing.map(|path| file::read(KIND, path)).transpose()?.unwrap_or_default();
        if stored.key_id != key_id {
            (stored.key_id, stored.keys, stored.pending) = (key_id.clone(), Vec::new(), None);
        }
        if stored.configured_ca_pem != ca_pem {
            (stored.configured_ca_pem, stored.ca_pem, stored.ca_version) = (ca_pem.clone(), ca_pem, 0);
        }
        let first_key = if let Key::Host(key) = &key { Some(key.clone()) } else { None };
        let key = stored.keys.first().cloned().map_or(key, Key::Host);
        let signer = Signer::with_key(key_id.clone(), key, clock.clone());
        let trust = Trust::new(&stored.ca_pem)?;
        Ok(Self { cluster_id, key_id, first_key, stored, path, signer, trust, clock })
    }

    /// The installation.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Always signs with the current key.
    pub fn signer(&self) -> Signer {
        self.signer.clone()
    }

    /// Always has the current CA certificates.
    pub fn trust(&self) -> Trust {
        self.trust.clone()
    }

    /// Refreshes the credential periodically, and whenever [`Signer::request_refresh`] is called. Never returns.
    pub async fn maintain<F>(mut self, call: impl Fn(Call) -> F + Sync)
    where
        F: Future<Output = Result<Refreshed, Status>>,
    {
        let (mut requests, mut interval) = (self.signer.refresh_requests(), REFRESH_INTERVAL);
        let mut was_rejected = false;
        loop {
            let _ = timeout(interval, requests.changed()).await;
            let Some(controller) = requests.borrow_and_update().clone() else { continue };
            let channel = Connector::trusting(self.trust()).channel(&controller);
            let call = |signer, new_public_key| {
                let response =
                    timeout(CALL_TIMEOUT, call(Call { channel: channel.clone(), signer, new_public_key }));
                async { response.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) }
            };
            let result = self.refresh(call).await;
            let is_rejected = result.as_ref().is_err_and(|status| status.code() == Code::Unauthenticated);
            match &result {
                Err(status) if is_rejected && !was_rejected && self.first_key.is_some() => warn!(
                    key = self.key_id,
                    error = status.message(),
                    "the controllers accept no key of this host; revoke it and run `berth join` again"
                ),
                Err(status) => debug!(controller, error = status.message(), "cannot refresh the credential"),
                Ok(_) => {}
            }
            was_rejected = is_rejected;
            interval = result.unwrap_or_else(|status| match status.code() {
                // An older controller, or a revoked host.
                Code::Unimplemented | Code::PermissionDenied => REFRESH_INTERVAL,
                _ => RETRY_INTERVAL,
            });
            sleep(if is_rejected { RETRY_INTERVAL } else { PAUSE }).await;
        }
    }

    /// Returns the time until the next refresh.
    async fn refresh<F>(&mut self, call: impl Fn(Signer, Vec<u8>) -> F) -> Result<Duration, Status>
    where
        F: Future<Output = Result<Refreshed, Status>>,
    {
        let mut candidates = self.candidates().into_iter().peekable();
        let (key, mut response) = loop {
            let key = candidates.next();
            let with = |key| Signer::with_key(self.key_id.clone(), Key::Host(key), self.clock.clone());
            match call(key.clone().map_or_else(|| self.signer(), with), Vec::new()).await {
                Err(status) if status.code() == Code::Unauthenticated && candidates.peek().is_some() => {}
                response => break (key, response?),
            }
        };
        self.follow_ca(&response);
        let Some(key) = key else { return Ok(REFRESH_INTERVAL) };
        self.adopt(key);
        if self.path.is_none() {
            return Ok(REFRESH_INTERVAL);
        }
        if response.renew_in_ms == Some(0) {
            let key =
                self.stored.pending.get_or_insert_with(|| HostKey::generate(&Entropy::system())).clone();
            if !self.save() {
                return Ok(REFRESH_INTERVAL);
            }
            response = call(self.signer(), key.public_key()).await?;
            sleep(PAUSE).await;
            self.adopt(key);
            info!(key = self.key_id, "renewed the host's key");
        }
        Ok(response.renew_in_ms.map_or(REFRESH_INTERVAL, Duration::from_millis).min(REFRESH_INTERVAL))
    }

    /// The keys that the controllers may have, the most likely first.
    fn candidates(&self) -> Vec<HostKey> {
        let first = self.first_key.iter().filter(|key| !self.stored.keys.contains(key));
        self.stored.pending.iter().chain(&self.stored.keys).chain(first).cloned().collect()
    }

    /// Signs with a key that the controllers have accepted.
    fn adopt(&mut self, key: HostKey) {
        if self.stored.keys.first().or(self.first_key.as_ref()) == Some(&key) {
            return;
        }
        self.signer.replace(self.key_id.clone(), Key::Host(key.clone()));
        self.stored.pending.take_if(|pending| *pending == key);
        self.stored.keys.retain(|other| *other != key);
        self.stored.keys.insert(0, key);
        self.stored.keys.truncate(RETAINED_KEYS);
        self.save();
    }

    fn follow_ca(&mut self, response: &Refreshed) {
        let is_same = response.ca_pem == self.stored.ca_pem;
        if response.ca_version <= self.stored.ca_version {
            return;
        }
        if let Err(error) = self.trust.replace(&response.ca_pem) {
            warn!(error = %chain(&error), "the controller sent invalid CA certificates");
            return;
        }
        (self.stored.ca_pem, self.stored.ca_version) = (response.ca_pem.clone(), response.ca_version);
        self.save();
        if !is_same {
            info!(version = response.ca_version, "the trusted CA certificates changed");
        }
    }

    /// Whether the file was written.
    fn save(&self) -> bool {
        let Some(path) = &self.path else { return false };
        let directory = path.parent().map_or(Ok(()), file::create_directory);
        let written = directory.and_then(|()| file::write(KIND, path, &self.stored));
        written.inspect_err(|error| warn!(error = %chain(error), "cannot store the credential")).is_ok()
    }
}

/// The installation, its CA certificates, and the key with its id.
fn read_identity(
    component: Component,
    path: &Path,
) -> Result<(String, String, String, Key), identity::Error> {
    if let Some(host) = HostIdentity::load(component, path)? {
        let key_id = format!("{}/{}", host.host_id, component.name());
        return Ok((host.cluster_id, host.ca_pem, key_id, Key::Host(host.private_key)));
    }
    let (cluster_id, ca_pem, key) = match component {
        Component::Agent => AgentIdentity::load(path).map(|it| (it.cluster_id, it.ca_pem, it.agent_key))?,
        Component::Proxy => ProxyIdentity::load(path).map(|it| (it.cluster_id, it.ca_pem, it.proxy_key))?,
    };
    Ok((cluster_id, ca_pem, key.access_key_id, Key::Secret(key.secret_access_key)))
}

#[cfg(test)]
mod tests;
