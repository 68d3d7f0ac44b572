//! The CloudFormation resource type for ACM certificates. Berth validates certificates itself, so no DNS validation
//! record is created.

use serde_json::json;

use super::json::{at, text};
use super::spec::Source::{Id, Path};
use super::spec::{BASE, Call, Delete, Edit, Read, Spec, Tagging};
use super::step::Step;
use super::{Progress, limits, tag};
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[CERTIFICATE, CDK_CERTIFICATE];

const CERTIFICATE: Spec = Spec {
    name: "AWS::CertificateManager::Certificate",
    service: "acm",
    mutable: "Tags",
    immutable: "DomainName KeyAlgorithm SubjectAlternativeNames ValidationMethod",
    no_effect: "CertificateExport CertificateTransparencyLoggingPreference DomainValidationOptions",
    required: "DomainName",
    check: |r| {
        let is_hidden = r["CertificateTransparencyLoggingPreference"] == "DISABLED";
        is_hidden.then(|| "Certificate transparency logging cannot be disabled.".to_owned())
    },
    note: |properties| {
        properties.get("ValidationMethod").is_some_and(|it| it == "EMAIL").then_some(
            "No approval email is sent. Berth validates the names through ACME, or signs with its private CA if ACME is off.",
        )
    },
    create: Some(Read::At(
        Call("RequestCertificate", |r| {
            // EMAIL is CDK's default.
            let skipped = if r["ValidationMethod"] == "EMAIL" { "ValidationMethod" } else { "" };
            r.except(skipped, json!({"IdempotencyToken": r.token(), "Tags": r.tags()}))
        }),
        "CertificateArn",
    )),
    id: Path(""),
    attributes: &[("CertificateArn", Id)],
    tags: Some(Tagging {
        read: Read::At(Call("ListTagsForCertificate", |r| json!({"CertificateArn": r.id()})), "Tags"),
        put: Edit("AddTagsToCertificate", |r, tags| json!({"CertificateArn": r.id(), "Tags": tags})),
        remove: Edit(
            "RemoveTagsFromCertificate",
            |r, keys| json!({"CertificateArn": r.id(), "Tags": tag::keys(keys)}),
        ),
    }),
    wait: Some(|r, _| Box::pin(wait(r))),
    delete: Delete::Once(Call("DeleteCertificate", |r| json!({"CertificateArn": r.id()}))),
    ..BASE
};

/// CDK's `DnsValidatedCertificate`. [`super::cdk::check_across_resources`] rejects other custom resources of this type.
pub(super) const CDK_CERTIFICATE: Spec = Spec {
    name: "AWS::CloudFormation::CustomResource",
    mutable: "Region RemovalPolicy ServiceToken Tags",
    immutable: "DomainName SubjectAlternativeNames",
    no_effect: "CertificateTransparencyLoggingPreference CleanupRecords HostedZoneId Route53Endpoint",
    required: "",
    check: |r| {
        let is_elsewhere = r["Region"].as_str().is_some_and(|it| ![it, ""].contains(&r.context.region));
        let problem = is_elsewhere.then(|| "The certificate must be in the region of the stack.".to_owned());
        problem.or_else(|| (CERTIFICATE.check)(r))
    },
    create: Some(Read::At(
        Call("RequestCertificate", |r| {
            let more = json!({"IdempotencyToken": r.token(), "Tags": r.tags(), "ValidationMethod": "DNS"});
            r.only("DomainName SubjectAlternativeNames", more)
        }),
        "CertificateArn",
    )),
    attributes: &[("Arn", Id)],
    delete: Delete::Steps(|r| Box::pin(delete_unless_retained(r))),
    ..CERTIFICATE
};

async fn delete_unless_retained(r: Step<'_>) -> Result<Progress, Failure> {
    if r.or("RemovalPolicy", "destroy") == "destroy" {
        r.call("DeleteCertificate", json!({"CertificateArn": r.id()})).await?;
    }
    Ok(Progress::Done)
}

/// Waits until the certificate is issued, because a listener cannot use it before then.
async fn wait(r: Step<'_>) -> Result<Progress, Failure> {
    let described = r.call("DescribeCertificate", json!({"CertificateArn": r.id()})).await?;
    let (status, reason) =
        (at(&described, "Certificate/Status"), at(&described, "Certificate/FailureReason"));
    match status.as_str() {
        Some("PENDING_VALIDATION") if r.context.elapsed < limits::ISSUANCE_TIMEOUT => {
            Ok(Progress::Waiting("Waiting for the certificate to be issued.".to_owned()))
        }
        Some("PENDING_VALIDATION" | "FAILED" | "VALIDATION_TIMED_OUT") => {
            Err(Failure::new(format!("The certificate was not issued. {}", text(reason))))
        }
        _ => Ok(Progress::Done),
    }
}
