//! Grants for Session Manager sessions. A grant is a token that records which principal may run which command. The
//! client presents it on the data channel. The grant is encrypted with the key that all controllers share, so any
//! controller can accept it. A grant becomes invalid when the credential that it was issued for does.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::entropy::Entropy;
use berth_raft::client_connection::ClientConnection;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Authenticator, Claims, Principal};

/// The associated data with which grant tokens are encrypted, so that they are not valid for any other purpose.
const SUBJECT: &str = "data-channel";

/// The contents of a grant token: who may use a Session Manager session, and for what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) session_id: String,
    /// The access key of the caller that requested the session.
    pub(crate) access_key_id: String,
    /// The caller's STS session claims, if it used temporary credentials.
    #[serde(default)]
    pub(crate) session: Option<Claims>,
    /// The region of the session. `None` is the installation's home region.
    pub(crate) region: Option<String>,
    /// The command to run. If both this and `port` are `None`, the token can only resume an existing session.
    pub(crate) command: Option<GrantedCommand>,
    /// The port to forward to.
    #[serde(default)]
    pub(crate) port: Option<GrantedPort>,
    /// The IAM action that authorised the session. The session ends when that action is no longer allowed.
    #[serde(default)]
    pub(crate) action: Option<String>,
    /// The expiry time of the token.
    pub(crate) until_unix_ms: i64,
}

/// A command to run in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantedCommand {
    pub(crate) cluster: String,
    pub(crate) task: String,
    pub(crate) container: String,
    pub(crate) arguments: Vec<String>,
}

/// The target of port forwarding: a port of a container, or of a host that the container can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantedPort {
    pub(crate) cluster: String,
    pub(crate) task: String,
    pub(crate) container: String,
    /// The host to connect to. Empty means the container itself.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The client's parameters for its local end. They are echoed back to it in the handshake.
    pub(crate) local: BTreeMap<String, String>,
    /// Whether the client has a single connection, and sends its bytes without multiplexing.
    pub(crate) is_single: bool,
}

/// The sessions whose data channel this controller serves, by session id. Clones share the map.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(Arc<Mutex<BTreeMap<String, SessionHandle>>>);

/// The handles for terminating or resuming one registered session.
#[derive(Debug)]
pub(crate) struct SessionHandle {
    end: CancellationToken,
    reconnects: mpsc::Sender<ClientConnection>,
}

/// The registration of a session in [`Sessions`]. Dropping it unregisters the session.
pub(crate) struct SessionRegistration {
    sessions: Sessions,
    pub(crate) id: String,
    /// Cancelled when the session is terminated.
    pub(crate) end: CancellationToken,
    /// Receives the new connection when the client reconnects.
    pub(crate) reconnects: mpsc::Receiver<ClientConnection>,
}

// === impl Grant ===

impl Grant {
    /// Creates a grant that only lets `principal` resume an existing session.
    pub(crate) fn for_resume(principal: &Principal, session_id: String, until_unix_ms: i64) -> Self {
        Self {
            session_id,
            access_key_id: principal.access_key_id.to_string(),
            session: principal.temporary.as_deref().cloned(),
            region: None,
            command: None,
            port: None,
            action: None,
            until_unix_ms,
        }
    }
}

/// The prefix of ECS Exec session ids.
const SESSION_PREFIX: &str = "ecs-execute-command-";

/// The number of random base-36 digits in a session id. The 12 digits after them are a digest of the random part and
/// the owner's ARN.
const RANDOM_DIGITS: usize = 13;
const OWNER_DIGITS: usize = 12;

/// Generates a session id whose owner can be verified with [`is_owner`].
pub(crate) fn session_id(owner: &str, entropy: &Entropy) -> String {
    with_owner(&format!("{SESSION_PREFIX}{}", base36(entropy.u128(), RANDOM_DIGITS)), owner)
}

/// Returns whether the principal with the ARN `owner` started the session.
pub(crate) fn is_owner(owner: &str, session_id: &str) -> bool {
    session_id
        .get(..SESSION_PREFIX.len() + RANDOM_DIGITS)
        .is_some_and(|start| with_owner(start, owner) == session_id)
}

fn with_owner(start: &str, owner: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, format!("{start} {owner}").as_bytes());
    let number = digest.as_ref().iter().take(16).fold(0, |number, byte| number << 8 | u128::from(*byte));
    format!("{start}{}", base36(number, OWNER_DIGITS))
}

fn base36(mut number: u128, digits: usize) -> String {
    let digit = |_| {
        let digit = u32::try_from(number % 36).unwrap_or(0);
        number /= 36;
        char::from_digit(digit, 36).unwrap_or('0')
    };
    (0..digits).map(digit).collect()
}

// === impl Authenticator ===

impl Authenticator {
    /// Encrypts a grant (the permission to use a Session Manager session) into a token.
    pub(crate) fn grant(&self, granted: &Grant, entropy: &Entropy) -> String {
        let text = serde_json::to_string(granted).expect("a grant is always serialisable as JSON");
        URL_SAFE_NO_PAD.encode(self.sealing_key.seal(SUBJECT, &text, entropy))
    }

    /// Decrypts a grant token into the grant and its principal. Returns `None` if the token is invalid or expired, or
    /// if its credential is no longer valid.
    pub(crate) fn verify_grant(&self, token: &str, now_unix_ms: i64) -> Option<(Grant, Principal)> {
        let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
        let granted: Grant = serde_json::from_str(&self.sealing_key.unseal(SUBJECT, &sealed)?).ok()?;
        if now_unix_ms >= granted.until_unix_ms {
            return None;
        }
        let principal = match granted.session.clone() {
            Some(claims) => {
                let now = Timestamp::from_unix_ms(now_unix_ms);
                Principal::of_claims(Arc::new(claims), &self.consensus.view(), now).ok()?
            }
            None => self.credentials(&granted.access_key_id, None, now_unix_ms).ok()?.principal,
        };
        Some((granted, principal))
    }
}

// === impl Sessions ===

impl Sessions {
    /// Registers a session. Returns `None` if it is already registered.
    pub(crate) fn register(&self, id: &str) -> Option<SessionRegistration> {
        let mut sessions = self.0.lock();
        if sessions.contains_key(id) {
            return None;
        }
        let end = CancellationToken::new();
        let (sender, reconnects) = mpsc::channel(1);
        sessions.insert(id.to_owned(), SessionHandle { end: end.clone(), reconnects: sender });
        Some(SessionRegistration { sessions: self.clone(), id: id.to_owned(), end, reconnects })
    }

    /// Passes a client's new connection to its session. If this controller does not serve the session, returns the
    /// connection in `Err`.
    pub(crate) async fn resume(
        &self,
        id: &str,
        client_connection: ClientConnection,
    ) -> Result<(), ClientConnection> {
        let returns = self.0.lock().get(id).map(|known| known.reconnects.clone());
        let Some(returns) = returns else { return Err(client_connection) };
        returns
            .send(client_connection)
            .await
            .map_err(|mpsc::error::SendError(client_connection)| client_connection)
    }

    /// Returns whether this controller serves the session.
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.0.lock().contains_key(id)
    }

    /// Terminates a session. Returns whether this controller serves it.
    pub(crate) fn terminate(&self, id: &str) -> bool {
        let sessions = self.0.lock();
        sessions.get(id).inspect(|known| known.end.cancel()).is_some()
    }
}

impl Drop for SessionRegistration {
    fn drop(&mut self) {
        self.sessions.0.lock().remove(&self.id);
    }
}

/// The scheme and host at which the caller reached this controller, as the prefix of a WebSocket URL. It is set only
/// for calls in the AWS protocols. Other callers get a URL that is relative to the AWS endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WebSocketBaseUrl(pub(crate) String);
