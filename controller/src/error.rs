//! The error of a part of the controller that cannot serve a request at the moment.

/// There is nobody to ask right now: no leader, no majority, no agent. Nothing was changed; trying again may work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("The service is temporarily unavailable: {0}. Try again.")]
pub struct Unavailable(pub String);
