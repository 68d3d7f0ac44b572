//! Temporary credentials: access keys that expire.
//!
//! The controllers do not store them. The session token contains the secret and the expiry time, encrypted with the key
//! that all controllers share, so any controller can verify it. Revoking an access key invalidates all temporary
//! credentials that were created with it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::entropy::Entropy;
use serde::{Deserialize, Serialize};

use super::login::role::Login;
use super::{SealingKey, TaskRole};

/// A set of temporary credentials, as returned to the client.
pub(crate) struct TemporaryCredentials {
    pub(crate) access_key_id: String,
    /// The secret that requests are signed with.
    pub(crate) secret: String,
    /// The session token, which the client sends with every request.
    pub(crate) token: String,
}

/// An assumed-role session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RoleSession {
    /// The name of the role.
    pub(crate) role: String,
    /// The role's id, if the role exists in IAM. The session ends when that role is deleted.
    pub(crate) role_id: Option<String>,
    /// The session name that the caller chose.
    pub(crate) session: String,
    /// Whether the session has only the permissions that policies grant. This holds even if the role has no policy or
    /// is in audit mode.
    #[serde(default)]
    pub(crate) is_restricted: bool,
    /// Whether one of the controller's own services assumed the role. No token is issued for these sessions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_service: bool,
    /// Whether a login maps to `admin` of all clusters, which has the rights of an administrator's key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_administrator: bool,
    /// Whether this is a console's cookie, which can be exchanged for one with another role of the same login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_switch: bool,
    /// The inline session policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    /// The managed session policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) policy_arns: Vec<String>,
    /// Session tags, which override the role's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// The keys of the tags that a chained session inherits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) transitive_tag_keys: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) source_identity: Option<String>,
    /// The condition keys of the web identity that assumed the role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) identity_keys: BTreeMap<String, Vec<String>>,
}

/// The identity and the expiry time of temporary credentials. Tokens issued by earlier Berth releases must stay
/// readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    /// The id of the access key that created the credentials. Revoking that key invalidates them. Empty for a task or a
    /// web identity.
    pub(crate) parent: String,
    /// The task that the credentials belong to. They become invalid when the task stops, and act as the task unless a
    /// role is assumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<TaskRole>,
    /// The login of a person. The credentials end with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) login: Option<Login>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) assumed: Option<RoleSession>,
    pub(crate) until_unix_ms: i64,
    /// The value of `aws:TokenIssueTime`. `None` if the claims stand for a long-term key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) issued_unix_ms: Option<i64>,
}

/// The decrypted contents of a session token.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenPayload {
    #[serde(flatten)]
    pub(super) claims: Claims,
    /// The secret that requests are signed with.
    pub(super) secret: String,
}

// === impl RoleSession ===

impl RoleSession {
    /// Whether the session has session policies.
    pub(crate) fn has_policies(&self) -> bool {
        self.policy.is_some() || !self.policy_arns.is_empty()
    }
}

/// The longest lifetime of temporary credentials. Source: `GetSessionToken`, 36 hours.
pub(super) const LONGEST_MS: i64 = 36 * 3_600_000;

/// The prefix of temporary access key ids. The ids of long-term keys begin with `BK`.
const PREFIX: &str = "BKT";

/// Issues temporary credentials with the given claims.
pub(super) fn issue(key: &SealingKey, claims: Claims, entropy: &Entropy) -> TemporaryCredentials {
    let access_key_id = format!("{PREFIX}{:016X}", entropy.u128() >> 64);
    let mut secret = [0; 30];
    entropy.fill(&mut secret);
    let opened = TokenPayload { claims, secret: URL_SAFE_NO_PAD.encode(secret) };
    let text = serde_json::to_string(&opened).expect("the claims are always serialisable as JSON");
    let token = URL_SAFE_NO_PAD.encode(key.seal(&access_key_id, &text, entropy));
    TemporaryCredentials { access_key_id, secret: opened.secret, token }
}

/// Decrypts a session token. Returns `None` unless this installation issued it for `access_key_id`.
pub(super) fn decrypt_token(key: &SealingKey, access_key_id: &str, token: &str) -> Option<TokenPayload> {
    let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
    serde_json::from_str(&key.unseal(access_key_id, &sealed)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_only_for_its_own_access_key_id() {
        let (key, entropy) = (SealingKey::from_hex(&"a".repeat(64)).unwrap(), Entropy::seeded(1));
        let claims = Claims { parent: "BKADMIN".to_owned(), until_unix_ms: 1_000, ..Claims::default() };
        let made = issue(&key, claims.clone(), &entropy);
        let opened = decrypt_token(&key, &made.access_key_id, &made.token).unwrap();
        assert_eq!(opened.claims, claims);
        assert_eq!(opened.secret, made.secret);
        assert_eq!(decrypt_token(&key, "BKT0", &made.token), None);
        assert_eq!(decrypt_token(&key, &made.access_key_id, "nonsense"), None);
        assert_ne!(issue(&key, claims.clone(), &entropy).secret, made.secret);
    }

    #[test]
    fn a_token_of_the_previous_version_is_read() {
        let text = r#"{"parent":"BK1","assumed":{"role":"ci","role_id":null,"session":"s"},"secret":"x","until_unix_ms":5}"#;
        let opened: TokenPayload = serde_json::from_str(text).unwrap();
        let assumed =
            RoleSession { role: "ci".to_owned(), session: "s".to_owned(), ..RoleSession::default() };
        let claims = Claims {
            parent: "BK1".to_owned(),
            assumed: Some(assumed),
            until_unix_ms: 5,
            ..Claims::default()
        };
        assert_eq!(opened, TokenPayload { claims, secret: "x".to_owned() });
    }
}
