//! Validates the `authenticate-oidc` action. Source: ELB API, `AuthenticateOidcActionConfig`.
//!
//! A request passes through [`seal_secrets`] first, so validation sees only ciphertexts.

use berth_proto::elb::v2 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;
use berth_types::elbv2::limits::LOGIN_TEXT_BYTES;
use berth_types::elbv2::login::config;

/// The action's `Type` in the API.
pub(super) const TYPE: &str = "authenticate-oidc";

/// The default and the longest session.
const SESSION_S: i64 = 604_800;
const EXTRA_PARAMETERS: usize = 10;
/// A browser allows 4,096 bytes for a cookie's name and value, and proxies use 4,000 for the value.
const COOKIE_NAME_BYTES: usize = 90;
/// The parameters of an authorization request that the load balancer decides.
const OWN_PARAMETERS: [&str; 8] = [
    "response_type",
    "client_id",
    "redirect_uri",
    "scope",
    "state",
    "nonce",
    "code_challenge",
    "code_challenge_method",
];

/// Replaces each client secret with its ciphertext, in hexadecimal.
pub fn seal_secrets(actions: &mut [pb::Action], seal: impl Fn(&str) -> Vec<u8>) -> Result<(), ApiError> {
    for config in actions.iter_mut().filter_map(|action| action.authenticate_oidc_config.as_mut()) {
        if let Some(secret) = config.client_secret.take().filter(|secret| !secret.is_empty()) {
            check_text("ClientSecret", &secret)?;
            config.client_secret = Some(hex::encode(seal(&secret)));
        }
    }
    Ok(())
}

/// Returns the sealed client secret to store with the actions `given`. `known` are the current actions and their secret.
pub(super) fn secret(
    given: &[pb::Action],
    known: Option<(&[pb::Action], &[u8])>,
) -> Result<Vec<u8>, ApiError> {
    let Some(given) = config(given) else { return Ok(Vec::new()) };
    let known = known.and_then(|(actions, secret)| Some((config(actions)?, secret)));
    let text = match (&given.client_secret, given.use_existing_client_secret(), known) {
        (Some(sealed), false, _) => {
            return hex::decode(sealed).map_err(|_| ApiError::invalid("ClientSecret is not sealed"));
        }
        (None, true, Some((known, secret))) if known.token_endpoint == given.token_endpoint => {
            return Ok(secret.to_vec());
        }
        // Otherwise anyone who may change the rule could have its secret sent to their own server.
        (None, true, Some(_)) => "ClientSecret must be specified when TokenEndpoint changes",
        (Some(_), true, _) => "ClientSecret and UseExistingClientSecret cannot both be specified",
        (None, ..) => "ClientSecret must be specified, unless a change sets UseExistingClientSecret",
    };
    Err(ApiError::new(Exception::InvalidLoadBalancerAction, text))
}

pub(super) fn check_protocol(protocol: &str) -> Result<(), ApiError> {
    if protocol == "HTTPS" {
        return Ok(());
    }
    let text = "Actions of type 'authenticate-oidc' are supported only on HTTPS listeners";
    Err(ApiError::new(Exception::InvalidLoadBalancerAction, text))
}

/// Returns the action with its defaults, and without its client secret.
pub(super) fn parse(action: &pb::Action, protocol: &str) -> Result<pb::Action, ApiError> {
    check_protocol(protocol)?;
    let mut config = action.authenticate_oidc_config.clone().unwrap_or_default();
    (config.client_secret, config.use_existing_client_secret) = (None, None);
    config.session_timeout.get_or_insert(SESSION_S);
    for (field, default) in [
        (&mut config.session_cookie_name, "AWSELBAuthSessionCookie"),
        (&mut config.scope, "openid"),
        (&mut config.on_unauthenticated_request, "authenticate"),
    ] {
        if field.as_deref().is_none_or(str::is_empty) {
            *field = Some(default.to_owned());
        }
    }
    check_provider(&config)?;
    check_session(&config)?;
    let (r#type, order) = (action.r#type.clone(), action.order);
    Ok(pb::Action { r#type, order, authenticate_oidc_config: Some(config), ..pb::Action::default() })
}

fn check_provider(config: &pb::AuthenticateConfig) -> Result<(), ApiError> {
    if config.user_pool_arn.is_some()
        || config.user_pool_client_id.is_some()
        || config.user_pool_domain.is_some()
    {
        return Err(ApiError::invalid("AuthenticateOidcConfig has no user pool"));
    }
    for (name, url) in [
        ("Issuer", config.issuer()),
        ("AuthorizationEndpoint", config.authorization_endpoint()),
        ("TokenEndpoint", config.token_endpoint()),
        ("UserInfoEndpoint", config.user_info_endpoint()),
    ] {
        check_text(name, url)?;
        let has_host = http_url::parse(url).is_some_and(|it| {
            it.scheme == "https" && !it.authority.is_empty() && !it.authority.contains('@')
        });
        if !has_host || !url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
            return Err(ApiError::invalid(format!(
                "{name} must be an https URL without a user or a fragment"
            )));
        }
    }
    check_text("ClientId", config.client_id())?;
    check_text("Scope", config.scope())?;
    let extra = &config.authentication_request_extra_params;
    if extra.len() > EXTRA_PARAMETERS || OWN_PARAMETERS.iter().any(|name| extra.contains_key(*name)) {
        return Err(ApiError::invalid(format!(
            "AuthenticationRequestExtraParams can have at most {EXTRA_PARAMETERS} entries, and none of {}",
            OWN_PARAMETERS.join(", ")
        )));
    }
    extra.iter().try_for_each(|(name, value)| check_text("An extra parameter", &format!("{name}{value}")))
}

fn check_session(config: &pb::AuthenticateConfig) -> Result<(), ApiError> {
    let name = config.session_cookie_name();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_plain || name.len() > COOKIE_NAME_BYTES {
        return Err(ApiError::invalid(format!(
            "SessionCookieName can have at most {COOKIE_NAME_BYTES} letters, digits, hyphens, underscores and dots"
        )));
    }
    if !(1..=SESSION_S).contains(&config.session_timeout()) {
        return Err(ApiError::invalid(format!("SessionTimeout must be from 1 to {SESSION_S} seconds")));
    }
    if !["authenticate", "allow", "deny"].contains(&config.on_unauthenticated_request()) {
        return Err(ApiError::invalid("OnUnauthenticatedRequest must be authenticate, allow or deny"));
    }
    Ok(())
}

pub(crate) fn check_text(name: &str, text: &str) -> Result<(), ApiError> {
    if (1..=LOGIN_TEXT_BYTES).contains(&text.len()) && !text.contains(char::is_control) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{name} must have 1 to {LOGIN_TEXT_BYTES} bytes, and no control characters"
    )))
}
