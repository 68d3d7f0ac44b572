//! How a gRPC call specifies its region.

/// The metadata key that names a call's region. A call without it goes to the installation's default region.
pub const METADATA: &str = "berth-region";

/// The maximum length of a region name. It is the limit of a DNS label, because AWS clients put the region in host
/// names.
const LENGTH: usize = 63;

/// Returns whether `name` is a valid region name, that is, a lower-case DNS label.
pub fn is_well_formed(name: &str) -> bool {
    let is_letter_or_digit = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let inside = |byte: u8| is_letter_or_digit(byte) || byte == b'-';
    let ends = [name.bytes().next(), name.bytes().last()];
    name.len() <= LENGTH
        && name.bytes().all(inside)
        && ends.iter().all(|end| end.is_some_and(is_letter_or_digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn region_names_must_be_dns_labels() {
        for good in ["us-east-1", "us-gov-west-1", "home", "dc2", "7"] {
            assert!(is_well_formed(good), "{good}");
        }
        for bad in ["", "-a", "a-", "US-EAST-1", "a b", "a.b", "*", "a/b", "a:b", &"x".repeat(64)] {
            assert!(!is_well_formed(bad), "{bad}");
        }
    }
}
