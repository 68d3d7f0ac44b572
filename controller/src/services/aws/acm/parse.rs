//! Parses a certificate, and checks that its private key belongs to it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::signing_key::certified_key;
use berth_proto::acm::v1 as pb;
use berth_types::core::error::{ApiError, Exception};
use prost_types::Timestamp;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;

/// The maximum sizes of a certificate and of its private key. Source: ACM API, `ImportCertificate`.
const BODY_BYTES: usize = 32_768;
const KEY_BYTES: usize = 5_120;
/// The maximum size of a certificate chain. AWS accepts more, but real chains are far smaller.
const CHAIN_BYTES: usize = 131_072;

/// A parsed certificate with its chain and its matching private key.
#[derive(Debug)]
pub(crate) struct ParsedCertificate {
    pub(crate) spec: pb::CertificateDetail,
    pub(crate) body_pem: String,
    pub(crate) chain_pem: String,
    pub(crate) key_pem: String,
}

/// Decodes and validates the certificate, chain and private key of an `ImportCertificate` request.
pub(super) fn parse_import(request: &pb::ImportCertificateRequest) -> Result<ParsedCertificate, ApiError> {
    let body_pem = text("certificate", request.certificate(), BODY_BYTES)?;
    let key_pem = text("private key", request.private_key(), KEY_BYTES)?;
    let chain_pem = text("certificate chain", request.certificate_chain(), CHAIN_BYTES)?;
    parse_pem(body_pem, chain_pem, key_pem)
}

/// Parses a certificate, its chain and its private key from PEM. Returns an error if the key does not match.
pub(crate) fn parse_pem(
    body_pem: String,
    chain_pem: String,
    key_pem: String,
) -> Result<ParsedCertificate, ApiError> {
    let mut certificates = parse("certificate", &body_pem)?;
    let (Some(body), true) = (certificates.pop(), certificates.is_empty()) else {
        return Err(invalid(
            "The certificate field must contain one certificate. Put intermediate certificates in the \
             certificate chain.",
        ));
    };
    let chain = parse("certificate chain", &chain_pem)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
        .map_err(|error| invalid(format!("The private key must be PEM without a passphrase: {error}.")))?;
    let all = std::iter::once(body.clone()).chain(chain).collect();
    certified_key(all, &key).map_err(|error| {
        let reason = match error {
            rustls::Error::InconsistentKeys(_) => "it belongs to another certificate".to_owned(),
            rustls::Error::General(_) => {
                "use RSA with 2048 to 4096 bits, or ECDSA on P-256, P-384 or P-521".to_owned()
            }
            other => other.to_string(),
        };
        invalid(format!("The private key cannot be used with the certificate: {reason}."))
    })?;
    let (_, certificate) = X509Certificate::from_der(&body)
        .map_err(|error| invalid(format!("The certificate cannot be read: {error}.")))?;
    Ok(ParsedCertificate { spec: detail(&certificate), body_pem, chain_pem, key_pem })
}

/// Returns when the first certificate in `pem` expires, or `None` if it cannot be read.
pub(crate) fn not_after(pem: &str) -> Option<Timestamp> {
    expiries(pem).next()
}

/// Returns when the last CA of a bundle expires. An earlier one may have been replaced.
pub(crate) fn last_not_after(pem: &str) -> Option<Timestamp> {
    expiries(pem).max_by_key(|end| end.seconds)
}

fn expiries(pem: &str) -> impl Iterator<Item = Timestamp> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(|body| {
        let seconds = X509Certificate::from_der(&body.ok()?).ok()?.1.validity().not_after.timestamp();
        Some(Timestamp { seconds, nanos: 0 })
    })
}

fn text(what: &str, given: &str, most: usize) -> Result<String, ApiError> {
    if given.len() > most * 4 / 3 + 4 {
        return Err(invalid(format!("The {what} exceeds {most} bytes.")));
    }
    let bytes = STANDARD.decode(given).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    text.ok_or_else(|| invalid(format!("The {what} must be base64-encoded PEM.")))
}

fn parse(what: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, ApiError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.map_err(|error| invalid(format!("The {what} is not valid PEM: {error}.")))
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, text)
}

fn detail(certificate: &X509Certificate<'_>) -> pb::CertificateDetail {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|extension| &extension.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    let names: Vec<String> = names.collect();
    let common = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let time = |seconds| Some(Timestamp { seconds, nanos: 0 });
    pb::CertificateDetail {
        domain_name: common.map(str::to_owned).or_else(|| names.first().cloned()),
        subject_alternative_names: names,
        serial: Some(certificate.raw_serial_as_string()),
        subject: Some(certificate.subject().to_string()),
        issuer: Some(certificate.issuer().to_string()),
        not_before: time(certificate.validity().not_before.timestamp()),
        not_after: time(certificate.validity().not_after.timestamp()),
        key_algorithm: Some(key_algorithm(certificate)),
        signature_algorithm: Some(signature_algorithm(certificate)),
        ..pb::CertificateDetail::default()
    }
}

/// Returns ACM's name for the certificate's key algorithm. Source: ACM API, `KeyAlgorithm`.
fn key_algorithm(certificate: &X509Certificate<'_>) -> String {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => format!("RSA_{}", key.key_size()),
        Ok(PublicKey::EC(point)) => match point.key_size() {
            384 => "EC_secp384r1".to_owned(),
            // P-521: the size may be rounded up to whole bytes, which gives 528 bits.
            521..=528 => "EC_secp521r1".to_owned(),
            _ => "EC_prime256v1".to_owned(),
        },
        _ => certificate.public_key().algorithm.algorithm.to_id_string(),
    }
}

/// Returns ACM's name for the certificate's signature algorithm. Source: RFC 5758 and RFC 8017, for the OIDs.
fn signature_algorithm(certificate: &X509Certificate<'_>) -> String {
    let number = certificate.signature_algorithm.algorithm.to_id_string();
    let name = match number.as_str() {
        "1.2.840.113549.1.1.11" => "SHA256WITHRSA",
        "1.2.840.113549.1.1.12" => "SHA384WITHRSA",
        "1.2.840.113549.1.1.13" => "SHA512WITHRSA",
        "1.2.840.10045.4.3.2" => "SHA256WITHECDSA",
        "1.2.840.10045.4.3.3" => "SHA384WITHECDSA",
        "1.2.840.10045.4.3.4" => "SHA512WITHECDSA",
        other => other,
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use rcgen::CertificateParams;

    use super::*;

    fn made() -> (String, String) {
        let key = berth_process::crypto::generate_key().expect("a key pair can be generated");
        let names = vec!["shop.example".to_owned(), "*.shop.example".to_owned()];
        let certificate = CertificateParams::new(names).and_then(|params| params.self_signed(&key));
        (certificate.expect("the certificate can be self-signed").pem(), key.serialize_pem())
    }

    fn request(certificate: &str, key: &str) -> pb::ImportCertificateRequest {
        pb::ImportCertificateRequest {
            certificate: Some(STANDARD.encode(certificate)),
            private_key: Some(STANDARD.encode(key)),
            ..Default::default()
        }
    }

    #[test]
    fn names_algorithms_and_validity_are_parsed() {
        let (certificate, key) = made();
        let read = parse_import(&request(&certificate, &key)).expect("the key matches the certificate");
        assert_eq!(read.spec.subject_alternative_names, ["shop.example", "*.shop.example"]);
        assert_eq!(read.spec.key_algorithm(), "EC_prime256v1");
        assert_eq!(read.spec.signature_algorithm(), "SHA256WITHECDSA");
        let seconds = |time: Option<Timestamp>| time.expect("the validity time is set").seconds;
        assert!(seconds(read.spec.not_after) > seconds(read.spec.not_before));
    }

    #[test]
    fn invalid_or_mismatched_input_is_rejected() {
        let ((certificate, key), (_, other)) = (made(), made());
        let two = format!("{certificate}{certificate}");
        let rows = [
            (request(&certificate, &other), "The private key cannot be used with the certificate"),
            (request("", &key), "must contain one certificate"),
            (request(&two, &key), "must contain one certificate"),
            (request(&certificate, "key"), "The private key must be PEM"),
            (request(&"x".repeat(BODY_BYTES * 2), &key), "exceeds 32768 bytes"),
        ];
        for (request, expected) in rows {
            let rejection = parse_import(&request).expect_err(expected).message;
            assert!(rejection.contains(expected), "{rejection}");
        }
    }
}
