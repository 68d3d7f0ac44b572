//! Converts and classifies Docker's errors.

use std::sync::atomic::{AtomicU64, Ordering};

use bollard::errors::Error as Docker;

use crate::runtime::Error;

/// How often Docker has rejected the API version of a request. It is counted here, where every error passes, so that
/// all clients of the process negotiate again, whichever call was rejected.
pub(super) static VERSION_REJECTIONS: AtomicU64 = AtomicU64::new(0);

/// Converts a Docker client error into the agent's runtime error.
pub(super) fn to_runtime_error(error: Docker) -> Error {
    match error {
        // Docker was upgraded or downgraded. The call is not at fault, and its retry negotiates the version again.
        Docker::DockerResponseServerError { status_code: 400, message }
            if message.starts_with("client version ") =>
        {
            VERSION_REJECTIONS.fetch_add(1, Ordering::Relaxed);
            Error::Unavailable(from_daemon(&message))
        }
        Docker::DockerResponseServerError { status_code: 404, message } => {
            Error::NotFound(from_daemon(&message))
        }
        Docker::DockerResponseServerError { message, .. } if is_port_taken(&message) => {
            Error::PortTaken(from_daemon(&message))
        }
        Docker::DockerResponseServerError { message, .. } => Error::Rejected(from_daemon(&message)),
        Docker::DockerStreamError { error } => Error::Rejected(from_daemon(&error)),
        Docker::RequestTimeoutError => Error::Unavailable("the request timed out".to_owned()),
        Docker::SocketNotFoundError(path) => Error::Unavailable(format!("the socket {path} does not exist")),
        Docker::IOError { err } => Error::Unavailable(err.to_string()),
        Docker::HyperResponseError { err } => Error::Unavailable(err.to_string()),
        Docker::HyperLegacyError { err } => Error::Unavailable(err.to_string()),
        other => Error::Rejected(other.to_string()),
    }
}

/// Returns whether Docker responded with this HTTP status.
pub(super) fn is_status(error: &Docker, status: u16) -> bool {
    matches!(error, Docker::DockerResponseServerError { status_code, .. } if *status_code == status)
}

/// Returns whether Docker rejected a container's disk limit, which only some storage drivers support.
pub(super) fn is_disk_limit_error(error: &Docker) -> bool {
    matches!(error, Docker::DockerResponseServerError { message, .. } if message.contains("storage-opt"))
}

/// Returns whether Docker rejected an unbuffered log because its own configuration sets `max-buffer-size`.
pub(super) fn is_log_buffer_error(error: &Docker) -> bool {
    matches!(error, Docker::DockerResponseServerError { message, .. } if message.contains("max-buffer-size"))
}

/// Formats an error message as the Docker CLI does, because ECS shows that text.
fn from_daemon(message: &str) -> String {
    format!("Error response from daemon: {}", message.trim())
}

fn is_port_taken(message: &str) -> bool {
    message.contains("port is already allocated") || message.contains("address already in use")
}
