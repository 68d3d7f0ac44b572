//! Issues and renews certificates with a private CA, if they were requested while no ACME server was configured.
//!
//! The CA is used for nothing else: a user who may request certificates must not get one that controllers or proxies
//! trust.

use std::time::Duration;

use berth_process::telemetry::chain;
use berth_raft::proposer::ProposeError;
use berth_state::command::{Command, Rejection};
use berth_state::state::{State, View};
use berth_types::acm::{self, CA_SEAL_CONTEXT, Certificate, PrivateCa, seal_context};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use super::parse::parse_pem;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

const DAY: Duration = Duration::from_secs(86_400);
/// The validity period of an issued certificate. Source: ACM user guide, "Certificate characteristics".
const LIFETIME: Duration = Duration::from_secs(395 * 86_400);
const CA_LIFETIME: Duration = Duration::from_secs(30 * 365 * 86_400);
/// The minimum interval between two checks of the certificates. `PERIOD` is the maximum.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const PERIOD: Duration = Duration::from_secs(60);
/// The delay before a retry after a failure.
const RETRY: Duration = Duration::from_secs(2);
/// The maximum length of a certificate's common name. Source: RFC 5280, `ub-common-name`.
const COMMON_NAME_BYTES: usize = 64;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot sign the certificate")]
    Sign(#[from] rcgen::Error),
    #[error("cannot decrypt the key of the private CA")]
    Sealed,
    #[error("the certificate cannot be used: {0}")]
    Unusable(String),
    #[error("cannot store the certificate")]
    Propose(#[from] ProposeError),
}

/// The job that signs the certificates which are due.
pub(super) struct Signer(Job);

impl Worker for Signer {
    type Key = RegionalKey<String>;

    fn new(job: &Job) -> Self {
        Self(job.clone())
    }

    fn settings(&self) -> Settings {
        Settings {
            on_change: Some(MIN_INTERVAL),
            backoff: (PERIOD, PERIOD),
            ..Settings::new("private-certificate", PERIOD)
        }
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            due(state, now).map(|certificate| certificate.id.clone()).collect()
        })
    }

    async fn round(&self, RegionalKey { region, key: id }: Self::Key, now: Timestamp) -> Outcome {
        let state = self.0.feed.view().in_region(region.as_ref());
        let Some(certificate) = due(&state, now).find(|certificate| certificate.id == id) else {
            return Outcome::quiescent("the certificate is not due");
        };
        match issue(&self.0, &state, certificate).await {
            Ok(()) | Err(Error::Propose(ProposeError::Rejected(Rejection::Stale { .. }))) => {
                Outcome::done(1, "signed a certificate")
            }
            Err(error @ Error::Propose(_)) => Outcome::failed(chain(&error)).wake_in(RETRY),
            Err(error) => {
                tracing::warn!(certificate = id, error = %chain(&error), "cannot issue a certificate");
                Outcome::failed(chain(&error))
            }
        }
    }
}

fn due(state: &State, now: Timestamp) -> impl Iterator<Item = &Certificate> {
    state.certificates().filter(move |certificate| certificate.is_private() && certificate.is_due(now))
}

/// Signs a certificate with the private CA. If there is no CA yet, this only creates the CA. That state change triggers
/// the job's next run.
async fn issue(job: &Job, region: &State, certificate: &Certificate) -> Result<(), Error> {
    let (shared, view, now) = (job.handlers.shared(), job.feed.view(), job.now());
    let seal = |subject: &str, key: &str| shared.authenticator.seal(subject, key, &shared.parts.entropy);
    let Some(ca) = view.private_ca() else {
        let (certificate_pem, key_pem) = create(view.cluster_id(), now)?;
        let ca = PrivateCa { certificate_pem, sealed_key: seal(CA_SEAL_CONTEXT, &key_pem) };
        job.proposer.propose(Command::Acm(acm::Command::CreateCa(ca))).await?;
        return Ok(());
    };
    let ca_key = shared.authenticator.unseal(CA_SEAL_CONTEXT, &ca.sealed_key).ok_or(Error::Sealed)?;
    let names = certificate.request.iter().flat_map(|request| &request.names).cloned().collect();
    let key = super::key::generate(certificate).await?;
    let (body, key) = sign(names, &key, (&ca.certificate_pem, &ca_key), now)?;
    let read =
        parse_pem(body, ca.certificate_pem.clone(), key).map_err(|error| Error::Unusable(error.message))?;
    let mut spec = read.spec;
    spec.domain_name.clone_from(&certificate.spec.domain_name);
    let issued = Certificate {
        spec: Wire::new(spec),
        body_pem: read.body_pem,
        chain_pem: read.chain_pem,
        sealed_key: seal(&seal_context(&certificate.id), &read.key_pem),
        imported_at: now,
        generation: certificate.generation + 1,
        ..certificate.clone()
    };
    job.proposer.propose(region.addressed(Command::Acm(acm::Command::Put(Box::new(issued))))).await?;
    tracing::info!(certificate = certificate.id, "the private CA issued a certificate");
    Ok(())
}

/// Generates the certificate and the private key of a new CA, as PEM.
fn create(deployment: &str, now: Timestamp) -> Result<(String, String), rcgen::Error> {
    let (key, mut params) =
        (berth_process::crypto::generate_key()?, certificate_params(Vec::new(), now, CA_LIFETIME)?);
    params.distinguished_name.push(DnType::CommonName, format!("Berth private CA {deployment:.8}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Returns a server certificate that the CA signs, and its private key, as PEM.
fn sign(
    names: Vec<String>,
    key: &KeyPair,
    (ca, ca_key): (&str, &str),
    now: Timestamp,
) -> Result<(String, String), rcgen::Error> {
    let issuer = Issuer::from_ca_cert_pem(ca, KeyPair::from_pem(ca_key)?)?;
    let common = names.first().filter(|name| name.len() <= COMMON_NAME_BYTES).cloned();
    let mut params = certificate_params(names, now, LIFETIME)?;
    params.distinguished_name.push(DnType::CommonName, common.unwrap_or_else(|| "Berth".to_owned()));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    Ok((params.signed_by(key, &issuer)?.pem(), key.serialize_pem()))
}

/// Returns certificate parameters whose validity starts a day before `now`, for clients whose clocks are behind.
fn certificate_params(
    names: Vec<String>,
    now: Timestamp,
    lifetime: Duration,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    let since_epoch =
        Duration::from_secs(u64::try_from(now.minus(DAY).unix_ms() / 1_000).unwrap_or_default());
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + since_epoch;
    params.not_after = params.not_before + lifetime;
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_due_again_when_a_third_of_its_life_is_left() {
        let now = Timestamp::from_unix_ms(1_700_000_000_000);
        let (ca, ca_key) = create("0123456789", now).unwrap();
        let (body, key) = sign(
            vec!["*.shop.example".to_owned()],
            &berth_process::crypto::generate_key().unwrap(),
            (&ca, &ca_key),
            now,
        )
        .unwrap();
        let read = parse_pem(body, ca, key).unwrap();
        assert_eq!(
            (read.spec.domain_name(), read.spec.issuer()),
            ("*.shop.example", "CN=Berth private CA 01234567")
        );
        let request = Some(acm::Request::default());
        let issued = Certificate {
            spec: Wire::new(read.spec),
            body_pem: read.body_pem,
            request,
            ..Default::default()
        };
        assert_eq!([260, 265].map(|days| issued.is_due(now.plus(DAY * days))), [false, true]);
    }
}
