//! Converts record names and values from Route 53's text format to the DNS wire format. Source: RFC 1035, sections 3.3
//! and 5.1.

use core::net::{Ipv4Addr, Ipv6Addr};

use berth_proto::route53::v1 as pb;

use super::Key;

/// The supported types with their numbers. Source: IANA, "Resource Record (RR) TYPEs".
pub const TYPES: [(&str, u16); 11] = [
    ("A", 1),
    ("AAAA", 28),
    ("CAA", 257),
    ("CNAME", 5),
    ("MX", 15),
    ("NS", 2),
    ("PTR", 12),
    ("SOA", 6),
    ("SPF", 99),
    ("SRV", 33),
    ("TXT", 16),
];

/// Route 53's octal escape for the asterisk in a wildcard name.
const ASTERISK: &str = "\\052";

/// Returns the DNS type number of a supported record type, such as 1 for `A`.
pub fn type_number(kind: &str) -> Option<u16> {
    TYPES.iter().find(|(name, _)| *name == kind).map(|(_, number)| *number)
}

/// Normalises a domain name to lower case, without a trailing dot and with an unescaped asterisk. Returns `None` if the
/// name is not valid.
pub fn name(text: &str) -> Option<String> {
    let name = normalize(text);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_*/".contains(&byte))
    };
    (name.len() <= 253 && name.split('.').all(is_label)).then_some(name)
}

/// Normalises a domain name as `name` does, but without validating it.
pub fn normalize(text: &str) -> String {
    text.strip_suffix('.').unwrap_or(text).replace(ASTERISK, "*").to_ascii_lowercase()
}

/// Formats a domain name as the API returns it: with a trailing dot and an escaped asterisk.
pub fn api_name(name: &str) -> String {
    format!("{}.", name.replace('*', ASTERISK))
}

/// Reverses the labels of a domain name: `www.example.com` becomes `com.example.www.`.
pub fn reversed(name: &str) -> String {
    normalize(name).rsplit('.').flat_map(|label| [label, "."]).collect()
}

/// Returns the key under which a record set is stored.
pub fn key(zone_id: &str, set: &pb::ResourceRecordSet) -> Key {
    (zone_id.to_owned(), reversed(set.name()), set.r#type().to_owned(), set.set_identifier().to_owned())
}

/// Returns the number of bytes that a record set counts against the `RECORD_BYTES` limit.
pub fn size(set: &pb::ResourceRecordSet) -> usize {
    let values = set.resource_records.iter().map(pb::ResourceRecord::value);
    let alias = set.alias_target.iter().map(pb::AliasTarget::dns_name);
    values.chain(alias).chain([set.name(), set.set_identifier()]).map(str::len).sum()
}

/// Whether two record sets differ at most in the order of their values.
pub fn is_same(one: &pb::ResourceRecordSet, other: &pb::ResourceRecordSet) -> bool {
    let sorted = |set: &pb::ResourceRecordSet| {
        let mut set = set.clone();
        set.resource_records.sort_by(|one, other| one.value.cmp(&other.value));
        set
    };
    sorted(one) == sorted(other)
}

/// Encodes a record's value in DNS wire format. Returns `None` if the value is not valid for the type.
pub fn encode_rdata(kind: &str, value: &str) -> Option<Vec<u8>> {
    let words: Vec<&str> = value.split_ascii_whitespace().collect();
    let short = |word: &str| word.parse().ok().map(|number: u16| number.to_be_bytes().to_vec());
    let long = |word: &&str| word.parse().ok().map(|number: u32| number.to_be_bytes().to_vec());
    let parts = match (kind, words.as_slice()) {
        ("A", [address]) => vec![address.parse::<Ipv4Addr>().ok()?.octets().to_vec()],
        ("AAAA", [address]) => vec![address.parse::<Ipv6Addr>().ok()?.octets().to_vec()],
        ("CNAME" | "NS" | "PTR", [target]) if *target != "." => vec![labels(target)?],
        ("MX", [preference, host]) => vec![short(preference)?, labels(host)?],
        ("SRV", [priority, weight, port, host]) => {
            vec![short(priority)?, short(weight)?, short(port)?, labels(host)?]
        }
        ("SOA", [server, mailbox, numbers @ ..]) if numbers.len() == 5 => [labels(server), labels(mailbox)]
            .into_iter()
            .chain(numbers.iter().map(long))
            .collect::<Option<_>>()?,
        ("TXT" | "SPF", [_, ..]) => {
            strings(value)?.into_iter().map(|text| length_prefixed(&text)).collect::<Option<_>>()?
        }
        ("CAA", [flags, tag, quoted, ..]) if quoted.starts_with('"') => {
            let [text] = <[Vec<u8>; 1]>::try_from(strings(&value[value.find('"')?..])?).ok()?;
            let tag = Some(tag.as_bytes()).filter(|tag| tag.iter().all(u8::is_ascii_alphanumeric))?;
            vec![vec![flags.parse::<u8>().ok()?], length_prefixed(tag)?, text]
        }
        _ => return None,
    };
    Some(parts.concat())
}

fn length_prefixed(bytes: &[u8]) -> Option<Vec<u8>> {
    Some([&[u8::try_from(bytes.len()).ok()?], bytes].concat())
}

fn labels(text: &str) -> Option<Vec<u8>> {
    if text == "." {
        return Some(vec![0]);
    }
    let labels: Option<Vec<_>> =
        name(text)?.split('.').chain([""]).map(|it| length_prefixed(it.as_bytes())).collect();
    Some(labels?.concat())
}

/// Parses a sequence of quoted strings. A backslash precedes a literal character or three octal digits, as in Route 53.
fn strings(text: &str) -> Option<Vec<Vec<u8>>> {
    let (mut bytes, mut all) = (text.bytes(), Vec::new());
    while let Some(first) = bytes.find(|byte| !byte.is_ascii_whitespace()) {
        if first != b'"' {
            return None;
        }
        let mut string = Vec::new();
        loop {
            match bytes.next()? {
                b'"' => break,
                b'\\' => string.push(match bytes.next()? {
                    digit @ b'0'..=b'9' => {
                        let digits = [digit, bytes.next()?, bytes.next()?];
                        u8::from_str_radix(core::str::from_utf8(&digits).ok()?, 8).ok()?
                    }
                    literal => literal,
                }),
                byte => string.push(byte),
            }
        }
        all.push(string);
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_become_wire_format() {
        let rows: [(&str, &str, &[u8]); 6] = [
            ("A", "10.0.0.1", b"\x0a\0\0\x01"),
            ("MX", "10 Mail.a.", b"\0\x0a\x04mail\x01a\0"),
            ("MX", "0 .", b"\0\0\0"),
            ("SRV", "1 2 80 a", b"\0\x01\0\x02\0\x50\x01a\0"),
            ("TXT", r#""a \"b\101""" "c""#, b"\x05a \"bA\0\x01c"),
            ("CAA", r#"0 issue "ca; x""#, b"\0\x05issueca; x"),
        ];
        for (kind, value, expected) in rows {
            assert_eq!(encode_rdata(kind, value).as_deref(), Some(expected), "{value}");
        }
        let long = format!("\"{}\"", "x".repeat(256));
        for (kind, value) in [
            ("A", "::1"),
            ("MX", "mail.a"),
            ("TXT", "a"),
            ("TXT", "\"a"),
            ("TXT", &long),
            ("CNAME", "a..b"),
            ("DS", "1"),
        ] {
            assert_eq!(encode_rdata(kind, value), None, "{value}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_round_trip_as_an_escaped_string(bytes in proptest::collection::vec(any::<u8>(), 0..255)) {
            let escaped: Vec<String> = bytes.iter().map(|byte| format!("\\{byte:03o}")).collect();
            prop_assert_eq!(encode_rdata("TXT", &format!("\"{}\"", escaped.concat())), length_prefixed(&bytes));
        }

        #[test]
        fn any_text_is_encoded_or_rejected(text in "[0-9a \"\\\\.*é]{0,24}") {
            for (kind, _) in TYPES {
                prop_assert!(encode_rdata(kind, &text).is_none_or(|data| !data.is_empty()));
            }
            if let Some(valid) = name(&text) {
                prop_assert_eq!(name(&api_name(&valid)), Some(valid));
            }
        }
    }
}
