//! An API call, and how its audit record is filled in.

use std::sync::Arc;

use berth_proto::schema::Message;
use berth_types::core::arn::Scope;
use berth_types::iam::access_key::Role;
use bytes::Bytes;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::super::auth::Principal;
use super::super::edge::RequestId;
use super::super::error::aws_exception_of;
use super::cloudtrail::{Identity, Record};
use super::decoded::Decoded;
use super::limits::{
    CALL_BYTES, FAILED_PARAMETERS_BYTES, FAILED_RESOURCES, PARAMETERS_BYTES, RESOURCES, TEXT_BYTES,
};
use super::operation::{Kind, Operation, event_source};
use super::record::{RecordedCheck, Verdict};
use super::redact::{self, HIDDEN};
use super::resource;
use super::secrets::CallerSecrets;
use super::source::Source;

/// The details of an API call from which its audit record is built.
pub(super) struct Call {
    pub(super) subject: Subject,
    pub(super) source: Source,
    pub(super) principal: Option<Principal>,
    /// The access key id that an unauthenticated caller claimed to have.
    pub(super) claimed_key: Option<String>,
    /// The call's region. `None` means the installation's home region.
    pub(super) region: Option<String>,
    pub(super) request_id: Option<RequestId>,
    pub(super) time_ms: i64,
    pub(super) checks: Vec<RecordedCheck>,
    /// The encoded request, with its secrets not yet redacted. `None` if it was not read or is too large.
    pub(super) request: Option<Bytes>,
    pub(super) response: Option<Bytes>,
    pub(super) failure: Option<Failure>,
    pub(super) secrets: Option<Arc<CallerSecrets>>,
}

/// The operation or other occurrence that an audit record describes.
pub(super) enum Subject {
    Operation(&'static Operation),
    /// The caller failed authentication before its operation was known.
    Unknown,
    ConsoleLogin,
    /// A successful `berth login`.
    Login,
    /// A summary event in which the audit trail reports the events that it did not record.
    NotRecorded(Value),
}

/// Why a call failed.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    code: String,
    message: String,
    is_denial: bool,
    /// Whether the error message is known not to quote any value that the audit record redacts.
    is_safe: bool,
}

/// Returns the name of a verdict in audit records.
pub(super) const fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Allowed => "Allowed",
        Verdict::Denied => "Denied",
        Verdict::WouldDeny => "WouldDeny",
    }
}

/// Truncates a string to at most [`TEXT_BYTES`].
pub(super) fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES)]
}

/// Returns a principal's short name: `role/NAME` or `user/NAME`.
pub(super) fn principal_name(principal: &Principal, scope: &Scope) -> String {
    let arn = principal.arn(scope);
    match session(&arn) {
        Some((role, _)) => format!("role/{role}"),
        None => format!("user/{}", user_name(principal, &arn)),
    }
}

/// The name in the ARN of a user or a role.
pub(super) fn last_segment(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or_default()
}

/// Returns whether a principal is one of Berth's own processes: an agent, a proxy or a controller.
pub(super) fn is_internal(principal: &Principal) -> bool {
    matches!(principal.role, Role::Agent | Role::Proxy | Role::Peer)
}

fn user_name<'a>(principal: &'a Principal, arn: &'a str) -> &'a str {
    if is_internal(principal) { &principal.access_key_id } else { last_segment(arn) }
}

/// The role and the session in the ARN of an assumed role.
fn session(arn: &str) -> Option<(&str, &str)> {
    arn.split_once(":assumed-role/")?.1.split_once('/')
}

fn decode<'a>(kind: &'static Message, message: Option<&'a Bytes>) -> Option<Decoded<'a>> {
    Decoded::of(kind, message?)
}

// === impl Failure ===

impl Failure {
    pub(super) fn of(status: &Status) -> Self {
        let refused = aws_exception_of(status);
        let is_denial = matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated);
        let is_safe = refused.name == "AccessDeniedException";
        Self { code: refused.name, message: refused.message, is_denial, is_safe }
    }

    pub(super) fn cancelled() -> Self {
        let message = "The client disconnected before the response. The request may have taken effect.";
        Self {
            code: "RequestCancelled".to_owned(),
            message: message.to_owned(),
            is_denial: false,
            is_safe: true,
        }
    }

    /// Returns an authentication failure with a fixed message, because the message for a wrong signature can quote the
    /// request's headers.
    pub(super) fn unauthenticated(code: String) -> Self {
        Self { code, message: "Failed authentication".to_owned(), is_denial: true, is_safe: true }
    }
}

// === impl Call ===

impl Call {
    pub(super) fn new(operation: Option<&'static Operation>, source: Source) -> Self {
        Self {
            subject: operation.map_or(Subject::Unknown, Subject::Operation),
            source,
            principal: None,
            claimed_key: None,
            region: None,
            request_id: None,
            time_ms: 0,
            checks: Vec::new(),
            request: None,
            response: None,
            failure: None,
            secrets: CallerSecrets::current(),
        }
    }

    /// Removes the caller's secrets from the error and the checks, before they are truncated or noted as activity.
    pub(super) fn mask_outcome(&mut self) {
        let Some(secrets) = &self.secrets else { return };
        let checks = self.checks.iter_mut().flat_map(|(_, check)| [&mut check.resource, &mut check.reason]);
        for text in checks.chain(self.failure.as_mut().map(|failure| &mut failure.message)) {
            *text = secrets.mask.replace(text, HIDDEN);
        }
    }

    fn operation(&self) -> Option<&'static Operation> {
        if let Subject::Operation(operation) = self.subject { Some(operation) } else { None }
    }

    fn has_check(&self, verdict: Verdict) -> bool {
        self.checks.iter().any(|(_, check)| check.verdict == verdict)
    }

    /// Returns whether the call failed for lack of credentials or permissions.
    pub(super) fn is_denial(&self) -> bool {
        matches!(self.subject, Subject::NotRecorded(_))
            || self
                .failure
                .as_ref()
                .is_some_and(|failure| failure.is_denial || self.has_check(Verdict::Denied))
    }

    /// Returns whether the call failed with an error that even a caller without permissions can provoke. Recording such
    /// calls is rate-limited.
    pub(super) fn is_rejected(&self) -> bool {
        self.failure.is_some() && (self.is_denial() || !self.has_check(Verdict::Allowed))
    }

    /// Returns whether the call may be an audit event, judging without decoding its request.
    pub(super) fn may_be_event(&self) -> bool {
        self.is_denial() || self.operation().is_none_or(|operation| operation.kind.may_be_event())
    }

    /// Returns the call's approximate size in the queue, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let checks = self.checks.iter().map(|(_, check)| 100 + check.resource.len() + check.reason.len());
        let messages = self.request.iter().chain(&self.response).map(Bytes::len);
        let failure = self.failure.iter().map(|failure| failure.message.len());
        CALL_BYTES + checks.chain(messages).chain(failure).sum::<usize>()
    }

    /// Builds the call's CloudTrail record, or returns `None` if its request shows that it is not an audit event.
    pub(super) fn record<'a>(&'a self, scope: &'a Scope, event_id: &'a str) -> Option<Record<'a>> {
        let operation = self.operation();
        let request = operation.and_then(|operation| decode(operation.input, self.request.as_ref()));
        if !self.is_denial() && operation.zip(request.as_ref()).is_some_and(is_exempt) {
            return None;
        }
        let response = operation.and_then(|operation| decode(operation.output, self.response.as_ref()));
        let (source, name, kind) = match &self.subject {
            Subject::Operation(it) => (event_source(it.package), it.name, "AwsApiCall"),
            Subject::Unknown => (event_source(""), "Authenticate", "AwsApiCall"),
            Subject::Login => (event_source(""), "Login", "AwsApiCall"),
            Subject::ConsoleLogin => ("signin.amazonaws.com".to_owned(), "ConsoleLogin", "AwsConsoleSignIn"),
            Subject::NotRecorded(_) => (event_source(""), "EventsNotRecorded", "AwsServiceEvent"),
        };
        let time = prost_types::Timestamp { seconds: self.time_ms.div_euclid(1_000), nanos: 0 };
        let user_agent = self.source.user_agent.as_ref().and_then(|agent| agent.to_str().ok());
        let response_elements =
            response.as_ref().map(|response| redact::bounded(redact::response(response), PARAMETERS_BYTES));
        let mut record = Record {
            event_version: "1.08",
            user_identity: self.identity(scope),
            event_time: time.to_string(),
            event_source: source,
            event_name: name,
            aws_region: self.region.as_ref().unwrap_or(&scope.region),
            source_ip_address: self.source.address,
            user_agent: user_agent.map(truncated),
            response_elements: response_elements.unwrap_or_default(),
            request_id: self.request_id.as_ref().map(RequestId::as_str),
            event_id,
            read_only: operation.is_some_and(|operation| operation.kind.is_read_only()),
            resources: self.resources(request.as_ref(), response.as_ref()).into(),
            event_type: kind,
            management_event: true,
            recipient_account_id: &scope.account,
            event_category: "Management",
            ..Record::default()
        };
        self.add_request(request.as_ref(), &mut record);
        self.add_details(&mut record);
        if let Some(secrets) = &self.secrets {
            for member in
                [&mut record.request_parameters, &mut record.response_elements, &mut record.resources]
            {
                redact::mask(member, &secrets.mask);
            }
        }
        Some(record)
    }

    /// Adds the request parameters and the error to a record. The error message is hidden if it could quote a redacted
    /// parameter.
    fn add_request<'a>(&'a self, request: Option<&Decoded<'_>>, record: &mut Record<'a>) {
        let redacted = request.map(redact::request);
        let may_quote_secret = redacted.as_ref().is_none_or(|redacted| redacted.hides);
        if let Some(failure) = &self.failure {
            let is_shown = failure.is_safe || !may_quote_secret;
            record.error_code = Some(&failure.code);
            record.error_message = Some(if is_shown { truncated(&failure.message) } else { HIDDEN });
        }
        let bytes = if self.failure.is_some() { FAILED_PARAMETERS_BYTES } else { PARAMETERS_BYTES };
        match redacted {
            Some(redacted) => record.request_parameters = redact::bounded(redacted.parameters, bytes),
            None if self.operation().is_some() && !self.is_denial() => {
                record.request_parameters = json!({ "omitted": true });
            }
            None => {}
        }
    }

    fn add_details<'a>(&'a self, record: &mut Record<'a>) {
        match &self.subject {
            Subject::ConsoleLogin => {
                let result = if self.failure.is_some() { "Failure" } else { "Success" };
                record.response_elements = json!({ "ConsoleLogin": result });
            }
            Subject::NotRecorded(details) => record.service_event_details = Some(details),
            Subject::Operation(_) | Subject::Login | Subject::Unknown => {}
        }
        if self.source.is_console {
            record.session_credential_from_console = Some("true");
        }
        if let Some(role) = self.checks.iter().find_map(|(role, _)| role.as_deref()) {
            record.additional_event_data["role"] = last_segment(role).into();
        }
        let checks = self.checks.iter().map(|(_, check)| check);
        let not_allowed = checks.filter(|check| check.verdict != Verdict::Allowed).take(FAILED_RESOURCES);
        let not_allowed: Vec<Value> = not_allowed
            .map(|check| {
                let (resource, verdict) = (truncated(&check.resource), verdict(check.verdict));
                json!({ "action": check.action, "resource": resource, "verdict": verdict })
            })
            .collect();
        if !not_allowed.is_empty() {
            record.additional_event_data["notAllowed"] = not_allowed.into();
        }
    }

    fn identity<'a>(&'a self, scope: &'a Scope) -> Identity<'a> {
        let Some(principal) = &self.principal else {
            return match &self.subject {
                Subject::NotRecorded(_) => {
                    Identity { kind: "AWSService", invoked_by: Some("berth"), ..Identity::default() }
                }
                _ => Identity {
                    kind: "Unknown",
                    access_key_id: self.claimed_key.as_deref(),
                    ..Identity::default()
                },
            };
        };
        let arn = principal.arn(scope);
        let mut identity = Identity { account_id: Some(&scope.account), ..Identity::default() };
        if let Some((role, session)) = session(&arn) {
            identity.kind = "AssumedRole";
            identity.principal_id = Some(format!("{role}:{session}"));
            identity.session_context = json!({ "sessionIssuer": { "type": "Role", "userName": role } });
        } else {
            identity.kind = if is_internal(principal) { "Host" } else { "IAMUser" };
            identity.principal_id = Some(user_name(principal, &arn).to_owned());
            identity.user_name = identity.principal_id.clone();
        }
        // A person keeps their name when they assume another role with a session name of their choice.
        if let Some((login, (role, _))) = principal.login().zip(session(&arn)) {
            identity.principal_id = Some(format!("{role}:{}", login.name));
            identity.user_name = Some(login.name.as_str().to_owned());
            identity.on_behalf_of = json!({ "userId": login.subject });
            identity.credential_id = Some(login.id.as_str());
        }
        // For tasks and federated sessions, `access_key_id` holds their role's ARN instead of a key id.
        if !principal.access_key_id.starts_with("arn:") {
            identity.access_key_id = Some(&principal.access_key_id);
        }
        Identity { arn: Some(arn), ..identity }
    }

    fn resources(&self, request: Option<&Decoded<'_>>, response: Option<&Decoded<'_>>) -> Vec<Value> {
        let checked = self.checks.iter().map(|(_, check)| check.resource.clone());
        let returned = response.map(resource::returned).unwrap_or_default();
        let all = returned.into_iter().chain(checked).chain(request.and_then(resource::access_key));
        let is_one = |name: &String| {
            name.starts_with("arn:") && !name.contains('*') || resource::is_access_key_id(name)
        };
        let most = if self.failure.is_some() { FAILED_RESOURCES } else { RESOURCES };
        let mut names = Vec::new();
        for name in all.filter(is_one) {
            if names.len() < most && !names.contains(&name) {
                names.push(name);
            }
        }
        names.iter().map(|name| resource::entry(truncated(name))).collect()
    }
}

/// Returns whether a request is exempt from auditing: its operation is audited only when it decrypts or changes data,
/// and this request does neither.
fn is_exempt((operation, request): (&Operation, &Decoded<'_>)) -> bool {
    match operation.kind {
        Kind::ParameterRead => {
            request.get("with_decryption").is_none_or(|value| value.as_scalar() == Some(&Value::Bool(false)))
        }
        Kind::ChangeWith(field) => request.get(field).is_none(),
        Kind::Change | Kind::SecretRead | Kind::Read | Kind::Routine => false,
    }
}
