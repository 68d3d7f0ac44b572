//! Converts a controller's gRPC error status to an exit code, a message and a hint.

use std::error::Error as _;

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{Exit, Failure};

/// The domain of the gRPC error details that Berth's controllers send. Their `reason` field holds the AWS exception
/// name.
const DOMAIN: &str = "berth.ecs";

/// The keys of the details that [`to_status`] adds.
const EXIT_CODE: &str = "exitCode";
const HINT: &str = "hint";

/// Lets a controller respond with the failure of calls that it made for its caller.
#[doc(hidden)]
pub fn to_status(failure: Failure) -> Status {
    let is_exception = |name: &str| {
        name.starts_with(char::is_uppercase) && name.chars().all(|it| it.is_ascii_alphabetic() || it == '.')
    };
    let parts =
        failure.message.strip_suffix(')').and_then(|it| it.rsplit_once(" (")).filter(|it| is_exception(it.1));
    let (message, exception) = parts.unwrap_or((&failure.message, "InvalidParameterException"));
    let code = match failure.exit {
        _ if AUTHENTICATION.contains(&exception) => Code::Unauthenticated,
        _ if exception.starts_with("AccessDenied") => Code::PermissionDenied,
        Exit::Unreachable => Code::Unavailable,
        Exit::TimedOut => Code::DeadlineExceeded,
        _ => Code::InvalidArgument,
    };
    let mut metadata =
        std::collections::HashMap::from([(EXIT_CODE.to_owned(), failure.exit.code().to_string())]);
    metadata.extend(failure.hint.map(|hint| (HINT.to_owned(), hint)));
    // The message travels in headers, whose size is limited.
    Status::with_error_details(
        code,
        format!("{message:.1500}"),
        tonic_types::ErrorDetails::with_error_info(exception, DOMAIN, metadata),
    )
}

/// Converts a gRPC status to a failure.
pub fn from_status(status: &Status) -> Failure {
    let reason = reason(status);
    let message = match (&reason, status.message()) {
        (Some(reason), "") => reason.clone(),
        (Some(reason), message) => format!("{message} ({reason})"),
        (None, "") => format!("the controller responded with {:?}", status.code()),
        (None, message) => message.to_owned(),
    };
    let failure = Failure::new(exit(status.code(), reason.as_deref()), message);
    if let Some(mut known) = status.get_details_error_info().map(|it| it.metadata)
        && let Some(code) = known.get(EXIT_CODE).and_then(|it| it.parse().ok())
    {
        return Failure { exit: Exit::of_failure(code), hint: known.remove(HINT), ..failure };
    }
    match hint_for(status.code(), reason.as_deref().unwrap_or_default(), status.message()) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Returns whether the request certainly reached no controller, so that resending it to a different controller is safe.
pub(crate) fn was_not_sent(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// Returns whether a stream ended because the connection or the controller failed, and not because of the request.
pub fn is_connection_loss(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Aborted | Code::Cancelled | Code::Internal | Code::Unavailable | Code::Unknown | Code::DataLoss
    ) && reason(status).is_none()
}

/// Returns whether a call was throttled. The gRPC code cannot tell, because an exceeded quota has the same code, and
/// does not end by itself.
pub(crate) fn is_throttled(status: &Status) -> bool {
    reason(status).is_some_and(|name| name == "ThrottlingException")
}

/// Returns the AWS exception name in a status, if it has one.
fn reason(status: &Status) -> Option<String> {
    let details = status.get_details_error_info()?;
    (details.domain == DOMAIN && !details.reason.is_empty()).then_some(details.reason)
}

fn exit(code: Code, reason: Option<&str>) -> Exit {
    match (code, reason) {
        (_, Some(reason)) if AUTHENTICATION.contains(&reason) => Exit::Unreachable,
        (Code::Unavailable | Code::Unauthenticated, _) => Exit::Unreachable,
        (Code::DeadlineExceeded, _) => Exit::TimedOut,
        (_, Some("InvalidSettingsException")) => Exit::Usage,
        _ => Exit::Rejected,
    }
}

/// The AWS exceptions that mean that authentication failed.
const AUTHENTICATION: &[&str] = &[
    "UnrecognizedClientException",
    "InvalidSignatureException",
    "MissingAuthenticationTokenException",
    "ExpiredTokenException",
];

const SESSION_ENDED: &str =
    "the session has ended: run `berth login`, or `berth logout` to use the profile's access key";

fn hint_for(code: Code, reason: &str, message: &str) -> Option<&'static str> {
    if let Some((_, _, hint)) = HINTS.iter().find(|(name, part, _)| *name == reason && message.contains(part))
    {
        return Some(hint);
    }
    match code {
        Code::Unauthenticated => Some(
            "the profile's access key does not belong to this cluster: `berth profile show` shows the key \
             in use, and `berth init` on a controller's host writes the files again",
        ),
        Code::Unavailable => Some("is a quorum of controllers running? Check with `berth controller list`"),
        Code::DeadlineExceeded => Some("the request may have taken effect: check before you retry it"),
        _ if reason == "UnknownOperationException" || (code == Code::Unimplemented && reason.is_empty()) => {
            Some("the controller does not support this operation: is it older than this `berth`?")
        }
        _ => None,
    }
}

/// Hints for errors, as (exception name, message substring, hint). The first matching row is used.
const HINTS: &[(&str, &str, &str)] = &[
    ("ExpiredTokenException", "security token", SESSION_ENDED),
    ("UnrecognizedClientException", "access key BKT", SESSION_ENDED),
    (
        "AccessDeniedException",
        "has no role",
        "an administrator maps groups to roles with `berth sso configure`: see docs/security/access.md",
    ),
    ("MissingAuthenticationTokenException", "", "the profile has no credentials: run `berth login`"),
    ("IDPCommunicationErrorException", "certificate", "the controllers trust a private CA with --webhook-ca"),
    (
        "IDPRejectedClaimException",
        "invalid_client",
        "the client ID or secret of `berth sso configure` is wrong",
    ),
    ("IDPRejectedClaimException", "", "the controller's log has the provider's explanation"),
    (
        "ClusterNotFoundException",
        "",
        "`berth cluster list` shows the clusters, `--cluster NAME` selects one, `berth cluster create NAME` \
         creates one",
    ),
    ("ServiceNotFoundException", "", "`berth service list` shows the services of the cluster"),
    (
        "ServiceNotActiveException",
        "",
        "the service is deleted or draining: create it again with `berth service create`",
    ),
    (
        "ClusterContainsServicesException",
        "",
        "`berth service list` shows them, `berth service delete NAME --force` removes one",
    ),
    ("ClusterContainsTasksException", "", "`berth ps` shows them, `berth task stop TASK` stops one"),
    (
        "ClusterContainsContainerInstancesException",
        "",
        "`berth instance list` shows them; stop their agents, then `berth instance deregister ID --force`",
    ),
    (
        "AccessDeniedException",
        "",
        "the profile's access key is not authorized for this: `berth profile list` shows other profiles",
    ),
    (
        "InvalidParameterException",
        "not idempotent",
        "a service with this name already exists: change it with `berth service update`, or delete it first",
    ),
    (
        "InvalidParameterException",
        "scaled above 0",
        "add `--force` to stop its tasks, or scale it to 0 first with `berth scale NAME 0`",
    ),
    (
        "InvalidParameterException",
        "taskId length",
        "`berth ps --all` shows the tasks of the cluster, including stopped ones",
    ),
    (
        "InvalidParameterException",
        "task was not found",
        "`berth ps --all` shows all tasks, including stopped ones",
    ),
    (
        "ClientException",
        "Unable to describe task definition",
        "`berth task-definition families` shows what is registered",
    ),
    (
        "ClientException",
        "TaskDefinition not found",
        "`berth task-definition families` shows what is registered",
    ),
    (
        "ClientException",
        "TaskDefinition is inactive",
        "register a new revision, or name an active one: `berth task-definition list`",
    ),
    ("ConflictException", "clientToken", "the same client token was used for another request"),
    ("ThrottlingException", "", "the controllers are busy: try again in a moment"),
];

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    fn refused(code: Code, reason: &str, message: &str) -> Status {
        let details = ErrorDetails::with_error_info(reason, DOMAIN, []);
        Status::with_error_details(code, message, details)
    }

    #[test]
    fn each_error_status_maps_to_its_exit_code() {
        let rows = [
            (refused(Code::NotFound, "ClusterNotFoundException", "Cluster not found."), Exit::Rejected),
            (refused(Code::InvalidArgument, "InvalidParameterException", "no"), Exit::Rejected),
            (refused(Code::PermissionDenied, "AccessDeniedException", "no"), Exit::Rejected),
            (refused(Code::Internal, "ServerException", "oops"), Exit::Rejected),
            (refused(Code::Unauthenticated, "UnrecognizedClientException", "who?"), Exit::Unreachable),
            (refused(Code::InvalidArgument, "ExpiredTokenException", "late"), Exit::Unreachable),
            (Status::unauthenticated("who?"), Exit::Unreachable),
            (Status::unavailable("no leader"), Exit::Unreachable),
            (Status::deadline_exceeded("late"), Exit::TimedOut),
            (Status::unimplemented(""), Exit::Rejected),
        ];
        for (status, exit) in rows {
            assert_eq!(from_status(&status).exit, exit, "{status:?}");
        }
    }

    #[test]
    fn a_failure_names_the_exception_and_has_a_hint() {
        let failure = from_status(&refused(
            Code::InvalidArgument,
            "InvalidParameterException",
            "The service cannot be stopped while it is scaled above 0.",
        ));
        assert_eq!(
            failure.message,
            "The service cannot be stopped while it is scaled above 0. (InvalidParameterException)"
        );
        assert_eq!(failure.exception(), Some("InvalidParameterException"));
        assert_eq!(Failure::usage("cannot read the file (os error 2)").exception(), None);
        assert!(failure.hint.expect("the failure has a hint").contains("--force"));
    }

    #[test]
    fn error_details_of_another_domain_are_ignored() {
        let details = ErrorDetails::with_error_info("ClusterNotFoundException", "example.com", []);
        let status = Status::with_error_details(Code::NotFound, "gone", details);
        let failure = from_status(&status);
        assert_eq!((failure.message.as_str(), failure.hint), ("gone", None));
    }

    #[test]
    fn a_status_from_a_controller_counts_as_sent() {
        assert!(!was_not_sent(&Status::unavailable("no leader")));
    }
}
