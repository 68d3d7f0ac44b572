//! The IAM permissions that each Certificate Manager operation requires.

use berth_proto::acm::v1 as pb;
use berth_state::state::State;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("acm");
    operations.any_resource(&["ListCertificates"]);
    declare!(operations, RequestCertificateRequest, |request, needs| {
        let options = request.options.clone().unwrap_or_default();
        for (key, given, default) in [
            ("acm:ValidationMethod", request.validation_method(), "DNS"),
            ("acm:KeyAlgorithm", request.key_algorithm(), "EC_prime256v1"),
            (
                "acm:CertificateTransparencyLogging",
                options.certificate_transparency_logging_preference(),
                "ENABLED",
            ),
            ("acm:Export", options.export(), "DISABLED"),
        ] {
            needs.add_key(key, [if given.is_empty() { default } else { given }]);
        }
        let others = request.subject_alternative_names.iter().map(String::as_str);
        needs.keys("acm:DomainNames", others.chain([request.domain_name()]));
        tagged(&request.tags, needs);
    });
    declare!(operations, ImportCertificateRequest, |request, needs| {
        tagged(&request.tags, needs);
        needs.on(match request.certificate_arn() {
            "" => Resource::new(resources::arn("acm", "certificate/*", needs.view)),
            arn => certificate(arn, needs.view),
        });
    });
    declare!(
        operations,
        DescribeCertificateRequest
            | GetCertificateRequest
            | DeleteCertificateRequest
            | ListTagsForCertificateRequest,
        |request, needs| needs.on(certificate(request.certificate_arn(), needs.view))
    );
    declare!(operations, AddTagsToCertificateRequest | RemoveTagsFromCertificateRequest, |request, needs| {
        tagged(&request.tags, needs);
        needs.on(certificate(request.certificate_arn(), needs.view));
    });
}

fn certificate(arn: &str, view: &State) -> Resource {
    Resource::new(arn).tags(view.certificate(arn).into_iter().flat_map(|found| &found.tags))
}

fn tagged(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}
