//! The kinds of container operation, with their timeouts and the wording that ECS uses for their errors.

use std::time::Duration;

use crate::limits;

/// The timeout for one type of operation, and the wording of its ECS error messages.
pub(super) struct OperationKind {
    pub(super) error_name: &'static str,
    pub(super) status: &'static str,
    pub(super) timeout: Duration,
}

pub(super) const PULL: OperationKind =
    OperationKind { error_name: "CannotPullContainerError", status: "pulled", timeout: limits::PULL_TIMEOUT };
pub(super) const CREATE: OperationKind = OperationKind {
    error_name: "CannotCreateContainerError",
    status: "created",
    timeout: limits::CREATE_TIMEOUT,
};
pub(super) const START: OperationKind = OperationKind {
    error_name: "CannotStartContainerError",
    status: "started",
    timeout: limits::START_TIMEOUT,
};
pub(super) const NETWORK: OperationKind = OperationKind {
    error_name: "ResourceInitializationError",
    status: "provisioned",
    timeout: limits::CREATE_TIMEOUT,
};
pub(super) const VOLUME: OperationKind = OperationKind {
    error_name: "CannotCreateVolumeError",
    status: "created",
    timeout: limits::CREATE_TIMEOUT,
};

/// Formats a duration as the ECS agent does, such as `4m0s`.
pub(super) fn go_duration(duration: Duration) -> String {
    let hours = duration.as_secs() / 3_600;
    let minutes = duration.as_secs() / 60 % 60;
    let seconds = duration.as_secs() % 60;
    if hours == 0 { format!("{minutes}m{seconds}s") } else { format!("{hours}h{minutes}m{seconds}s") }
}
