//! Single sign-on: the identity provider that people log in with, and their sessions (docs/design/authentication.md).
//!
//! A session stores a person's groups, not their roles, so a changed mapping applies to it at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::iam::limits::LOGIN_GRACE;
use crate::iam::preset::Preset;

/// The feature level of single sign-on.
pub const LEVEL: u32 = 22;
/// The associated data of the sealed client secret.
pub const SECRET_SUBJECT: &str = "login client secret";
/// The IAM path of the roles that are created for viewers, deployers and administrators.
pub const PATH: &str = "/berth/login/";

/// The provider, and the sessions by id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    pub provider: Option<Arc<Provider>>,
    pub sessions: NameMap<Arc<Session>>,
}

/// An OpenID Connect provider, and the client that is registered with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    pub issuer: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub user_info_endpoint: Option<String>,
    pub device_endpoint: Option<String>,
    /// Whether its redirects have the parameter `iss` (RFC 9207).
    pub announces_issuer: bool,
    /// Whether it accepts the client secret only in the form, not with HTTP Basic.
    pub posts_secret: bool,
    pub client_id: String,
    /// Empty for a public client.
    pub sealed_secret: Vec<u8>,
    /// The scopes, separated by spaces.
    pub scope: String,
    pub groups_claim: String,
    /// The first mapping that matches is a person's default.
    pub mappings: Vec<Mapping>,
    pub console_urls: Vec<String>,
    pub session_s: u32,
    pub refresh_s: u32,
    pub generation: Generation,
}

/// Gives a role to the members of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mapping {
    pub group: String,
    /// The name of a [`Preset`], or `role/NAME`.
    pub role: String,
    /// `None` means all clusters.
    pub cluster: Option<String>,
    /// The cluster's region. `None` is the home region.
    pub region: Option<String>,
}

/// A person's login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: String,
    pub subject: String,
    pub name: String,
    /// Those of the person's groups that had a mapping at the last refresh.
    pub groups: BTreeSet<String>,
    /// Empty if the provider issued no refresh token. The id is its associated data.
    pub sealed_refresh_token: Vec<u8>,
    pub created_at: Timestamp,
    /// When the provider last accepted the person.
    pub refreshed_at: Timestamp,
    pub expires_at: Timestamp,
    pub refresh_error: Option<String>,
}

/// A change of the provider or its sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores the provider's next generation. Another issuer or client ends all sessions.
    PutProvider(Box<Provider>),
    /// Removes the provider and all sessions.
    DeleteProvider,
    /// Adds a session, if the provider is still the one that accepted the person.
    OpenSession {
        issuer: String,
        client_id: String,
        session: Box<Session>,
    },
    /// Replaces a session, unless it has ended.
    UpdateSession(Box<Session>),
    EndSessions(Vec<String>),
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.provider.is_none()
    }

    /// Returns the ciphertext of the client secret or of a refresh token, by its associated data.
    pub fn sealed_mut(&mut self, subject: &str) -> Option<&mut Vec<u8>> {
        if subject == SECRET_SUBJECT {
            return Some(&mut Arc::make_mut(self.provider.as_mut()?).sealed_secret);
        }
        Some(&mut Arc::make_mut(self.sessions.get_mut(subject)?).sealed_refresh_token)
    }

    /// Returns every ciphertext with its associated data.
    pub fn sealed(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let tokens = self.sessions.values().map(|it| (it.id.as_str(), it.sealed_refresh_token.as_slice()));
        tokens.chain(self.provider.iter().map(|it| (SECRET_SUBJECT, it.sealed_secret.as_slice())))
    }
}

// === impl Provider ===

impl Provider {
    pub fn is_client(&self, issuer: &str, client_id: &str) -> bool {
        self.issuer == issuer && self.client_id == client_id
    }

    /// Returns the mapping that gives a session the role `label`, or its default role if `label` is empty.
    pub fn mapping(&self, session: &Session, label: &str) -> Option<&Mapping> {
        self.mappings
            .iter()
            .find(|it| session.groups.contains(&it.group) && (label.is_empty() || it.label() == label))
    }

    /// Returns the labels of the roles that a session may use.
    pub fn roles(&self, session: &Session) -> Vec<String> {
        let matching = self.mappings.iter().filter(|it| session.groups.contains(&it.group));
        matching.map(Mapping::label).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the scopes for the login of an application. Dex, which is recognised by its endpoints, keeps one refresh
    /// token for each person. If an application got one, that would end the person's other sessions.
    pub fn application_scope(&self) -> String {
        let below = |path: &str| format!("{}/{path}", self.issuer.trim_end_matches('/'));
        let is_dex = self.authorization_endpoint == below("auth")
            && self.device_endpoint == Some(below("device/code"));
        self.scope
            .split(' ')
            .filter(|scope| !is_dex || *scope != "offline_access")
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns when a session is due for its next refresh.
    pub fn refresh_at(&self, session: &Session) -> Timestamp {
        session.refreshed_at.plus(Duration::from_secs(self.refresh_s.into()))
    }

    /// Whether a session may make calls. One whose refresh is long overdue is suspended until a refresh succeeds.
    pub fn is_active(&self, session: &Session, now: Timestamp) -> bool {
        now < session.expires_at.min(self.refresh_at(session).plus(LOGIN_GRACE))
    }
}

// === impl Mapping ===

impl Mapping {
    /// Returns the name by which a person selects the role: `ROLE[:CLUSTER[@REGION]]`.
    pub fn label(&self) -> String {
        match (&self.cluster, &self.region) {
            (None, _) => self.role.clone(),
            (Some(cluster), None) => format!("{}:{cluster}", self.role),
            (Some(cluster), Some(region)) => format!("{}:{cluster}@{region}", self.role),
        }
    }

    pub fn preset(&self) -> Option<Preset> {
        Preset::named(&self.role)
    }

    /// Returns the name of the IAM role. All clusters share a preset's role, and session tags name the cluster.
    pub fn role_name(&self) -> String {
        match (self.role.strip_prefix("role/"), &self.cluster) {
            (Some(name), _) => name.to_owned(),
            (None, Some(_)) => format!("sso-cluster-{}", self.role),
            (None, None) => format!("sso-{}", self.role),
        }
    }
}
