//! The handlers of AWS Certificate Manager (ACM). Private keys are encrypted before they are proposed, and are sent
//! only to proxies.

use berth_proto::acm::v1 as pb;
use berth_proto::acm::v1::certificates_server::Certificates;
use berth_types::acm::seal_context;
use berth_types::acm::settings::delegated_name;
use berth_types::core::arn::uuid;
use berth_validation::acm::{self as validate, ImportedCertificate};
use tonic::Request;

use crate::api::error::IntoStatus as _;
use crate::api::handlers::{Handlers, Reply, RpcResult};

pub mod acme;
pub(crate) mod definition;
pub(crate) mod dns;
mod key;
pub(crate) mod parse;
mod permissions;
mod private_ca;

impl Certificates for Handlers {
    async fn import_certificate(
        &self,
        request: Request<pb::ImportCertificateRequest>,
    ) -> RpcResult<pb::ImportCertificateResponse> {
        let shared = self.shared();
        let entropy = &shared.parts.entropy;
        let read = parse::parse_import(request.get_ref()).map_err(|rejection| rejection.into_status())?;
        let id = match request.get_ref().certificate_arn().rsplit('/').next() {
            Some(known) if !known.is_empty() => known.to_owned(),
            _ => uuid(entropy.u128()),
        };
        let brought = ImportedCertificate {
            sealed_key: shared.authenticator.seal(&seal_context(&id), &read.key_pem, entropy),
            id,
            spec: read.spec,
            body_pem: read.body_pem,
            chain_pem: read.chain_pem,
        };
        let import =
            |request: &_, view: &_, admission: &mut _| validate::import(request, &brought, view, admission);
        let response = self.change(request, import, |arn, _| {
            Ok(pb::ImportCertificateResponse { certificate_arn: Some(arn) })
        });
        response.await
    }

    async fn request_certificate(
        &self,
        request: Request<pb::RequestCertificateRequest>,
    ) -> RpcResult<pb::RequestCertificateResponse> {
        let shared = self.shared();
        let id = uuid(shared.parts.entropy.u128());
        let ask = |request: &_, view: &_, admission: &mut _| validate::request(request, &id, view, admission);
        let response = self.decide(request, ask, |done| {
            Ok(pb::RequestCertificateResponse { certificate_arn: Some(done.subject) })
        });
        response.await
    }

    async fn describe_certificate(
        &self,
        request: Request<pb::DescribeCertificateRequest>,
    ) -> RpcResult<pb::DescribeCertificateResponse> {
        let (now, domain) = (self.shared().now(), &self.shared().parts.traffic_domain);
        let response = self.read_as(request, |request, view, admission| {
            let mut certificate = validate::describe(request, view, now)?;
            let (zone, id) =
                (admission.installation.acme(None).dns_zone, admission.installation.cluster_id());
            let records = certificate.domain_validation_options.iter_mut();
            for record in records.filter_map(|option| option.resource_record.as_mut()) {
                if let Some(name) = record.name().strip_prefix("_acme-challenge.") {
                    let target = delegated_name(name.trim_end_matches('.'), &zone, id);
                    record.value = (!zone.is_empty()).then(|| format!("{target}."));
                    continue;
                }
                // Point the validation record at the load balancers' domain, under which every name resolves to the
                // hosts that run a proxy.
                record.value.get_or_insert_with(|| format!("acm.{domain}."));
            }
            Ok(pb::DescribeCertificateResponse { certificate: Some(certificate) })
        });
        response.await
    }

    fn get_certificate(
        &self,
        request: Request<pb::GetCertificateRequest>,
    ) -> Reply<'_, pb::GetCertificateResponse> {
        self.read(request, |request, view| {
            let found = validate::find(request.certificate_arn(), view)?;
            Ok(pb::GetCertificateResponse {
                certificate: Some(found.body_pem.clone()),
                certificate_chain: Some(found.chain_pem.clone()).filter(|chain| !chain.is_empty()),
            })
        })
    }

    async fn list_certificates(
        &self,
        request: Request<pb::ListCertificatesRequest>,
    ) -> RpcResult<pb::ListCertificatesResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, view| {
            let page = validate::list(request, view, now)?;
            Ok(pb::ListCertificatesResponse {
                certificate_summary_list: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    fn delete_certificate(
        &self,
        request: Request<pb::DeleteCertificateRequest>,
    ) -> Reply<'_, pb::DeleteCertificateResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteCertificateResponse {}))
    }

    fn add_tags_to_certificate(
        &self,
        request: Request<pb::AddTagsToCertificateRequest>,
    ) -> Reply<'_, pb::AddTagsToCertificateResponse> {
        let add = |request: &pb::AddTagsToCertificateRequest, view: &_, _: &mut _| {
            validate::change_tags(request.certificate_arn(), &request.tags, &[], view)
        };
        self.change(request, add, |(), _| Ok(pb::AddTagsToCertificateResponse {}))
    }

    fn remove_tags_from_certificate(
        &self,
        request: Request<pb::RemoveTagsFromCertificateRequest>,
    ) -> Reply<'_, pb::RemoveTagsFromCertificateResponse> {
        let remove = |request: &pb::RemoveTagsFromCertificateRequest, view: &_, _: &mut _| {
            validate::change_tags(request.certificate_arn(), &[], &request.tags, view)
        };
        self.change(request, remove, |(), _| Ok(pb::RemoveTagsFromCertificateResponse {}))
    }

    fn list_tags_for_certificate(
        &self,
        request: Request<pb::ListTagsForCertificateRequest>,
    ) -> Reply<'_, pb::ListTagsForCertificateResponse> {
        self.read(request, |request, view| {
            let tags = &validate::find(request.certificate_arn(), view)?.tags;
            let tag = |(key, value): (&String, &String)| pb::Tag {
                key: Some(key.clone()),
                value: Some(value.clone()),
            };
            Ok(pb::ListTagsForCertificateResponse { tags: tags.iter().map(tag).collect() })
        })
    }
}
