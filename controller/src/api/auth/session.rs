//! Temporary credentials: an access key that ends by itself.
//!
//! Nothing is stored of them. The token holds the secret and the end, sealed under the key that all controllers share,
//! so any controller can check any of them; an end to the key they were made with is an end to them all.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use berth_process::entropy::Entropy;
use serde::{Deserialize, Serialize};

use super::{SealingKey, TaskRole};

/// What a holder gets.
pub(crate) struct Temporary {
    /// What the holder names itself by.
    pub(crate) access_key_id: String,
    /// What requests are signed with.
    pub(crate) secret: String,
    /// What goes with every request.
    pub(crate) token: String,
}

/// A role that somebody assumed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assumed {
    /// Its name.
    pub(crate) role: String,
    /// Its id, if it is in IAM. The session ends when that role is deleted.
    pub(crate) role_id: Option<String>,
    /// The name that its holder gave the session.
    pub(crate) session: String,
    /// Whether the session has only what policies allow, even if the role has none or is in audit mode.
    #[serde(default)]
    pub(crate) is_restricted: bool,
    /// Whether a service of the controller holds it. No token is issued for such a session.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_service: bool,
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
}

/// Whom temporary credentials act for, and until when. Tokens of earlier versions must stay readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    /// The key that they end with. Empty for a task or a web identity.
    pub(crate) parent: String,
    /// The task that they end with. They act for it unless a role is assumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<TaskRole>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) assumed: Option<Assumed>,
    pub(crate) until_unix_ms: i64,
}

/// What a token says.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Opened {
    #[serde(flatten)]
    pub(super) claims: Claims,
    /// What requests are signed with.
    pub(super) secret: String,
}

// === impl Assumed ===

impl Assumed {
    /// Whether the session has session policies.
    pub(crate) fn has_policies(&self) -> bool {
        self.policy.is_some() || !self.policy_arns.is_empty()
    }
}

/// Of a key that is good for as long as it exists, ids begin with `BK`; of one that ends, with this.
const PREFIX: &str = "BKT";

/// New credentials.
pub(super) fn issue(key: &SealingKey, claims: Claims, entropy: &Entropy) -> Temporary {
    let access_key_id = format!("{PREFIX}{:016X}", entropy.u128() >> 64);
    let mut secret = [0; 30];
    entropy.fill(&mut secret);
    let opened = Opened { claims, secret: URL_SAFE_NO_PAD.encode(secret) };
    let text = serde_json::to_string(&opened).expect("texts and a number have a JSON form");
    let token = URL_SAFE_NO_PAD.encode(key.seal(&access_key_id, &text, entropy));
    Temporary { access_key_id, secret: opened.secret, token }
}

/// What the token says, if it was made here and for this access key id.
pub(super) fn open(key: &SealingKey, access_key_id: &str, token: &str) -> Option<Opened> {
    let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
    serde_json::from_str(&key.unseal(access_key_id, &sealed)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_opens_for_its_own_key_only() {
        let (key, entropy) = (SealingKey::from_hex(&"a".repeat(64)).unwrap(), Entropy::seeded(1));
        let claims = Claims { parent: "BKADMIN".to_owned(), until_unix_ms: 1_000, ..Claims::default() };
        let made = issue(&key, claims.clone(), &entropy);
        let opened = open(&key, &made.access_key_id, &made.token).unwrap();
        assert_eq!(opened.claims, claims);
        assert_eq!(opened.secret, made.secret);
        assert_eq!(open(&key, "BKT0", &made.token), None);
        assert_eq!(open(&key, &made.access_key_id, "nonsense"), None);
        assert_ne!(issue(&key, claims.clone(), &entropy).secret, made.secret);
    }

    #[test]
    fn a_token_of_the_previous_version_is_read() {
        let text = r#"{"parent":"BK1","assumed":{"role":"ci","role_id":null,"session":"s"},"secret":"x","until_unix_ms":5}"#;
        let opened: Opened = serde_json::from_str(text).unwrap();
        let assumed = Assumed { role: "ci".to_owned(), session: "s".to_owned(), ..Assumed::default() };
        let claims =
            Claims { parent: "BK1".to_owned(), task: None, assumed: Some(assumed), until_unix_ms: 5 };
        assert_eq!(opened, Opened { claims, secret: "x".to_owned() });
    }
}
