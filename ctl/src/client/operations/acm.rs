//! The operations of certificates.

use berth_proto::acm::v1 as acm;
use berth_proto::acm::v1::certificates_client::CertificatesClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, safe};
use crate::json::HasDescriptor;

operations! { acm, CertificatesClient:
    ListCertificatesRequest => ListCertificatesResponse by list_certificates, safe;
    DescribeCertificateRequest => DescribeCertificateResponse by describe_certificate, safe;
}

described! { "berth.acm.v1", acm:
    ListCertificatesRequest, ListCertificatesResponse, DescribeCertificateRequest, DescribeCertificateResponse,
}
