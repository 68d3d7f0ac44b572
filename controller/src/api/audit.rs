//! The audit trail's part of the API.

// Until authorisation and the audit middleware use it.
#[allow(dead_code)]
pub(crate) mod record;
