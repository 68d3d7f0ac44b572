//! Describes a client certificate in request headers. Source: ELB user guide, "Mutual authentication with TLS".

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use x509_parser::asn1_rs::ToDer as _;
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The attribute types that are written by name. Source: RFC 2253, section 2.3, and OpenSSL for the last two.
const ATTRIBUTES: [(&str, &str); 11] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("2.5.4.5", "serialNumber"),
];

/// The bytes in a PEM line of 64 characters.
const LINE_BYTES: usize = 48;

/// Returns the header of the mode `passthrough`.
pub(super) fn passed(chain: &[CertificateDer<'_>]) -> Vec<(&'static str, String)> {
    vec![("x-amzn-mtls-clientcert", chain.iter().map(|der| encoded_pem(der)).collect())]
}

/// Returns the headers of the mode `verify`.
pub(crate) fn verified(der: &[u8]) -> Option<Vec<(&'static str, String)>> {
    let (_, leaf) = parse_x509_certificate(der).ok()?;
    let (from, to) = (time(leaf.validity().not_before), time(leaf.validity().not_after));
    Some(vec![
        ("x-amzn-mtls-clientcert-serial-number", hex::encode_upper(leaf.serial.to_bytes_be())),
        ("x-amzn-mtls-clientcert-issuer", name(leaf.issuer())),
        ("x-amzn-mtls-clientcert-subject", name(leaf.subject())),
        ("x-amzn-mtls-clientcert-validity", format!("NotBefore={from};NotAfter={to}")),
        ("x-amzn-mtls-clientcert-leaf", encoded_pem(der)),
    ])
}

/// Returns URL-encoded PEM. AWS leaves `+`, `=` and `/` as they are, so only spaces and line ends are encoded.
fn encoded_pem(der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN%20CERTIFICATE-----%0A{}%0A-----END%20CERTIFICATE-----%0A", lines.join("%0A"))
}

fn time(at: ASN1Time) -> String {
    let at = at.to_datetime();
    format!("{}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second())
}

/// Formats a distinguished name as in RFC 2253, which lists the most specific part first.
fn name(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let label = ATTRIBUTES.iter().find(|(known, _)| *known == id).map(|(_, label)| *label);
    if let (Some(label), Ok(text)) = (label, attribute.as_str()) {
        return format!("{label}={}", escape(text));
    }
    let der = attribute.attr_value().to_der_vec().unwrap_or_default();
    format!("{}=#{}", label.unwrap_or(&id), hex::encode_upper(der))
}

/// Escapes a value, so that it cannot add a part to the name or a line to the request.
fn escape(text: &str) -> String {
    let one = |(at, byte): (usize, u8)| match byte {
        b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(byte)),
        b'#' if at == 0 => "\\#".to_owned(),
        // HTTP drops a space at the end of a header, even after a backslash.
        b' ' if at == 0 || at + 1 == text.len() => "\\20".to_owned(),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:02X}"),
    };
    text.bytes().enumerate().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_add_a_part_or_a_line() {
        assert_eq!(escape("a b,CN=admin"), r"a b\,CN=admin");
        assert_eq!(escape("#a\r\nb: \\ "), r"\#a\0D\0Ab: \\\20");
        assert_eq!(escape("Zoë"), r"Zo\C3\AB");
    }
}
