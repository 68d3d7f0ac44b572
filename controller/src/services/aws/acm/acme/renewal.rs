//! ACME Renewal Information (ARI): the server may request an early renewal, for example before a revocation. Source:
//! RFC 9773.

use std::time::Duration;

use aws_smithy_types::date_time::Format;
use berth_types::core::time::Timestamp;
use http::Request;
use hyper::body::Bytes;
use instant_acme::CertificateIdentifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use x509_parser::extensions::ParsedExtension;

use super::client::{Client, timestamp};
use super::{AcmeIssuer, At};

/// Returns the ARI identifier of a certificate: its authority key identifier and serial number.
pub(super) fn identifier(pem: &str) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let authority =
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
    Some(CertificateIdentifier::new(authority.0.into(), certificate.raw_serial().into()))
}

// === impl AcmeIssuer ===

impl AcmeIssuer {
    /// Returns a random time in the renewal window that the ACME server suggests. Returns `None` if there is no
    /// suggestion, for any reason. The certificate's expiry date then decides when it is renewed.
    pub(super) async fn suggested_renewal(&self, at: &At, client: &Client) -> Option<Timestamp> {
        let id = identifier(&self.find(at)?.body_pem)?;
        let directory = get(client, &client.server.settings.directory).await?;
        let base = directory["renewalInfo"].as_str()?.trim_end_matches('/');
        let response = get(client, &format!("{base}/{id}")).await?;
        let bound = |name| timestamp(response["suggestedWindow"][name].as_str()?, Format::DateTimeWithOffset);
        let (start, end) = (bound("start")?, bound("end")?);
        let offset = self.entropy().below(end.since(start).as_secs().max(1));
        (start < end).then(|| start.plus(Duration::from_secs(offset)))
    }
}

async fn get(client: &Client, url: &str) -> Option<Value> {
    let response = client.send(Request::get(url).body(Bytes::new()).ok()?).await.ok()?;
    serde_json::from_slice(response.body()).ok().filter(|_| response.status().is_success())
}
