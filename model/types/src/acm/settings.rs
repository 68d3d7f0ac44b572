//! The ACME settings of the installation, and the names of DNS-01 records.

use berth_proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::arn::fnv128;
use crate::core::id::Generation;
use crate::core::wire::Wire;

/// The feature level of ACME settings, DNS-01 and domains.
pub const LEVEL: u32 = 21;

/// The encryption context of the secrets in [`Settings`].
pub const SEAL_CONTEXT: &str = "acme settings";

/// The stored ACME settings. Once they exist, they override `--acme-directory`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The settings that are not secret, as the API returns them.
    pub spec: Wire<pb::AcmeSettings>,
    /// The encrypted HMAC key for external account binding, or empty.
    pub sealed_eab_key: Vec<u8>,
    /// The encrypted TSIG secret, or empty.
    pub sealed_tsig_secret: Vec<u8>,
    /// Incremented on every change.
    pub generation: Generation,
}

/// Returns whether `name` is `zone` or a name below it. No name is in the empty zone.
pub fn is_in_zone(name: &str, zone: &str) -> bool {
    !zone.is_empty() && name.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Returns whether a name always means the client's own machine, so that no CA can validate it. Source: RFC 6761.
pub fn is_localhost(name: &str) -> bool {
    is_in_zone(name, "localhost")
}

/// Returns the name at which an ACME server looks for the DNS-01 record of `name`. Source: RFC 8555, section 8.4.
pub fn challenge_name(name: &str) -> String {
    format!("_acme-challenge.{}", name.trim_start_matches("*."))
}

/// Returns the name in `zone` to which the validation record of `name` points. As on AWS, it is the same for a name and
/// its wildcard, and for all certificates of an installation.
pub fn delegated_name(name: &str, zone: &str, installation_id: &str) -> String {
    let text = format!("{} {installation_id}", name.trim_start_matches("*."));
    format!("_{:032x}.{zone}", fnv128(text.as_bytes()))
}
