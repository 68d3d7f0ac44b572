//! Validates the login of a service, and that the service has no entrance without it.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::host_port;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::limits::LOGIN_GROUPS;

use crate::Admission;
use crate::elbv2::login::check_text;

/// Returns the login to store. It stays unless a request disables it, so a client that does not know it cannot remove it.
pub(super) fn resolve(
    given: Option<&pb::GatewayConnectorLogin>,
    (key, definition): (&ServiceKey, &TaskDefinition),
    view: &State,
    admission: &Admission,
) -> Result<Option<pb::GatewayConnectorLogin>, ApiError> {
    let known = view.gateways().routes_of(key).find_map(|route| route.connector.login.as_ref());
    let Some(login) = given.or(known).filter(|login| login.enabled != Some(false)) else { return Ok(None) };
    if login.groups.len() > LOGIN_GROUPS {
        return Err(ApiError::invalid(format!("A login can admit at most {LOGIN_GROUPS} groups.")));
    }
    login.groups.iter().try_for_each(|group| check_text("A group", group))?;
    if definition.definition.network_mode() != pb::NetworkMode::Awsvpc
        || host_port::is_used(&definition.definition)
    {
        return Err(ApiError::invalid(
            "A login needs the network mode awsvpc and no host port, which would bypass it.",
        ));
    }
    if known.is_none() && admission.installation.application_provider().is_none() {
        return Err(ApiError::invalid(
            "A login needs an identity provider with a client secret. An administrator sets one with `berth sso configure`.",
        ));
    }
    Ok(Some(pb::GatewayConnectorLogin { enabled: Some(true), groups: login.groups.clone() }))
}

/// Checks that a service with a login has only the load balancers of its gateway routes.
pub(crate) fn check_balancers(
    key: &ServiceKey,
    all: &[pb::LoadBalancer],
    view: &State,
) -> Result<(), ApiError> {
    let has_login =
        view.gateways().routes_of(key).any(|it| it.connector.login.is_some() && it.is_used_by(all));
    if has_login && !view.user_balancers(key, all).is_empty() {
        return Err(ApiError::invalid(
            "A service with a login cannot have published ports or other load balancers, which would bypass it.",
        ));
    }
    Ok(())
}
