//! The API's error table: maps every failure to a gRPC status code and an AWS exception name.
//!
//! Every error carries the name of an AWS exception as the `reason` of a `google.rpc.ErrorInfo`. Clients can therefore
//! distinguish errors without parsing messages, and the AWS JSON endpoint needs no separate table. Retryable errors
//! also carry a `google.rpc.RetryInfo`.

use std::collections::HashMap;

use berth_process::token;
use berth_raft::unavailable::Unavailable;
use berth_state::command::Rejection;
use berth_types::core::error::{ApiError, Exception, Kind};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::ProposeError;
use crate::limits::RETRY_DELAY;

/// The `domain` of every `google.rpc.ErrorInfo`.
const DOMAIN: &str = "berth.ecs";

/// Cloud Map's not-found exceptions, which have HTTP status 404.
const CLOUD_MAP_NOT_FOUND: [Exception; 5] = [
    Exception::DiscoveryNamespaceNotFound,
    Exception::DiscoveryNameNotFound,
    Exception::DiscoveryInstanceNotFound,
    Exception::CustomHealthNotFound,
    Exception::OperationNotFound,
];

/// The `ErrorInfo` metadata key that lists the conflicting resources of a ConflictException, as comma-separated ARNs.
const RESOURCE_IDS: &str = "resourceIds";

/// AWS exception names for errors that are raised outside the model crate.
pub(crate) const UNKNOWN_OPERATION: &str = "UnknownOperationException";
pub(crate) const SERIALIZATION: &str = "SerializationException";
pub(crate) const TOO_LARGE: &str = "RequestEntityTooLargeException";
pub(crate) const INVALID_PARAMETER: &str = Exception::InvalidParameter.name();
pub(crate) const INVALID_METRIC: &str = Exception::InvalidParameterValue.name();
pub(crate) const METRIC_LIMIT: &str = Exception::AlarmLimitExceeded.name();
pub(crate) const THROTTLING: &str = Exception::Throttling.name();

/// The error message for a write whose outcome is unknown.
const UNKNOWN_RESULT: &str = "\
    The result of this request is unknown: it may have been applied, or may still be. Describe the \
     resource before retrying; a request with a clientToken can be retried safely.";

/// The reason why an API call failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request was rejected with an AWS exception.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// Authentication failed.
    #[error(transparent)]
    Unauthenticated(#[from] Unauthenticated),
    /// The leader, a quorum or an agent is unreachable.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The command could not be proposed, or the state machine rejected it.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command was committed, but this controller has not applied it yet.
    #[error("The request succeeded, but this controller is too far behind to return the result.")]
    NotYetApplied,
    /// The command was applied, but the resource was deleted before the response was rendered.
    #[error("The request succeeded, but {0} was deleted before it could be returned.")]
    DeletedConcurrently(&'static str),
}

/// The reason why authentication failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unauthenticated {
    #[error("The access key {0} is not known to this cluster.")]
    UnknownKey(String),
    #[error("The secret of access key {0} cannot be decrypted: this controller has a different sealing key.")]
    Unreadable(String),
    /// The temporary credentials have expired or were revoked.
    #[error("The security token included in the request is expired")]
    SessionExpired,
    /// The bearer token is missing or invalid.
    #[error("The request was rejected: {0}.")]
    Token(#[from] token::Error),
    /// The call reached a layer that needs a principal without having been authenticated.
    #[error("The request carries no principal.")]
    NoPrincipal,
}

// === impl Error ===

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(rejection) => api_error_status(&rejection),
            Error::Unauthenticated(reason) => unauthenticated(&reason),
            Error::Unavailable(Unavailable(_)) => {
                retry_later(Code::Unavailable, Exception::Server.name(), &error)
            }
            Error::Propose(error) => propose_error_status(&error),
            Error::NotYetApplied => retry_later(Code::Unavailable, Exception::Server.name(), &error),
            Error::DeletedConcurrently(_) => status(Code::Aborted, Exception::Server.name(), &error),
        }
    }
}

fn api_error_status(rejection: &ApiError) -> Status {
    let (code, name) = (code_of(rejection.exception), rejection.exception.name());
    if rejection.exception == Exception::Throttling {
        return retry_later(code, name, rejection);
    }
    let resource_ids = (!rejection.resource_ids.is_empty()).then(|| rejection.resource_ids.join(","));
    let metadata: HashMap<String, String> =
        resource_ids.into_iter().map(|ids| (RESOURCE_IDS.to_owned(), ids)).collect();
    Status::with_error_details(
        code,
        rejection.to_string(),
        ErrorDetails::with_error_info(name, DOMAIN, metadata),
    )
}

fn code_of(exception: Exception) -> Code {
    match exception.kind() {
        Kind::AlreadyExists => Code::AlreadyExists,
        Kind::DeadlineExceeded => Code::DeadlineExceeded,
        Kind::FailedPrecondition => Code::FailedPrecondition,
        Kind::Internal => Code::Internal,
        Kind::InvalidArgument => Code::InvalidArgument,
        Kind::NotFound => Code::NotFound,
        Kind::PermissionDenied => Code::PermissionDenied,
        Kind::ResourceExhausted => Code::ResourceExhausted,
        Kind::Unimplemented => Code::Unimplemented,
    }
}

fn unauthenticated(reason: &Unauthenticated) -> Status {
    let name = match reason {
        Unauthenticated::Token(token::Error::Missing) | Unauthenticated::NoPrincipal => {
            "MissingAuthenticationTokenException"
        }
        Unauthenticated::Token(token::Error::Malformed | token::Error::Invalid(_)) => {
            "IncompleteSignatureException"
        }
        Unauthenticated::Token(
            token::Error::Signature | token::Error::NotYetValid { .. } | token::Error::Lifetime { .. },
        ) => "InvalidSignatureException",
        Unauthenticated::Token(token::Error::Expired { .. }) | Unauthenticated::SessionExpired => {
            "ExpiredTokenException"
        }
        Unauthenticated::UnknownKey(_) => "UnrecognizedClientException",
        Unauthenticated::Unreadable(_) => return status(Code::Internal, Exception::Server.name(), reason),
    };
    status(Code::Unauthenticated, name, reason)
}

fn propose_error_status(error: &ProposeError) -> Status {
    let server = Exception::Server.name();
    match error {
        ProposeError::Rejected(rejection) => rejected(rejection),
        ProposeError::Unknown => status(Code::DeadlineExceeded, server, UNKNOWN_RESULT),
        ProposeError::NoLeader | ProposeError::ClockSetBack => {
            retry_later(Code::Unavailable, server, Unavailable(error.to_string()))
        }
        ProposeError::Overloaded => throttled(),
        ProposeError::TooNew => {
            let message =
                "This feature requires a newer version on some controllers. Upgrade all controllers.";
            status(Code::FailedPrecondition, Exception::Client.name(), message)
        }
        ProposeError::DiskFull(directory) => {
            let message = format!("The controller's disk is full. Free some space for {directory}.");
            status(Code::Internal, server, message)
        }
        ProposeError::TooLarge { bytes } => {
            let message = format!("The request is too large: the resulting change is {bytes} bytes.");
            status(Code::InvalidArgument, Exception::InvalidParameter.name(), message)
        }
    }
}

/// Converts a command's rejection into a gRPC status, once retries have not helped. The request either lost too many
/// races with concurrent writes, or hit a bug.
fn rejected(rejection: &Rejection) -> Status {
    let lost = |what: &str| {
        let message = format!("{what} was modified concurrently. Try again.");
        retry_later(Code::Aborted, Exception::Client.name(), message)
    };
    match rejection {
        Rejection::Refused(refusal) => api_error_status(refusal),
        Rejection::Stale { .. } => lost("The service"),
        Rejection::RevisionTaken { .. } => {
            let message = "Too many concurrent attempts to create a new revision of the specified family.";
            retry_later(Code::Aborted, Exception::Client.name(), message)
        }
        Rejection::Gone { kind, id } => lost(&format!("The {kind} {id}")),
        Rejection::AddressesTaken { .. } => lost("The task network"),
        Rejection::Malformed(_) => status(Code::Internal, Exception::Server.name(), rejection),
    }
}

/// Builds a status whose `ErrorInfo` has the exception name `reason`.
fn status(code: Code, reason: &str, message: impl ToString) -> Status {
    Status::with_error_details(code, message.to_string(), ErrorDetails::with_error_info(reason, DOMAIN, []))
}

/// Builds a retryable status, with an exception name and a `RetryInfo`.
fn retry_later(code: Code, reason: &str, message: impl ToString) -> Status {
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, []);
    details.set_retry_info(Some(RETRY_DELAY));
    Status::with_error_details(code, message.to_string(), details)
}

/// Returns the error for too many concurrent calls or streams.
pub(crate) fn throttled() -> Status {
    ApiError::new(Exception::Throttling, "Rate exceeded: too many concurrent requests.").into_status()
}

/// Returns the error for an access key that exceeds its rate limit.
pub(crate) fn key_throttled() -> Status {
    ApiError::new(Exception::Throttling, "Rate exceeded: too many requests for this access key.")
        .into_status()
}

/// Returns the error for a `WatchEvents` client that read too slowly and missed events.
pub(crate) fn lagged() -> Status {
    status(
        Code::DataLoss,
        Exception::Server.name(),
        "Events were dropped because the client read them too slowly. Open the stream again.",
    )
}

/// The error of a watch that cannot continue without a gap.
pub(crate) fn cursor_expired() -> Status {
    let message = "The changes after the cursor are no longer available. Watch again without a cursor.";
    status(Code::OutOfRange, "CursorExpiredException", message)
}

/// The error for settings that do not fit the service that they name. The CLI reports it as a usage error.
pub(crate) fn invalid_settings(message: impl ToString) -> Status {
    status(Code::InvalidArgument, "InvalidSettingsException", message)
}

/// Adds an exception name to an error that tonic generated without one.
pub(crate) fn with_reason(bare: &Status) -> Status {
    let (reason, message) = match bare.code() {
        Code::Unimplemented => (UNKNOWN_OPERATION, "Unknown operation."),
        Code::OutOfRange => (Exception::InvalidParameter.name(), bare.message()),
        // tonic reports a message that it could not decode as `Internal`.
        Code::Internal => (SERIALIZATION, bare.message()),
        _ => (Exception::Server.name(), bare.message()),
    };
    let code = if reason == SERIALIZATION { Code::InvalidArgument } else { bare.code() };
    status(code, reason, message)
}

/// The AWS exception in a gRPC status, for clients of the AWS protocols.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AwsException {
    /// The name of the AWS exception.
    pub(crate) name: String,
    /// The human-readable message.
    pub(crate) message: String,
    /// The ARNs of the conflicting resources.
    pub(crate) resource_ids: Vec<String>,
}

/// Extracts the AWS exception from a gRPC status.
pub(crate) fn aws_exception_of(status: &Status) -> AwsException {
    let reason = status.get_details_error_info();
    let ids = reason.as_ref().and_then(|reason| reason.metadata.get(RESOURCE_IDS));
    AwsException {
        resource_ids: ids.map(|ids| ids.split(',').map(str::to_owned).collect()).unwrap_or_default(),
        name: reason.map_or_else(|| Exception::Server.name().to_owned(), |reason| reason.reason),
        message: status.message().to_owned(),
    }
}

/// Returns the HTTP status for an exception name. As in ECS, client errors are 400 by default.
pub(crate) fn http_status(reason: &str) -> http::StatusCode {
    match reason {
        TOO_LARGE => http::StatusCode::PAYLOAD_TOO_LARGE,
        name if name == Exception::Server.name() => http::StatusCode::INTERNAL_SERVER_ERROR,
        // Cloud Map uses distinct HTTP statuses for its errors. Source: its API model, `httpStatusCode`.
        name if CLOUD_MAP_NOT_FOUND.iter().any(|missing| missing.name() == name) => {
            http::StatusCode::NOT_FOUND
        }
        name if name == Exception::AlarmNotFound.name() => http::StatusCode::NOT_FOUND,
        name if name == Exception::DiscoveryInUse.name() => http::StatusCode::CONFLICT,
        _ => http::StatusCode::BAD_REQUEST,
    }
}

/// Converts an error, such as a validation error of the model, into the gRPC status that a handler returns.
pub(crate) trait IntoStatus {
    fn into_status(self) -> Status;
}

impl<E: Into<Error>> IntoStatus for E {
    fn into_status(self) -> Status {
        Status::from(self.into())
    }
}
