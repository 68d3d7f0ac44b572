//! Parses CIDR blocks, such as `10.0.0.0/8` and `fd00::/64`.

use ipnet::IpNet;

/// Parses `ADDRESS/PREFIX`. The address keeps its host bits.
///
/// `IpNet::from_str` is not used, because it rejects prefixes such as `/008` or `/+8`, which stored policies and event
/// patterns may contain.
pub fn parse(text: &str) -> Option<IpNet> {
    let (address, prefix) = text.split_once('/')?;
    IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_needs_an_address_and_a_prefix_that_fits_it() {
        let rows = [
            ("10.0.0.7/8", Some("10.0.0.7/8")),
            ("10.0.0.0/008", Some("10.0.0.0/8")),
            ("10.0.0.0/+8", Some("10.0.0.0/8")),
            ("fd00::1/128", Some("fd00::1/128")),
            ("10.0.0.0/33", None),
            ("fd00::/129", None),
            ("010.0.0.0/8", None),
            ("10.0.0.0/", None),
            ("10.0.0.0", None),
        ];
        for (text, expected) in rows {
            assert_eq!(parse(text).map(|block| block.to_string()).as_deref(), expected, "{text}");
        }
    }
}
