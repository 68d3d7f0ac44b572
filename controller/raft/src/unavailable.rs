//! The error for a request that the controller temporarily cannot serve.

/// A leader, a quorum or an agent is unreachable. Nothing was changed, and a retry may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The service is temporarily unavailable: {0}. Try again.")]
pub struct Unavailable(pub String);
