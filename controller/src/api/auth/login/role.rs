//! Turns a login session into a role session, and checks that the login still grants that role.

use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_types::iam::login::Session;
use berth_types::iam::preset::{CLUSTER_TAG, Preset, REGION_TAG};
use berth_types::iam::stored_issuer;
use berth_types::iam::trust::WebIdentity;
use berth_validation::iam::login::provider;
use serde::{Deserialize, Serialize};

use crate::api::auth::{Claims, RoleSession};

/// Source: STS API, `AssumeRole.RoleSessionName`.
const SESSION_NAME_CHARS: usize = 64;

/// The login that temporary credentials come from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Login {
    /// The id of the stored session.
    pub(crate) id: String,
    /// The person's name.
    pub(crate) name: String,
    /// The provider's permanent id of the person.
    pub(crate) subject: String,
    /// The label of the mapping that the person selected.
    pub(crate) role: String,
}

/// Returns the claims of a session with the role `label`, or with its default role if `label` is empty.
pub(crate) fn claims(session: &Session, label: &str, view: &Installation) -> Result<Claims, ApiError> {
    let (provider, name) = (provider(view)?, &session.name);
    let denied = |text: String| ApiError::new(Exception::AccessDenied, text);
    let mapping = provider.mapping(session, label).ok_or_else(|| {
        denied(match provider.roles(session).as_slice() {
            [] => format!(
                "{name} has no role: no group in the claim `{}` is mapped to one.",
                provider.groups_claim
            ),
            roles => format!("{name} does not have that role. Available roles: {}", roles.join(", ")),
        })
    })?;
    let role = view.role(&mapping.role_name());
    let role = role.ok_or_else(|| denied(format!("The role {} no longer exists.", mapping.role_name())))?;
    let issuer = stored_issuer(&provider.issuer);
    let claims = [("sub", &session.subject), ("aud", &provider.client_id)]
        .map(|(key, it)| (key.to_owned(), vec![it.clone()]));
    let identity =
        WebIdentity { provider: &view.scope().identity_provider(issuer), issuer, claims: claims.into() };
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "+=,.@-".contains(it);
    let mut assumed = RoleSession {
        role: role.name.clone(),
        role_id: Some(role.id.clone()),
        session: name
            .chars()
            .take(SESSION_NAME_CHARS)
            .map(|it| if is_allowed(it) { it } else { '_' })
            .collect(),
        is_restricted: true,
        is_administrator: mapping.preset() == Some(Preset::Admin) && mapping.cluster.is_none(),
        identity_keys: identity.session_keys(),
        ..RoleSession::default()
    };
    if let Some(cluster) = &mapping.cluster {
        let region = mapping.region.clone().unwrap_or_else(|| view.scope().region.clone());
        assumed.tags = [(CLUSTER_TAG.to_owned(), cluster.clone()), (REGION_TAG.to_owned(), region)].into();
        // Another role's policies need not read the tags, so a session policy confines it to the cluster.
        if mapping.preset().is_none() {
            assumed.policy_arns.extend(Preset::Admin.policy_arn(true, view.scope()));
        }
    }
    Ok(Claims {
        assumed: Some(assumed),
        login: Some(Login {
            id: session.id.clone(),
            name: name.clone(),
            subject: session.subject.clone(),
            role: mapping.label(),
        }),
        issued_unix_ms: Some(session.created_at.unix_ms()),
        until_unix_ms: session.expires_at.unix_ms(),
        ..Claims::default()
    })
}

// === impl Login ===

impl Login {
    /// Whether the session is active, and one of the person's groups still maps to the role.
    pub(crate) fn is_current(&self, view: &Installation, now: Timestamp) -> bool {
        view.login_provider().zip(view.login_sessions().get(&self.id)).is_some_and(|(provider, session)| {
            provider.is_active(session, now) && provider.mapping(session, &self.role).is_some()
        })
    }
}
