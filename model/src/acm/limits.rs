//! The limits of Certificate Manager, and what happens when each is reached.
//!
//! Manual section: Certificate Manager.

/// The maximum number of certificates in a region. Creating more is rejected. Source: ACM quotas.
pub const CERTIFICATES: usize = 2_500;
