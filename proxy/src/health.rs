//! Target health: active checks and outlier detection.

pub(crate) mod check;
pub(crate) mod fallback;
pub(crate) mod outlier;
