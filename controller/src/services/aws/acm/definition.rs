//! The service definition of Certificate Manager.

use berth_proto::acm::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.acm.v1",
    aws: Some(AwsService {
        signing_name: "acm",
        target_prefix: "CertificateManager",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: false,
    routes: routes![pb::certificates_server::CertificatesServer],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[background::start::<super::acme::AcmeIssuer>, background::start::<super::private_ca::Signer>],
};

request_scope! {
    region:
    ImportCertificateRequest,
    RequestCertificateRequest,
    DescribeCertificateRequest,
    GetCertificateRequest,
    ListCertificatesRequest,
    DeleteCertificateRequest,
    AddTagsToCertificateRequest,
    RemoveTagsFromCertificateRequest,
    ListTagsForCertificateRequest,
}
