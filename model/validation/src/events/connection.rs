//! Validates the requests for EventBridge connections. Their parameters are encrypted before they are proposed to the
//! log, and no response contains a secret value.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::arn::{Scope, uuid};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;
use berth_types::core::wire::Wire;
use berth_types::events::limits::SETTINGS_BYTES;
use berth_types::events::{Command, Connection};
use prost::Message as _;

use super::{check_name, invalid, page_of};
use crate::{Accepted, Admission};

/// The state that every EventBridge connection reports. No other state occurs, because Berth does not contact an
/// endpoint before the first delivery.
const AUTHORIZED: &str = "AUTHORIZED";

/// Headers that users cannot set, because they describe the HTTP connection or the framing of a request.
const RESERVED_HEADERS: [&str; 8] =
    ["connection", "content-length", "expect", "host", "te", "trailer", "transfer-encoding", "upgrade"];

/// Encrypts and decrypts secrets with the controller's encryption key.
pub trait Sealer {
    /// Encrypts `value`, with `subject` as the associated data.
    fn seal(&self, subject: &str, value: &str) -> Vec<u8>;
    /// Decrypts a value that was encrypted for `subject`.
    fn unseal(&self, subject: &str, sealed: &[u8]) -> Result<String, ApiError>;
}

/// Decrypts and returns all parameters of a connection, including its secrets.
pub fn decrypt_parameters(
    connection: &Connection,
    sealer: &dyn Sealer,
) -> Result<pb::ConnectionAuthParameters, ApiError> {
    let text = sealer.unseal(&Connection::associated_data(&connection.name), &connection.sealed)?;
    let parameters =
        STANDARD.decode(text).ok().and_then(|bytes| pb::ConnectionAuthParameters::decode(&*bytes).ok());
    parameters.ok_or_else(|| {
        ApiError::new(Exception::Server, "The stored parameters of the connection are damaged.")
    })
}

/// Validates CreateConnection.
pub fn create(
    request: &pb::CreateConnectionRequest,
    sealer: &dyn Sealer,
    region: &State,
    admission: &mut Admission,
) -> Accepted<pb::CreateConnectionResponse> {
    let name = request.name();
    check_name("Name", name, 64)?;
    if region.events.connections.contains_key(name) {
        return Err(ApiError::new(
            Exception::ResourceAlreadyExists,
            format!("Connection {name} already exists."),
        ));
    }
    let parameters = request.auth_parameters.clone().unwrap_or_default();
    check(request.authorization_type(), &parameters)?;
    let connection = Connection {
        name: name.to_owned(),
        id: uuid(admission.ids.number()),
        generation: 1,
        description: request.description.clone(),
        authorization_type: request.authorization_type().to_owned(),
        sealed: seal(name, &parameters, sealer),
        public: redact(parameters),
        created_at: admission.now,
        updated_at: admission.now,
    };
    let pb::Connection { connection_arn, connection_state, creation_time, last_modified_time, .. } =
        render(&connection, region);
    let response =
        pb::CreateConnectionResponse { connection_arn, connection_state, creation_time, last_modified_time };
    Ok((response, Command::PutConnection(Box::new(connection)).into()))
}

/// Validates UpdateConnection. Fields that the request omits are unchanged.
pub fn update(
    request: &pb::UpdateConnectionRequest,
    sealer: &dyn Sealer,
    region: &State,
    admission: &mut Admission,
) -> Accepted<pb::UpdateConnectionResponse> {
    let known = view::connection(request.name(), region)?;
    let kind = request.authorization_type.clone().unwrap_or_else(|| known.authorization_type.clone());
    let mut parameters = decrypt_parameters(known, sealer)?;
    if kind != known.authorization_type {
        let invocation_http_parameters = parameters.invocation_http_parameters;
        parameters = pb::ConnectionAuthParameters { invocation_http_parameters, ..Default::default() };
    }
    if let Some(new) = &request.auth_parameters {
        merge(&mut parameters, new);
    }
    check(&kind, &parameters)?;
    let connection = Connection {
        generation: known.generation + 1,
        description: request.description.clone().or_else(|| known.description.clone()),
        authorization_type: kind,
        sealed: seal(&known.name, &parameters, sealer),
        public: redact(parameters),
        updated_at: admission.now,
        ..known.clone()
    };
    let shown = render(&connection, region);
    let response = pb::UpdateConnectionResponse {
        connection_arn: shown.connection_arn,
        connection_state: shown.connection_state,
        creation_time: shown.creation_time,
        last_modified_time: shown.last_modified_time,
        last_authorized_time: shown.last_authorized_time,
    };
    Ok((response, Command::PutConnection(Box::new(connection)).into()))
}

/// Validates DeleteConnection. API destinations that use the connection become inactive.
pub fn delete(
    request: &pb::DeleteConnectionRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::DeleteConnectionResponse> {
    let known = view::connection(request.name(), region)?;
    let shown = render(known, region);
    let response = pb::DeleteConnectionResponse {
        connection_arn: shown.connection_arn,
        connection_state: Some("DELETING".to_owned()),
        creation_time: shown.creation_time,
        last_modified_time: shown.last_modified_time,
        last_authorized_time: shown.last_authorized_time,
    };
    Ok((response, Command::DeleteConnection(known.name.clone()).into()))
}

/// Returns the result of DescribeConnection. No secret exists at its `SecretArn`, but the CDK needs the ARN for an IAM
/// policy.
pub fn describe(
    request: &pb::DescribeConnectionRequest,
    region: &State,
) -> Result<pb::DescribeConnectionResponse, ApiError> {
    let known = view::connection(request.name(), region)?;
    let shown = render(known, region);
    let Scope { partition, region, account } = region.scope();
    let secret = format!("secret:events!connection/{}/{}", known.name, known.id);
    Ok(pb::DescribeConnectionResponse {
        connection_arn: shown.connection_arn,
        name: shown.name,
        description: known.description.clone(),
        connection_state: shown.connection_state,
        authorization_type: shown.authorization_type,
        secret_arn: Some(format!("arn:{partition}:secretsmanager:{region}:{account}:{secret}")),
        auth_parameters: Some(known.public.to_owned_message()),
        creation_time: shown.creation_time,
        last_modified_time: shown.last_modified_time,
        last_authorized_time: shown.last_authorized_time,
    })
}

/// Returns the result of ListConnections.
pub fn list(
    request: &pb::ListConnectionsRequest,
    region: &State,
) -> Result<pb::ListConnectionsResponse, ApiError> {
    let is_state = matches!(request.connection_state(), "" | AUTHORIZED);
    let all = region
        .events
        .connections
        .values()
        .filter(|it| is_state && it.name.starts_with(request.name_prefix()));
    let page = page_of(all, (request.next_token.as_deref(), request.limit), |it| it.name.clone())?;
    let connections = page.items.into_iter().map(|it| render(it, region)).collect();
    Ok(pb::ListConnectionsResponse { connections, next_token: page.next_token })
}

/// Validates an HTTP header. The error message does not include the header's value, which may be a secret.
pub(super) fn check_header(name: &str, value: &str) -> Result<(), ApiError> {
    let is_token = |it: u8| it.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&it);
    if name.is_empty() || !name.bytes().all(is_token) || value.chars().any(|it| it.is_control() && it != '\t')
    {
        return Err(invalid(format!("The header {name:?} has a character that HTTP does not allow.")));
    }
    if RESERVED_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name)) {
        return Err(invalid(format!("The header {name} cannot be set.")));
    }
    Ok(())
}

/// Validates an HTTP or HTTPS URL. The error message does not include the URL, which may be a secret.
pub(super) fn check_url(field: &str, url: &str) -> Result<(), ApiError> {
    let authority = http_url::parse(url).map_or("", |parts| parts.authority);
    let is_of_host = |it: u8| it.is_ascii_alphanumeric() || b".-_:[]".contains(&it);
    let is_of_url = |it: u8| it.is_ascii_graphic() && !b"\"#<>\\^`".contains(&it);
    if authority.is_empty() || !authority.bytes().all(is_of_host) || !url.bytes().all(is_of_url) {
        return Err(invalid(format!(
            "{field} must be an http or https URL, without a user name or a fragment."
        )));
    }
    Ok(())
}

fn check(kind: &str, all: &pb::ConnectionAuthParameters) -> Result<(), ApiError> {
    if all.encoded_len() > SETTINGS_BYTES {
        return Err(invalid(format!("AuthParameters exceed {SETTINGS_BYTES} bytes.")));
    }
    let required = match (
        kind,
        &all.basic_auth_parameters,
        &all.api_key_auth_parameters,
        &all.oauth_parameters,
    ) {
        ("BASIC", Some(it), None, None) => [("Username", it.username()), ("Password", it.password())],
        ("API_KEY", None, Some(it), None) => {
            check_header(it.api_key_name(), it.api_key_value())?;
            [("ApiKeyName", it.api_key_name()), ("ApiKeyValue", it.api_key_value())]
        }
        ("OAUTH_CLIENT_CREDENTIALS", None, None, Some(it)) => {
            check_url("AuthorizationEndpoint", it.authorization_endpoint())?;
            if !matches!(it.http_method(), "GET" | "POST" | "PUT") {
                return Err(invalid("OAuthParameters.HttpMethod must be GET, POST or PUT."));
            }
            let client = it.client_parameters.as_ref();
            let (id, secret) = client.map(|it| (it.client_id(), it.client_secret())).unwrap_or_default();
            [("ClientID", id), ("ClientSecret", secret)]
        }
        _ => {
            return Err(invalid(
                "AuthorizationType must be BASIC, API_KEY or OAUTH_CLIENT_CREDENTIALS, and AuthParameters must have \
                 the parameters of that type only.",
            ));
        }
    };
    if let Some((name, _)) = required.iter().find(|(_, value)| value.is_empty()) {
        return Err(invalid(format!("{name} is required.")));
    }
    let oauth = all.oauth_parameters.as_ref().and_then(|it| it.oauth_http_parameters.as_ref());
    let mut headers = all.invocation_http_parameters.iter().chain(oauth).flat_map(|it| &it.header_parameters);
    headers.try_for_each(|it| check_header(it.key(), it.value()))
}

/// Merges `new` into `all` as Protocol Buffers merges messages, except that lists of parameters are replaced instead of
/// appended to.
fn merge(all: &mut pb::ConnectionAuthParameters, new: &pb::ConnectionAuthParameters) {
    if new.invocation_http_parameters.is_some() {
        all.invocation_http_parameters = None;
    }
    if let (Some(old), Some(new)) = (&mut all.oauth_parameters, &new.oauth_parameters)
        && new.oauth_http_parameters.is_some()
    {
        old.oauth_http_parameters = None;
    }
    all.merge(&*new.encode_to_vec()).expect("the message was just encoded");
}

fn seal(name: &str, all: &pb::ConnectionAuthParameters, sealer: &dyn Sealer) -> Vec<u8> {
    sealer.seal(&Connection::associated_data(name), &STANDARD.encode(all.encode_to_vec()))
}

fn redact(mut all: pb::ConnectionAuthParameters) -> Wire<pb::ConnectionAuthParameters> {
    all.basic_auth_parameters.iter_mut().for_each(|it| it.password = None);
    all.api_key_auth_parameters.iter_mut().for_each(|it| it.api_key_value = None);
    let oauth = all.oauth_parameters.as_mut().and_then(|oauth| {
        oauth.client_parameters.iter_mut().for_each(|it| it.client_secret = None);
        oauth.oauth_http_parameters.as_mut()
    });
    for http in all.invocation_http_parameters.iter_mut().chain(oauth) {
        let lists =
            [&mut http.header_parameters, &mut http.query_string_parameters, &mut http.body_parameters];
        lists.into_iter().flatten().filter(|it| it.is_value_secret()).for_each(|it| it.value = None);
    }
    Wire::new(all)
}

fn render(connection: &Connection, region: &State) -> pb::Connection {
    pb::Connection {
        connection_arn: Some(connection.arn(region.scope())),
        name: Some(connection.name.clone()),
        connection_state: Some(AUTHORIZED.to_owned()),
        authorization_type: Some(connection.authorization_type.clone()),
        creation_time: Some(connection.created_at.to_message()),
        last_modified_time: Some(connection.updated_at.to_message()),
        last_authorized_time: Some(connection.updated_at.to_message()),
    }
}
