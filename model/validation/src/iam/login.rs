//! Validates the settings of single sign-on.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use berth_proto::admin::v1 as pb;
use berth_proto::iam::v1::CreateRoleRequest;
use berth_state::command::Command;
use berth_state::ecs::view::name::new_cluster;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::iam::limits::{LOGIN_CONSOLE_URLS, LOGIN_MAPPINGS};
use berth_types::iam::login::{self, Mapping, Provider};
use berth_types::iam::{self, stored_issuer};
use serde_json::Value;
use url::Url;

use super::{check_quota, create_role, role};
use crate::{Accepted, Admission};

const TEXT_BYTES: usize = 1_024;
const SESSION_S: RangeInclusive<u32> = 900..=30 * 86_400;
const DEFAULT_SESSION_S: u32 = 12 * 3_600;
const REFRESH_S: RangeInclusive<u32> = 1..=3_600;
const DEFAULT_REFRESH_S: u32 = 300;

/// The scopes that are requested besides `openid`, if the provider lists them.
const SCOPES: [&str; 4] = ["email", "profile", "groups", "offline_access"];

/// The trust policy of the presets' roles, which only a mapping grants.
const NO_TRUST: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":{"AWS":"*"},"Action":"sts:AssumeRole"}]}"#;

/// What the handler has fetched and encrypted for an `UpdateLoginProvider` request.
#[derive(Debug, Default)]
pub struct Prepared {
    /// The discovery document of the request's issuer.
    pub discovery: Value,
    pub sealed_secret: Option<Vec<u8>>,
    /// The region of the request. `None` is the home region.
    pub region: Option<String>,
}

/// Wraps a command of single sign-on for the log.
pub fn command(command: login::Command) -> Command {
    super::command(iam::command::Command::Login(command))
}

/// Returns the provider, or an error that says how to configure one.
pub fn provider(view: &Installation) -> Result<&Provider, ApiError> {
    let text = "Single sign-on is not configured. An administrator can set it up with `berth sso configure`.";
    view.login_provider().map(AsRef::as_ref).ok_or_else(|| ApiError::invalid(text))
}

/// Checks that `url` is an HTTPS URL without credentials or a fragment.
pub fn https_url(what: &str, url: &str) -> Result<String, ApiError> {
    let is_plain =
        |url: Url| url.username().is_empty() && url.password().is_none() && url.fragment().is_none();
    if url.starts_with("https://") && Url::parse(url).is_ok_and(is_plain) {
        return text(what, url);
    }
    Err(ApiError::invalid(format!("The {what} must be an https URL without credentials or a fragment.")))
}

/// Checks that the provider may redirect to `uri`. Applications behind the load balancer share the client, so the
/// provider accepts their URLs too, and they must not receive the code of a login to Berth.
pub fn check_redirect(uri: &str, provider: &Provider) -> Result<(), ApiError> {
    let port = uri.strip_prefix("http://127.0.0.1:").and_then(|rest| rest.strip_suffix("/callback"));
    let is_console =
        uri.strip_suffix("/console/").is_some_and(|base| provider.console_urls.iter().any(|it| it == base));
    if is_console || port.is_some_and(|port| port.parse::<u16>().is_ok()) {
        return Ok(());
    }
    Err(ApiError::invalid(
        "Single sign-on is not enabled for this address. An administrator can add it with `berth sso configure --console-url`.",
    ))
}

/// Validates an `UpdateLoginProvider` request. The command also creates the missing roles of presets.
pub fn update(
    request: &pb::UpdateLoginProviderRequest,
    prepared: &Prepared,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut provider = client(request, prepared, view)?;
    if let Some(scope) = &request.scope {
        provider.scope = text("scope", scope)?;
    }
    if !provider.scope.split(' ').any(|scope| scope == "openid") {
        return Err(ApiError::invalid("The scope must include openid."));
    }
    provider.groups_claim =
        text("groups claim", request.groups_claim.as_ref().unwrap_or(&provider.groups_claim))?;
    provider.session_s =
        seconds("session duration", request.session_seconds.unwrap_or(provider.session_s), SESSION_S)?;
    provider.refresh_s =
        seconds("refresh interval", request.refresh_seconds.unwrap_or(provider.refresh_s), REFRESH_S)?;
    check_quota("ConsoleUrls", request.console_urls.len(), LOGIN_CONSOLE_URLS)?;
    if !request.console_urls.is_empty() {
        provider.console_urls =
            request.console_urls.iter().map(|url| console_url(url)).collect::<Result<_, _>>()?;
    }
    if let Some(group) =
        request.remove_groups.iter().find(|group| provider.mappings.iter().all(|it| it.group != **group))
    {
        return Err(ApiError::invalid(format!("The group {group:?} has no mapping.")));
    }
    provider.mappings.retain(|it| !request.remove_groups.contains(&it.group));
    for given in &request.add_mappings {
        let added = mapping(given, prepared, view)?;
        if !provider.mappings.contains(&added) {
            provider.mappings.push(added);
        }
        check_quota("LoginMappings", provider.mappings.len(), LOGIN_MAPPINGS)?;
    }
    provider.generation += 1;
    let mut commands = missing_roles(&provider, view, admission)?;
    commands.push(command(login::Command::PutProvider(Box::new(provider))));
    Ok(((), Command::Together(commands)))
}

/// Returns the stored settings with the request's issuer and client.
fn client(
    request: &pb::UpdateLoginProviderRequest,
    prepared: &Prepared,
    view: &Installation,
) -> Result<Provider, ApiError> {
    let defaults = Provider {
        groups_claim: "groups".to_owned(),
        session_s: DEFAULT_SESSION_S,
        refresh_s: DEFAULT_REFRESH_S,
        ..Provider::default()
    };
    let before = view.login_provider().map_or(&defaults, |known| &**known);
    let mut provider = before.clone();
    if let Some(issuer) = &request.issuer {
        discover(&mut provider, issuer, &prepared.discovery)?;
    }
    if let Some(id) = &request.client_id {
        provider.client_id = text("client ID", id)?;
    }
    if provider.issuer.is_empty() || provider.client_id.is_empty() {
        return Err(ApiError::invalid("The issuer and the client ID are required."));
    }
    if request.client_secret().len() > TEXT_BYTES {
        return Err(ApiError::invalid(format!("The client secret has at most {TEXT_BYTES} bytes.")));
    }
    match &prepared.sealed_secret {
        Some(sealed) => provider.sealed_secret.clone_from(sealed),
        // The secret must not be sent to another provider.
        None if !before.is_client(&provider.issuer, &provider.client_id) => provider.sealed_secret.clear(),
        None => {}
    }
    Ok(provider)
}

/// Copies the endpoints from a discovery document (OpenID Connect Discovery, section 3).
fn discover(provider: &mut Provider, issuer: &str, document: &Value) -> Result<(), ApiError> {
    let required =
        |name: &str| https_url(&format!("provider's {name}"), document[name].as_str().unwrap_or_default());
    let optional = |name: &str| document[name].as_str().map(|_| required(name)).transpose();
    let lists = |name: &str, item: &str| document[name].as_array().map(|all| all.iter().any(|it| it == item));
    let named = required("issuer")?;
    if stored_issuer(&named) != stored_issuer(issuer) {
        return Err(ApiError::invalid(format!("The provider names another issuer: {named}")));
    }
    if named != provider.issuer {
        let listed =
            SCOPES.into_iter().filter(|scope| lists("scopes_supported", scope).unwrap_or(*scope != "groups"));
        // Keycloak issues refresh tokens anyway, and with `offline_access` it keeps no session for the next login.
        let is_keycloak = required("token_endpoint")?.ends_with("/protocol/openid-connect/token");
        let listed = listed.filter(|scope| !is_keycloak || *scope != "offline_access");
        provider.scope = ["openid"].into_iter().chain(listed).collect::<Vec<_>>().join(" ");
    }
    required("jwks_uri")?;
    provider.issuer = named;
    provider.authorization_endpoint = required("authorization_endpoint")?;
    provider.token_endpoint = required("token_endpoint")?;
    provider.user_info_endpoint = optional("userinfo_endpoint")?;
    provider.device_endpoint = optional("device_authorization_endpoint")?;
    provider.announces_issuer =
        document["authorization_response_iss_parameter_supported"].as_bool() == Some(true);
    provider.posts_secret =
        lists("token_endpoint_auth_methods_supported", "client_secret_basic") == Some(false);
    Ok(())
}

fn mapping(given: &pb::LoginMapping, prepared: &Prepared, view: &Installation) -> Result<Mapping, ApiError> {
    let cluster = (!given.cluster.is_empty()).then(|| new_cluster(Some(&given.cluster))).transpose()?;
    let region =
        if given.region.is_empty() { prepared.region.clone() } else { Some(text("region", &given.region)?) };
    let mapping = Mapping {
        group: text("group", &given.group)?,
        role: given.role.clone(),
        region: region.filter(|region| cluster.is_some() && *region != view.scope().region),
        cluster: cluster.map(|name| name.to_string()),
    };
    match given.role.strip_prefix("role/") {
        Some(name) if !role(Some(name), view)?.has_policies() => {
            Err(ApiError::invalid(format!("The role {name} has no policy. Attach one first.")))
        }
        None if mapping.preset().is_none() => {
            Err(ApiError::invalid("The role of a mapping must be viewer, deployer, admin or role/NAME."))
        }
        _ => Ok(mapping),
    }
}

fn missing_roles(
    provider: &Provider,
    view: &Installation,
    admission: &mut Admission,
) -> Result<Vec<Command>, ApiError> {
    let policy =
        |it: &Mapping| Some((it.role_name(), it.preset()?.policy_arn(it.cluster.is_some(), view.scope())));
    let administrator = || format!("arn:{}:iam::aws:policy/AdministratorAccess", view.scope().partition);
    let mut commands = Vec::new();
    for (name, policy) in provider.mappings.iter().filter_map(policy).collect::<BTreeMap<_, _>>() {
        if view.role(&name).is_some_and(|role| role.path == login::PATH) {
            continue;
        }
        let request = CreateRoleRequest {
            role_name: Some(name),
            path: Some(login::PATH.to_owned()),
            description: Some("Created by berth sso configure".to_owned()),
            assume_role_policy_document: Some(NO_TRUST.to_owned()),
            ..Default::default()
        };
        let (_, mut command) = create_role(&request, view, admission)?;
        if let Command::PutRole(role) = &mut command {
            role.attached.insert(policy.unwrap_or_else(administrator));
        }
        commands.push(command);
    }
    Ok(commands)
}

/// Returns a console's URL as a browser writes its origin.
fn console_url(given: &str) -> Result<String, ApiError> {
    let url = Url::parse(&text("console URL", given)?).ok();
    let url =
        url.filter(|url| matches!(url.scheme(), "http" | "https") && matches!(url.path(), "/" | "/console/"));
    let invalid = || ApiError::invalid("A console URL has the form https://HOST or https://HOST:PORT.");
    url.map(|url| url.origin().ascii_serialization()).ok_or_else(invalid)
}

fn text(what: &str, given: &str) -> Result<String, ApiError> {
    if (1..=TEXT_BYTES).contains(&given.len()) && !given.contains(char::is_control) {
        return Ok(given.to_owned());
    }
    Err(ApiError::invalid(format!(
        "The {what} must have 1 to {TEXT_BYTES} bytes, and no control characters."
    )))
}

fn seconds(what: &str, given: u32, range: RangeInclusive<u32>) -> Result<u32, ApiError> {
    if range.contains(&given) {
        return Ok(given);
    }
    Err(ApiError::invalid(format!(
        "The {what} must be between {} and {} seconds.",
        range.start(),
        range.end()
    )))
}
