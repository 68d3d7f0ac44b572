//! Outbound identity federation: the installation as an OpenID Connect issuer, and the AWS role that a role names.
//!
//! The key set always lists the next keys beside the current ones. A copy that was published before a rotation
//! therefore verifies the tokens from before and after it.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::core::error::ApiError;
use crate::core::id::Generation;
use crate::core::time::Timestamp;

pub const LEVEL: u32 = 22;
/// The associated data of the encrypted private keys.
pub const SEAL_CONTEXT: &str = "federation signing key";
/// The paths of the two public documents, below the issuer's URL.
pub const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
pub const KEY_SET_PATH: &str = "/.well-known/jwks.json";
/// The audience of the tokens that are exchanged for AWS's credentials.
pub const AUDIENCE: &str = "sts.amazonaws.com";
/// The tag with which a role names an AWS role.
pub const ROLE_TAG: &str = "berth:aws-role";
const SESSION_TAG: &str = "berth:aws-session-seconds";
/// Every AWS role allows the shortest of these sessions. Source: IAM API, `CreateRole.MaxSessionDuration`.
const SESSION_S: std::ops::RangeInclusive<u32> = 3_600..=43_200;
/// How long a key is listed before and after its use. It covers the longest token, caches of an hour, and clock skew.
pub const OVERLAP: Duration = Duration::from_secs(65 * 60);

/// The issuer's settings and keys. Disabling keeps both, so that trust policies and published documents stay valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Federation {
    pub is_enabled: bool,
    /// The issuer's URL, without a trailing slash.
    pub issuer: String,
    /// The URL of the STS at which tokens are exchanged, or empty.
    pub sts_endpoint: String,
    /// The keys that sign, one for each algorithm.
    pub current: Vec<SigningKey>,
    /// The keys that sign after the next rotation.
    pub next: Vec<SigningKey>,
    /// The keys that signed before the last rotation, without their private parts.
    pub previous: Vec<SigningKey>,
    pub rotated_at: Option<Timestamp>,
    pub generation: Generation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    pub id: String,
    pub algorithm: Algorithm,
    /// The members of the JWK that make up the public key.
    pub public: BTreeMap<String, String>,
    /// The encrypted private key: PKCS #8 in base64.
    pub sealed: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    Rs256,
    Es384,
}

/// The AWS role whose credentials the tasks of a role get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AwsRole<'a> {
    pub arn: &'a str,
    pub session_s: u32,
    partition: &'a str,
    account: &'a str,
}

// === impl Federation ===

impl Federation {
    /// Returns the discovery document, with the members that AWS requires of an identity provider.
    pub fn discovery_document(&self) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": format!("{}{KEY_SET_PATH}", self.issuer),
            "claims_supported": ["aud", "exp", "iat", "iss", "jti", "sub"],
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": Algorithm::ALL.map(Algorithm::name),
        })
    }

    pub fn key_set(&self, now: Timestamp) -> Value {
        let keys: Vec<Value> = self.listed_keys(now).map(|(key, _)| key.jwk()).collect();
        json!({ "keys": keys })
    }

    pub fn describe(&self, now: Timestamp) -> pb::FederationSettings {
        let keys = self.listed_keys(now).map(|(key, status)| pb::FederationKey {
            id: key.id.clone(),
            algorithm: key.algorithm.name().to_owned(),
            status: status.to_owned(),
        });
        pb::FederationSettings {
            enabled: self.is_enabled,
            issuer: self.issuer.clone(),
            sts_endpoint: self.sts_endpoint.clone(),
            keys: keys.collect(),
            rotated_at: self.rotated_at.map(Timestamp::to_message),
            discovery_document: self.discovery_document().to_string(),
            key_set: self.key_set(now).to_string(),
        }
    }

    /// Returns the trust policy with which `target` accepts the tokens of the role `subject`, and no others.
    pub fn trust_policy(&self, subject: &str, target: &AwsRole<'_>) -> Value {
        let place = super::stored_issuer(&self.issuer);
        let provider = format!("arn:{}:iam::{}:oidc-provider/{place}", target.partition, target.account);
        let claims = BTreeMap::from([(format!("{place}:aud"), AUDIENCE), (format!("{place}:sub"), subject)]);
        json!({
            "Version": "2012-10-17",
            "Statement": [{
                "Effect": "Allow",
                "Principal": {"Federated": provider},
                "Action": super::trust::ACTION,
                "Condition": {"StringEquals": claims},
            }],
        })
    }

    /// Whether tokens from before the last rotation can still be valid.
    pub fn is_overlapping(&self, now: Timestamp) -> bool {
        self.rotated_at.is_some_and(|at| now < at.plus(OVERLAP))
    }

    fn listed_keys(&self, now: Timestamp) -> impl Iterator<Item = (&SigningKey, &'static str)> {
        let previous: &[SigningKey] = if self.is_overlapping(now) { &self.previous } else { &[] };
        [(self.current.as_slice(), "CURRENT"), (self.next.as_slice(), "NEXT"), (previous, "PREVIOUS")]
            .into_iter()
            .flat_map(|(keys, status)| keys.iter().map(move |key| (key, status)))
    }
}

// === impl SigningKey ===

impl SigningKey {
    pub fn jwk(&self) -> Value {
        let public = self.public.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        public.chain([("kid", self.id.as_str()), ("alg", self.algorithm.name()), ("use", "sig")]).collect()
    }
}

// === impl Algorithm ===

impl Algorithm {
    pub const ALL: [Self; 2] = [Self::Rs256, Self::Es384];

    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Es384 => "ES384",
        }
    }
}

// === impl AwsRole ===

impl<'a> AwsRole<'a> {
    /// Returns the AWS role that the tags of a role name, if any.
    pub fn of(tags: &'a BTreeMap<String, String>) -> Result<Option<Self>, ApiError> {
        let (least, most) = (*SESSION_S.start(), *SESSION_S.end());
        let session_s = tags.get(SESSION_TAG).map_or(Some(least), |text| text.parse().ok());
        let session_s = session_s.filter(|seconds| SESSION_S.contains(seconds)).ok_or_else(|| {
            ApiError::invalid(format!("The tag {SESSION_TAG} must be between {least} and {most}."))
        })?;
        let Some(arn) = tags.get(ROLE_TAG) else { return Ok(None) };
        let is_account = |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_role = |text: &str| text.starts_with("role/") && !text.ends_with('/') && !text.contains(' ');
        let parts: Vec<&str> = arn.splitn(6, ':').collect();
        match parts[..] {
            ["arn", partition, "iam", "", account, role] if is_account(account) && is_role(role) => {
                Ok(Some(Self { arn, session_s, partition, account }))
            }
            _ => Err(ApiError::invalid(format!(
                "The tag {ROLE_TAG} must be the ARN of a role, such as arn:aws:iam::111122223333:role/web."
            ))),
        }
    }
}
