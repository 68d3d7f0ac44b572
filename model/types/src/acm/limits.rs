//! The limits of Certificate Manager, and what happens when each is reached.
//!
//! Manual section: Certificate Manager.

/// The maximum number of certificates in a region. Creating more is rejected. Source: ACM quotas.
pub const CERTIFICATES: usize = 2_500;

/// The maximum size of the CA certificates in the ACME settings. More is rejected.
pub const ACME_CA_BYTES: usize = 32 << 10;

/// The maximum size of any other ACME setting. More is rejected.
pub const ACME_SETTING_BYTES: usize = 1_024;
