//! The credential of a running agent or proxy. It renews the host's key and follows CA rotations.
//!
//! A new key is written to disk before it is sent to the controllers. Earlier keys are retained, because controllers
//! that are restored from a backup accept only the key of that time. The caller makes the RPC, since this crate does
//! not depend on the protobuf schema.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tracing::{debug, info, warn};

use crate::clock::Clock;
use crate::entropy::Entropy;
use crate::identity::{self, AgentIdentity, Component, HostIdentity, ProxyIdentity};
use crate::net::Connector;
use crate::telemetry::chain;
use crate::tls::{self, Trust};
use crate::token::{HostKey, Key, Signer};

mod stored;

use stored::StoredCredential;

const FILE: &str = "credential.json";

/// The number of host keys retained. With weekly renewal, controllers restored from a backup up to a year old still
/// accept one of these keys.
const RETAINED_KEYS: usize = 53;

/// The interval between periodic credential refreshes. It can be long, because every new session also triggers a
/// refresh. During a key rotation, every step but one restarts the controllers, which starts new sessions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum time between two credential refreshes. Also the delay before a new key is used, so that every controller
/// has the key by then.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The signing key and trusted CA certificates of a running agent or proxy, which [`Self::maintain`] keeps up to date.
#[derive(Debug)]
pub struct Credential {
    cluster_id: String,
    key_id: String,
    /// The host key from the identity file. `None` if the file holds a shared access key.
    first_key: Option<HostKey>,
    stored: StoredCredential,
    path: Option<PathBuf>,
    signer: Signer,
    trust: Trust,
    clock: Clock,
}

/// The inputs for one call of the `RefreshHostCredential` RPC.
#[derive(Debug)]
pub struct RefreshCall {
    /// The channel to a controller.
    pub channel: Channel,
    /// Signs the request with whichever of the host's keys is being tried.
    pub signer: Signer,
    /// The public key to register. Empty unless the host's key is being renewed.
    pub new_public_key: Vec<u8>,
}

/// The response to a [`RefreshCall`].
#[derive(Debug)]
pub struct RefreshResponse {
    /// The CA certificates to trust.
    pub ca_pem: String,
    /// The version of `ca_pem`, which increases with every step of a key rotation.
    pub ca_version: u64,
    /// The time until the host's key should be renewed. `None` for a shared key.
    pub renew_in_ms: Option<u64>,
}

/// An error in loading a credential.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The identity file or the credential file cannot be read.
    #[error(transparent)]
    File(#[from] identity::Error),
    /// The CA certificate is invalid.
    #[error(transparent)]
    Ca(#[from] tls::Error),
}

// === impl Credential ===

impl Credential {
    /// Loads an identity file, which holds either a host key or a shared key. Also loads the renewed keys and CA
    /// certificates from `data_dir`. If `data_dir` is an empty path, keys are never renewed.
    pub fn open(component: Component, identity: &Path, data_dir: &Path, clock: Clock) -> Result<Self, Error> {
        let (cluster_id, ca_pem, key_id, key) = read_identity(component, identity)?;
        let path =
            (!data_dir.as_os_str().is_empty()).then(|| data_dir.join(format!("{}-{FILE}", component.name())));
        let mut stored = path.as_deref().map(StoredCredential::read).transpose()?.unwrap_or_default();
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

    /// Returns the id of the installation.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns a signer that always uses the current key, also after a renewal.
    pub fn signer(&self) -> Signer {
        self.signer.clone()
    }

    /// Returns a trust store that always has the current CA certificates, also after a rotation.
    pub fn trust(&self) -> Trust {
        self.trust.clone()
    }

    /// Refreshes the credential periodically, and whenever [`Signer::request_refresh`] is called. Never returns.
    pub async fn maintain<F>(mut self, call: impl Fn(RefreshCall) -> F + Sync)
    where
        F: Future<Output = Result<RefreshResponse, Status>>,
    {
        if self.path.as_deref().is_some_and(stored::needs_repair) {
            self.save();
        }
        let (mut requests, mut interval) = (self.signer.refresh_requests(), REFRESH_INTERVAL);
        let mut was_rejected = false;
        loop {
            let _ = timeout(interval, requests.changed()).await;
            let Some(controller) = requests.borrow_and_update().clone() else { continue };
            let channel = Connector::trusting(self.trust()).channel(&controller);
            let call = |signer, new_public_key| {
                let response = timeout(
                    CALL_TIMEOUT,
                    call(RefreshCall { channel: channel.clone(), signer, new_public_key }),
                );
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
                // The controller is too old for this RPC, or the host was revoked, so an early retry would not help.
                Code::Unimplemented | Code::PermissionDenied => REFRESH_INTERVAL,
                _ => RETRY_INTERVAL,
            });
            sleep(if is_rejected { RETRY_INTERVAL } else { MIN_REFRESH_INTERVAL }).await;
        }
    }

    /// Refreshes the CA certificates, and renews the host's key if it is due. Returns the time until the next refresh.
    async fn refresh<F>(&mut self, call: impl Fn(Signer, Vec<u8>) -> F) -> Result<Duration, Status>
    where
        F: Future<Output = Result<RefreshResponse, Status>>,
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
        self.update_ca(&response);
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
            sleep(MIN_REFRESH_INTERVAL).await;
            self.adopt(key);
            info!(key = self.key_id, "renewed the host's key");
        }
        Ok(response.renew_in_ms.map_or(REFRESH_INTERVAL, Duration::from_millis).min(REFRESH_INTERVAL))
    }

    /// Returns the host keys that the controllers may accept, the most likely first.
    fn candidates(&self) -> Vec<HostKey> {
        let first = self.first_key.iter().filter(|key| !self.stored.keys.contains(key));
        self.stored.pending.iter().chain(&self.stored.keys).chain(first).cloned().collect()
    }

    /// Makes `key`, which the controllers have accepted, the current signing key, and stores it.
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

    fn update_ca(&mut self, response: &RefreshResponse) {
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

    /// Writes the credential file. Returns whether it was written.
    fn save(&self) -> bool {
        let Some(path) = &self.path else { return false };
        let written = self.stored.write(path);
        written.inspect_err(|error| warn!(error = %chain(error), "cannot store the credential")).is_ok()
    }
}

/// Reads an identity file. Returns the installation id, the CA certificates, the key id and the key.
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
