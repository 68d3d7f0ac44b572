//! The keys in this controller's identity file, and the credentials of agents and proxies.
//!
//! The identity file is read only at startup. Revoking one of its keys therefore needs a restart, which also closes
//! every connection that used the key.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_process::identity::{AccessKey, ClusterIdentity};
use berth_proto::host::v1::{ControllerKeys, SharedKeySession};
use berth_state::host::view;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::host::parse_key_id;
use berth_types::iam::access_key::Role;
use parking_lot::Mutex;
use tonic::{Extensions, Status};

/// The keys in the controller's identity file. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Keyring(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    identity: ClusterIdentity,
    file_keys: Vec<(AccessKey, Role)>,
    /// The open sessions that use a shared key, by sequence number.
    sessions: Mutex<BTreeMap<u64, SharedKeySession>>,
}

/// The credential of an agent or a proxy: either a per-host key or a shared key. It is stored in the extensions of
/// their requests.
#[derive(Clone, Debug)]
pub struct HostCredential {
    key_id: Arc<str>,
    keyring: Keyring,
}

/// A guard that keeps a session in the list of sessions with a shared key, until the guard is dropped.
#[derive(Debug)]
pub struct SessionGuard(Keyring, u64);

// === impl Keyring ===

impl Keyring {
    pub fn new(identity: &ClusterIdentity) -> Self {
        let keys =
            |keys: &ClusterIdentity| [(keys.peer_key.clone(), Role::Peer), (keys.proxy_key(), Role::Proxy)];
        let file_keys = identity.accepted().flat_map(keys).collect();
        Self(Arc::new(Inner { identity: identity.clone(), file_keys, sessions: Mutex::default() }))
    }

    pub fn identity(&self) -> &ClusterIdentity {
        &self.0.identity
    }

    /// Returns the access keys from the identity file. They are valid even though the replicated state does not contain
    /// them.
    pub fn file_keys(&self) -> impl Iterator<Item = (&AccessKey, Role)> {
        self.0.file_keys.iter().map(|(key, role)| (key, *role))
    }

    /// Returns whether a finished key rotation has replaced this access key.
    pub fn is_retired(&self, key_id: &str) -> bool {
        self.identity().history.retired_key_ids.iter().any(|retired| retired == key_id)
    }

    /// Returns this controller's key status, for `berth rotate status`.
    pub fn describe(&self, view: &Installation) -> ControllerKeys {
        let identity = self.identity();
        ControllerKeys {
            generation: identity.history.generation,
            fingerprint: identity.fingerprint(),
            next_fingerprint: identity.prepared().map(ClusterIdentity::fingerprint).unwrap_or_default(),
            rotating: identity.rotating().into_iter().map(|kind| kind.name().to_owned()).collect(),
            active_generation: identity.active(view.hosts().key_generation).history.generation,
            shared_key_sessions: self.0.sessions.lock().values().cloned().collect(),
            ..ControllerKeys::default()
        }
    }

    pub fn credential(&self, key_id: Arc<str>) -> HostCredential {
        HostCredential { key_id, keyring: self.clone() }
    }
}

// === impl HostCredential ===

impl HostCredential {
    /// Reads the credential from an authenticated request's extensions.
    pub fn of(extensions: &Extensions) -> Result<Self, Status> {
        extensions
            .get()
            .cloned()
            .ok_or_else(|| Status::permission_denied("only agents and proxies may call this"))
    }

    /// The host's id. `None` for a shared key.
    pub fn host(&self) -> Option<&str> {
        parse_key_id(&self.key_id).map(|(host, _)| host)
    }

    /// Returns the caller's host name. A joined host gets the name that it joined with. A caller with a shared key gets
    /// `claimed`, unless that name belongs to a joined host.
    pub fn host_name(&self, claimed: &str, deployment: &Installation) -> Result<String, Status> {
        let denied = |error: ApiError| Status::permission_denied(error.message);
        if let Some(host) = self.host() {
            return view::active(host, deployment).map(|host| host.name.clone()).map_err(denied);
        }
        // A host that has joined may still use the installation's shared access keys, until its agent has connected
        // with its own key.
        match view::named(claimed, deployment).filter(|host| host.instance.is_some()) {
            Some(host) => Err(denied(view::denied(format!(
                "Host {} has its own credential. A shared key cannot use its name.",
                host.name
            )))),
            None => Ok(claimed.to_owned()),
        }
    }

    /// Fails if the credential's host is revoked. Also fails if the credential is a shared key and shared keys are
    /// disabled.
    pub fn check(&self, deployment: &Installation) -> Result<(), ApiError> {
        match self.host() {
            Some(host) => view::active(host, deployment).map(drop),
            None if deployment.hosts().shared_keys_disabled => Err(view::denied(
                "The shared agent and proxy keys are disabled. Run `berth join` on this host.",
            )),
            None => Ok(()),
        }
    }

    /// Runs [`Self::check`], and also fails if the instance belongs to another credential.
    pub fn check_instance(&self, instance: InstanceId, deployment: &Installation) -> Result<(), ApiError> {
        self.check(deployment)?;
        view::check_owner(self.host(), instance, deployment)
    }

    /// Tracks a session that uses a shared key. Returns `None` for a per-host key.
    pub fn track(&self, component: &str, host_name: &str) -> Option<SessionGuard> {
        if self.host().is_some() {
            return None;
        }
        let session = SharedKeySession {
            host_name: host_name.chars().take(berth_types::host::limits::TEXT_BYTES).collect(),
            component: component.to_owned(),
            access_key_id: self.key_id.to_string(),
        };
        let mut sessions = self.keyring.0.sessions.lock();
        let number = sessions.last_key_value().map_or(0, |(last, _)| last + 1);
        sessions.insert(number, session);
        Some(SessionGuard(self.keyring.clone(), number))
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.0.0.sessions.lock().remove(&self.1);
    }
}
