//! Why a step of a container's launch has failed.

/// A failed step of a launch. Decisions depend on `cause`, and `reason` is what the user reads.
pub(in crate::engine) struct Failure {
    pub(in crate::engine) cause: Cause,
    /// The container's reason, in ECS's wording.
    pub(in crate::engine) reason: String,
}

#[derive(PartialEq, Eq)]
pub(in crate::engine) enum Cause {
    /// A call to the container runtime returned an error.
    Runtime,
    /// A call did not end in time, and may still take effect.
    Timeout,
    /// The kernel would not set up the task's network interface, with this error.
    NetworkSetup(String),
    Other,
}

// === impl Failure ===

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { cause: Cause::Other, reason }
    }
}

/// For the steps whose failure is only shown.
impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.reason
    }
}
