//! Sessions that were granted: a token that says who may run what, for whoever takes it on the data channel. Sealed under the
//! key that all controllers share, so any of them can take it; it ends with the credential that it was made for.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_model::core::time::Timestamp;
use berth_process::entropy::Entropy;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Authenticator, Claims, Principal};
use crate::line::Line;

/// What a token is sealed for: it opens nothing else.
const SUBJECT: &str = "data-channel";

/// What was granted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Granted {
    /// The session that it is for.
    pub(crate) session_id: String,
    /// The access key of whoever asked.
    pub(crate) access_key_id: String,
    /// Its session, if it had temporary credentials.
    #[serde(default)]
    pub(crate) session: Option<Claims>,
    /// Where, if that is not the deployment's own region.
    pub(crate) region: Option<String>,
    /// What may be run; neither this nor a port for a token that only leads back to a session.
    pub(crate) command: Option<GrantedCommand>,
    /// What may be connected to.
    #[serde(default)]
    pub(crate) port: Option<GrantedPort>,
    /// The action that was allowed. The session lasts for as long as it is.
    #[serde(default)]
    pub(crate) action: Option<String>,
    /// When it ends.
    pub(crate) until_unix_ms: i64,
}

/// A command in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantedCommand {
    pub(crate) cluster: String,
    pub(crate) task: String,
    pub(crate) container: String,
    pub(crate) arguments: Vec<String>,
}

/// A port of a container, or of a host that it reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantedPort {
    pub(crate) cluster: String,
    pub(crate) task: String,
    pub(crate) container: String,
    /// The container itself when empty.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// What the client said of its own end: it is told the same.
    pub(crate) local: BTreeMap<String, String>,
    /// The client has one connection only, and sends its bytes as they are.
    pub(crate) is_single: bool,
}

/// The sessions whose data channel is at this controller. Clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(Arc<Mutex<BTreeMap<String, Known>>>);

/// What is known of one of them.
#[derive(Debug)]
pub(crate) struct Known {
    end: CancellationToken,
    returns: mpsc::Sender<Line>,
}

/// One of them, until it is dropped.
pub(crate) struct Held {
    sessions: Sessions,
    /// Its id.
    pub(crate) id: String,
    /// Cancelled when somebody terminates it.
    pub(crate) end: CancellationToken,
    /// New lines of a client that lost the one it had.
    pub(crate) returns: mpsc::Receiver<Line>,
}

// === impl Granted ===

impl Granted {
    /// A grant to a principal that only leads back to a session.
    pub(crate) fn to(principal: &Principal, session_id: String, until_unix_ms: i64) -> Self {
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

/// What the ids of ECS's sessions begin with.
const SESSION_PREFIX: &str = "ecs-execute-command-";

/// Letters and digits of a session id that are random. The rest, 12 more, are a digest of those and the owner's ARN.
const RANDOM_DIGITS: usize = 13;
const OWNER_DIGITS: usize = 12;

/// A new session id that shows who owns it.
pub(crate) fn session_id(owner: &str, entropy: &Entropy) -> String {
    with_owner(&format!("{SESSION_PREFIX}{}", base36(entropy.u128(), RANDOM_DIGITS)), owner)
}

/// Whether the principal with this ARN started the session.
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
    /// The token of what is granted.
    pub(crate) fn grant(&self, granted: &Granted, entropy: &Entropy) -> String {
        let text = serde_json::to_string(granted).expect("texts and a number have a JSON form");
        URL_SAFE_NO_PAD.encode(self.sealing_key.seal(SUBJECT, &text, entropy))
    }

    /// What a token grants, and to whom, if it was made here and has not ended.
    pub(crate) fn granted(&self, token: &str, now_unix_ms: i64) -> Option<(Granted, Principal)> {
        let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
        let granted: Granted = serde_json::from_str(&self.sealing_key.unseal(SUBJECT, &sealed)?).ok()?;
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
    /// Takes one in, unless it is here.
    pub(crate) fn hold(&self, id: &str) -> Option<Held> {
        let mut sessions = self.0.lock();
        if sessions.contains_key(id) {
            return None;
        }
        let end = CancellationToken::new();
        let (sender, returns) = mpsc::channel(1);
        sessions.insert(id.to_owned(), Known { end: end.clone(), returns: sender });
        Some(Held { sessions: self.clone(), id: id.to_owned(), end, returns })
    }

    /// Gives one a new line of its client; the line itself, when it is not here.
    pub(crate) async fn resume(&self, id: &str, line: Line) -> Result<(), Line> {
        let returns = self.0.lock().get(id).map(|known| known.returns.clone());
        let Some(returns) = returns else { return Err(line) };
        returns.send(line).await.map_err(|mpsc::error::SendError(line)| line)
    }

    /// Whether one is here.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.0.lock().contains_key(id)
    }

    /// Ends one; whether it is here.
    pub(crate) fn end(&self, id: &str) -> bool {
        let sessions = self.0.lock();
        sessions.get(id).inspect(|known| known.end.cancel()).is_some()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.sessions.0.lock().remove(&self.id);
    }
}

/// Where the caller reached this controller, as the beginning of a WebSocket's URL. Known of calls in AWS's protocols; for
/// others what is told is relative to the address that those are served at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Door(pub(crate) String);
