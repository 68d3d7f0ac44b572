//! Orders, validates and renews certificates with an ACME server. Runs on the leader. Source: RFC 8555.
//!
//! The server validates each name with [`dns01`] or HTTP-01. The response to HTTP-01 is in the state and in the
//! routing table of every proxy, so any proxy can serve it. The server is told to validate once the proxies report that
//! they have it. A new leader restarts an order, but not before the server's last `Retry-After`.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::telemetry::chain;
use berth_raft::proposer::ProposeError;
use berth_state::command::{Command, Rejection};
use berth_types::acm::{self, Certificate, Failure, seal_context};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use futures::FutureExt as _;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus, RetryPolicy,
};
use parking_lot::Mutex;
use rcgen::{CertificateParams, DistinguishedName};
use tokio::time::{sleep, timeout};

use self::client::Client;
use self::dns01::Record;
use self::schedule::Timers;
use self::server::Server;
use crate::api::auth::SealingKey;
use crate::background;
use crate::background::Job;
use crate::limits::{ACME_ORDER_TIMEOUT, ACME_REASON_CHARS};
use crate::services::aws::acm::dns::Edit;
use crate::services::aws::acm::parse::parse_pem;

mod account;
mod client;
mod dns01;
mod renewal;
mod schedule;
mod server;

pub use account::{BindingError, read_binding};
pub(crate) use server::decode_key;

/// How long to wait for proxies to receive a challenge response. If there are no proxies, validation fails with the
/// ACME server's error.
const CHALLENGE_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the ACME server may take to validate a challenge, and to issue a certificate.
const ORDER_POLL_POLICY: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(90));

/// How many times a certificate update is retried after a conflict with a concurrent update.
const MAX_CONFLICT_RETRIES: usize = 5;

const UNREACHABLE_HINT: &str = ". The name must point to a host with a proxy, and the firewalls of the host and of \
    its provider must admit ports 80 and 443, as with `ufw allow 80,443/tcp`";

/// The id of a certificate, and its region.
type At = background::RegionalKey<String>;

/// The reason why an ACME order failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the request to the ACME server failed")]
    Server(#[from] instant_acme::Error),
    #[error("the ACME server offers no {0} challenge for {1}")]
    NoChallenge(&'static str, String),
    #[error("it needs DNS-01, which is not set up: run `berth acme set --dns-zone`")]
    NoZone,
    #[error("the validation record is missing: {0} CNAME {1}")]
    NoRecord(String, String),
    #[error("cannot update the DNS server {0}")]
    Update(String, #[source] std::io::Error),
    #[error("cannot change the DNS-01 record")]
    Program(#[source] berth_driver::Error),
    #[error("cannot use the CA certificates of the ACME settings")]
    Trust(#[source] std::io::Error),
    #[error("domain validation failed: {0}")]
    ValidationFailed(String),
    #[error("cannot create the certificate signing request")]
    Request(#[from] rcgen::Error),
    #[error("the certificate cannot be used: {0}")]
    Unusable(String),
    #[error("cannot store the certificate")]
    Propose(#[from] ProposeError),
    #[error("the order did not complete within {ACME_ORDER_TIMEOUT:?}")]
    Timeout,
    #[error("the ACME client failed; check the URLs of the server's directory")]
    Panic,
    #[error("the certificate was deleted")]
    Gone,
}

/// The job that orders and renews certificates. [`schedule`] decides when.
pub(super) struct AcmeIssuer {
    job: Job,
    server: Mutex<Option<Arc<Server>>>,
    timers: Mutex<BTreeMap<At, Timers>>,
}

/// Returns whether the ACME server responded with the problem type `name`. Source: RFC 8555, section 6.7.
fn is_problem(error: &instant_acme::Error, name: &str) -> bool {
    let instant_acme::Error::Api(problem) = error else { return false };
    problem.r#type.as_deref().and_then(|urn| urn.strip_prefix("urn:ietf:params:acme:error:")) == Some(name)
}

// === impl AcmeIssuer ===

impl AcmeIssuer {
    fn key(&self) -> &SealingKey {
        self.job.handlers.shared().authenticator.sealing_key()
    }

    fn entropy(&self) -> &Entropy {
        &self.job.handlers.shared().parts.entropy
    }

    /// Makes one attempt to order a certificate. On failure, stores the reason in the certificate.
    async fn attempt(&self, at: &At, client: &Client) -> Result<(), Error> {
        let mut records = Vec::new();
        // The ACME library panics on a malformed URL in the server's directory.
        let order = AssertUnwindSafe(Box::pin(self.issue(at, client, &mut records))).catch_unwind();
        let result = timeout(ACME_ORDER_TIMEOUT, order).await;
        Box::pin(self.clean_up(&records, &client.server)).await;
        let error = match result {
            Ok(Ok(Ok(()) | Err(Error::Gone))) => return Ok(()),
            Ok(Ok(Err(error))) => error,
            Ok(Err(_panic)) => Error::Panic,
            Err(_elapsed) => Error::Timeout,
        };
        let reason: String = chain(&error).to_string().chars().take(ACME_REASON_CHARS).collect();
        // A user learns the validation record from the certificate, so its absence is expected at first.
        if !matches!(error, Error::NoRecord(..)) || self.find(at).is_some_and(|it| it.is_issued()) {
            tracing::warn!(certificate = at.key, error = reason, "cannot issue a certificate; will retry");
        }
        let failure = Failure { reason, retry_after: client.retry_after() };
        let stored = self.change(at, |certificate, _| {
            let request = certificate.request.get_or_insert_default();
            request.proofs.clear();
            request.failure = Some(failure.clone());
        });
        // Only log the error: the command that stores the failure reason is rejected until every controller has been
        // upgraded.
        if let Err(error) = stored.await {
            tracing::debug!(certificate = at.key, error = %chain(&error), "cannot store a failure reason");
        }
        Err(error)
    }

    /// Orders a certificate. `records` receives the DNS records to remove afterwards, even if this is cancelled.
    async fn issue(&self, at: &At, client: &Client, records: &mut Vec<Record>) -> Result<(), Error> {
        let certificate = self.find(at).ok_or(Error::Gone)?;
        let (request, server) = (certificate.request.clone().unwrap_or_default(), &*client.server);
        if request.is_dns01 {
            self.check_delegation(&request, server).await?;
        }
        let names = request.names.clone();
        let account = self.account(at, client).await?;
        let identifiers: Vec<Identifier> = names.iter().cloned().map(Identifier::Dns).collect();
        let mut order = new_order(&account, &identifiers, &certificate, client).await?;
        Box::pin(self.respond(at, &request, &mut order, server, records)).await?;
        let problem = match order.poll_ready(&ORDER_POLL_POLICY).await {
            Ok(OrderStatus::Ready) => None,
            Ok(_) => Some(validation_error(&mut order).await),
            // Some servers put the error of a challenge into the order.
            Err(instant_acme::Error::Api(problem)) if order.state().status == OrderStatus::Invalid => {
                Some(problem.to_string())
            }
            Err(error) => return Err(error.into()),
        };
        if let Some(problem) = problem {
            let hint = if problem.contains(":acme:error:connection") { UNREACHABLE_HINT } else { "" };
            return Err(Error::ValidationFailed(format!(
                "{}{hint}",
                problem.trim_start_matches("API error: ")
            )));
        }
        let key = super::key::generate(&certificate).await?;
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        order.finalize_csr(params.serialize_request(&key)?.der()).await?;
        let issued = order.poll_certificate(&ORDER_POLL_POLICY).await?;
        let (body, above) = split_leaf(&issued);
        let read =
            parse_pem(body, above, key.serialize_pem()).map_err(|error| Error::Unusable(error.message))?;
        let sealed_key = self.key().seal(&seal_context(&at.key), &read.key_pem, self.entropy());
        self.change(at, |certificate, now| {
            certificate.spec = Wire::new(read.spec.clone());
            certificate.body_pem.clone_from(&read.body_pem);
            certificate.chain_pem.clone_from(&read.chain_pem);
            certificate.sealed_key.clone_from(&sealed_key);
            certificate.imported_at = now;
            let request = certificate.request.get_or_insert_default();
            request.proofs.clear();
            request.failure = None;
            if request.is_for_domain {
                (request.is_private, request.directory) = (false, server.settings.directory.clone());
            }
        })
        .await?;
        tracing::info!(certificate = at.key, "a certificate was issued");
        Ok(())
    }

    /// Publishes the responses to all challenges of an order, and then asks the server to validate them.
    async fn respond(
        &self,
        at: &At,
        request: &acm::Request,
        order: &mut Order,
        server: &Server,
        records: &mut Vec<Record>,
    ) -> Result<(), Error> {
        let uses_dns = request.uses_dns(&server.settings.dns_zone);
        let (kind, label) =
            if uses_dns { (ChallengeType::Dns01, "DNS-01") } else { (ChallengeType::Http01, "HTTP-01") };
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Valid {
                continue;
            }
            let name = authorization.identifier().to_string();
            // The name reaches the DNS program, so it must be one that was ordered.
            let challenge = authorization.challenge(kind.clone()).filter(|_| request.names.contains(&name));
            let challenge = challenge.ok_or_else(|| Error::NoChallenge(label, name.clone()))?;
            let (token, proof) = (challenge.token.clone(), challenge.key_authorization());
            if uses_dns {
                let record = self.record(request, &name, proof.dns_value(), server).await;
                records.push(record.clone());
                self.edit(Edit::Add, &record, server).await?;
            } else {
                self.publish_challenge(at, &token, proof.as_str()).await?;
            }
        }
        self.until_visible(records, server).await;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status != AuthorizationStatus::Valid
                && let Some(mut challenge) = authorization.challenge(kind.clone())
            {
                challenge.set_ready().await?;
            }
        }
        Ok(())
    }

    /// Stores an HTTP-01 challenge response, and waits up to `CHALLENGE_PROPAGATION_TIMEOUT` for all proxies to receive it.
    async fn publish_challenge(&self, at: &At, token: &str, proof: &str) -> Result<(), Error> {
        self.change(at, |certificate, _| {
            let request = certificate.request.get_or_insert_default();
            request.proofs.insert(token.to_owned(), proof.to_owned());
        })
        .await?;
        let region = self.job.feed.view().in_region(at.region.as_ref()).scope().region.clone();
        let knowing = async {
            while !self.job.proxy_reports.serves_acme_token(&region, token) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(CHALLENGE_PROPAGATION_TIMEOUT, knowing).await.is_err() {
            tracing::info!(certificate = at.key, "not all proxies have received the ACME challenge");
        }
        Ok(())
    }

    fn find(&self, At { region, key: id }: &At) -> Option<Certificate> {
        let view = self.job.feed.view().in_region(region.as_ref());
        view.certificates().find(|certificate| certificate.id == *id).cloned()
    }

    /// Applies `how` to the current version of a certificate and stores the result. Retries after a concurrent update.
    async fn change(
        &self,
        at: &At,
        how: impl Fn(&mut Certificate, Timestamp) + Send + Sync,
    ) -> Result<(), Error> {
        let mut races = 0;
        loop {
            let before = self.find(at).ok_or(Error::Gone)?;
            let mut next = before.clone();
            how(&mut next, self.job.now());
            if next == before {
                return Ok(());
            }
            next.generation += 1;
            let put = Command::Acm(acm::Command::Put(Box::new(next))).in_region(at.region.as_ref());
            match self.job.proposer.propose(put).await {
                Err(ProposeError::Rejected(Rejection::Stale { .. })) if races < MAX_CONFLICT_RETRIES => {
                    races += 1;
                    sleep(POLL_INTERVAL).await;
                }
                done => return done.map(drop).map_err(Into::into),
            }
        }
    }
}

/// Creates an ACME order. A renewal names the certificate that it replaces, if the server accepts that. Source: RFC
/// 9773, section 5.
async fn new_order(
    account: &Account,
    identifiers: &[Identifier],
    current: &Certificate,
    client: &Client,
) -> Result<Order, instant_acme::Error> {
    let is_same_server = !current.must_move_to(&client.server.settings.directory);
    if let Some(id) = renewal::identifier(&current.body_pem).filter(|_| is_same_server) {
        let order = account.new_order(&NewOrder::new(identifiers).replaces(id)).await;
        if order.is_ok() || client.retry_after().is_some() {
            return order;
        }
    }
    account.new_order(&NewOrder::new(identifiers)).await
}

/// Returns the ACME server's explanation of an invalid order.
async fn validation_error(order: &mut Order) -> String {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let Ok(state) = authorization.refresh().await else { break };
        if let Some(problem) = state.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return problem.to_string();
        }
    }
    "the ACME server gave no reason".to_owned()
}

/// Splits a PEM chain into the leaf certificate and the remaining certificates.
fn split_leaf(chain: &str) -> (String, String) {
    const END: &str = "-----END CERTIFICATE-----";
    let (body, above) = chain.split_once(END).unwrap_or((chain, ""));
    (format!("{}{END}\n", body.trim_start()), above.trim_start().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_begins_with_the_certificate_itself() {
        let one = |text: &str| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
        assert_eq!(
            split_leaf(&format!("{}\n{}{}", one("a"), one("b"), one("c"))),
            (one("a"), one("b") + &one("c"))
        );
        assert_eq!(split_leaf(&one("a")), (one("a"), String::new()));
    }
}
