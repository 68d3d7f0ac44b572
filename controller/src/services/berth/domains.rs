//! The handlers of domains and of the ACME settings.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;

use berth_process::telemetry::chain;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::domains_server::Domains;
use berth_state::state::State;
use berth_types::acm::limits::ACME_SETTING_BYTES;
use berth_types::acm::settings::SEAL_CONTEXT;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_validation::acm::settings::{self, SealedSecrets};
use berth_validation::ecs::domain as validate;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response};

use crate::api::error::{Error, IntoStatus as _};
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared, WriteResult};
use crate::limits::{DNS_CHECK_CONCURRENCY, DNS_CHECK_TIMEOUT};
use crate::services::aws::acm::acme::decode_key;
use crate::services::aws::acm::dns::{Resolver, Rtype};

impl Domains for Handlers {
    fn add_domains(&self, request: Request<pb::AddDomainsRequest>) -> Reply<'_, pb::DomainsResponse> {
        self.decide(request, validate::add, |done| of_service(self.shared(), &done))
    }

    fn remove_domains(&self, request: Request<pb::RemoveDomainsRequest>) -> Reply<'_, pb::DomainsResponse> {
        self.decide(request, validate::remove, |done| of_service(self.shared(), &done))
    }

    fn update_domain_routing(
        &self,
        request: Request<pb::UpdateDomainRoutingRequest>,
    ) -> Reply<'_, pb::DomainsResponse> {
        self.decide(request, validate::update_routing, |done| of_service(self.shared(), &done))
    }

    fn update_domain_maintenance(
        &self,
        request: Request<pb::UpdateDomainMaintenanceRequest>,
    ) -> Reply<'_, pb::DomainsResponse> {
        self.decide(request, validate::update_maintenance, |done| of_service(self.shared(), &done))
    }

    async fn list_domains(&self, request: Request<pb::ListDomainsRequest>) -> RpcResult<pb::DomainsResponse> {
        let (shared, checks_dns) = (self.shared(), request.get_ref().check_dns);
        let listed = self.read(request, |request, view| list(shared, request, view)).await?;
        let (mut response, addresses) = listed.into_inner();
        if checks_dns {
            let settings = shared.parts.consensus.view().acme(flag(shared));
            let resolver = Resolver::new(&settings, &shared.parts).await;
            let deadline = Instant::now() + DNS_CHECK_TIMEOUT;
            for some in response.domains.chunks_mut(DNS_CHECK_CONCURRENCY) {
                let mut checks = Vec::new();
                for domain in some {
                    checks.push(check(domain, &resolver, &addresses, deadline));
                }
                join_all(checks).await;
            }
        }
        Ok(Response::new(response))
    }

    fn describe_acme_settings(
        &self,
        request: Request<pb::DescribeAcmeSettingsRequest>,
    ) -> Reply<'_, pb::AcmeSettings> {
        self.read(request, |_, view| Ok(view.acme(flag(self.shared()))))
    }

    async fn update_acme_settings(
        &self,
        request: Request<pb::UpdateAcmeSettingsRequest>,
    ) -> RpcResult<pb::AcmeSettings> {
        let shared = self.shared();
        let secrets = seal(shared, request.get_ref()).map_err(|error| error.into_status())?;
        let update = |request: &_, view: &_, _: &mut _| {
            let accepted = settings::update(request, &secrets, flag(shared), view)?;
            check_usable(shared, request).map(|()| accepted)
        };
        self.change(request, update, |(), view| Ok(view.acme(None))).await
    }
}

fn flag(shared: &Shared) -> Option<&str> {
    shared.parts.acme.directory.as_deref()
}

fn list(
    shared: &Shared,
    request: &pb::ListDomainsRequest,
    view: &State,
) -> Result<(pb::DomainsResponse, BTreeSet<String>), ApiError> {
    let whole = shared.parts.consensus.view();
    let (domains, addresses) =
        validate::list(request, (&*whole, view), &whole.acme(flag(shared)), shared.now())?;
    Ok((pb::DomainsResponse { domains, routing: validate::list_routing(request, view)? }, addresses))
}

fn of_service(shared: &Shared, done: &WriteResult<ServiceKey>) -> Result<pb::DomainsResponse, Error> {
    let key = &done.subject;
    if done.view.service(key).is_none() {
        return Ok(pb::DomainsResponse::default());
    }
    let (cluster, service) = (key.cluster.to_string(), key.name.to_string());
    Ok(list(shared, &pb::ListDomainsRequest { cluster, service, check_dns: false }, &done.view)?.0)
}

async fn check(
    domain: &mut pb::Domain,
    resolver: &Resolver,
    addresses: &BTreeSet<String>,
    deadline: Instant,
) {
    for record in &mut domain.records {
        let kind = match record.r#type.as_str() {
            "A" => Rtype::A,
            "AAAA" => Rtype::AAAA,
            _ => Rtype::CNAME,
        };
        let result = timeout_at(deadline, resolver.lookup(&record.name, kind)).await;
        match result {
            Ok(Ok(found)) => validate::judge(record, found, addresses),
            Ok(Err(error)) => record.error = error.to_string(),
            Err(_) => record.error = format!("no response within {DNS_CHECK_TIMEOUT:?}"),
        }
    }
    domain.records.retain(validate::is_relevant);
}

fn seal(shared: &Shared, request: &pb::UpdateAcmeSettingsRequest) -> Result<SealedSecrets, ApiError> {
    let seal = |what: &str, given: &Option<String>| match given.as_deref() {
        None => Ok(None),
        Some("") => Ok(Some(Vec::new())),
        Some(text) if text.len() <= ACME_SETTING_BYTES && decode_key(text).is_some() => {
            Ok(Some(shared.authenticator.seal(SEAL_CONTEXT, text, &shared.parts.entropy)))
        }
        Some(_) => Err(ApiError::invalid(format!(
            "The {what} must be base64, of at most {ACME_SETTING_BYTES} bytes."
        ))),
    };
    Ok(SealedSecrets {
        eab_key: seal("EAB HMAC key", &request.eab_hmac_key)?,
        tsig_secret: seal("TSIG secret", &request.tsig_secret)?,
    })
}

/// Makes the checks that the model cannot, on a request that it has accepted.
fn check_usable(shared: &Shared, request: &pb::UpdateAcmeSettingsRequest) -> Result<(), ApiError> {
    if !request.ca_pem().is_empty()
        && let Err(error) = shared.parts.web.trusting(request.ca_pem())
    {
        return Err(ApiError::invalid(format!("The CA certificates cannot be used: {}.", chain(&error))));
    }
    let program = shared.parts.acme.dns_dir.join(request.dns_program());
    let is_executable = |file: std::fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    if request.dns_program().is_empty() || program.metadata().is_ok_and(is_executable) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "{} is not an executable file. Install it on every controller.",
        program.display()
    )))
}
