//! Active health checks of targets.

pub(crate) mod check;
