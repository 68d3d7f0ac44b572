//! The limits of Certificate Manager, and what happens when each is reached.

/// Certificates of a region; one more is refused. Source: ACM quotas.
pub const CERTIFICATES: usize = 2_500;
