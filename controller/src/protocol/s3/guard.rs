//! Checks that apply to all S3 operations once the signature is verified. They reject requests that use unsupported
//! features.

use std::sync::atomic::Ordering;

use s3s::S3Result;
use s3s::access::{S3Access, S3AccessContext};

use super::{RequestContext, Service, convert, error, operations};
use crate::services::aws::s3::limits::XML_BYTES;

/// The name prefixes of unsupported headers, each with the feature that it requests.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("x-amz-copy-source-server-side-encryption", "Encryption with a customer's key"),
    ("x-amz-grant-", "An ACL grant"),
    ("x-amz-if-match-", "A condition on size or time"),
    ("x-amz-mfa", "MFA"),
    ("x-amz-object-lock-", "Object Lock"),
    ("x-amz-server-side-encryption-aws-kms", "KMS"),
    ("x-amz-server-side-encryption-c", "Encryption with a customer's key or context"),
    ("x-amz-website-", "Website hosting"),
    ("x-amz-write-offset", "Appending to an object"),
];

/// The S3 operations that take no subresource. The s3s crate routes a request for an unknown subresource to one of
/// these operations, which would destroy data if it ran.
const WITHOUT_SUBRESOURCE: [&str; 5] =
    ["CopyObject", "CreateBucket", "DeleteBucket", "DeleteObject", "PutObject"];

/// The query parameters that the operations in `WITHOUT_SUBRESOURCE` accept, besides `x-amz-*`.
const PARAMETERS: [&str; 7] =
    ["awsaccesskeyid", "content-md5", "content-type", "expires", "signature", "versionid", "x-id"];

/// The S3 operations that a URL presigned with Signature Version 2 may call. They are restricted because Version 2 does
/// not sign every subresource, so the URL's holder could add one.
const LEGACY: [&str; 5] = ["DeleteObject", "GetObject", "HeadObject", "PutObject", "UploadPart"];

#[tonic::async_trait]
impl S3Access for Service {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        // The s3s crate is given only the access key that the request names, so any credentials that it has verified
        // belong to that key.
        context.credentials().ok_or_else(|| error::denied("The request is not signed."))?;
        self.0.is_verified.store(true, Ordering::Release);
        if self.0.region.is_none() {
            let text = format!("The region is wrong; expecting one of: {}.", self.0.endpoint.regions.names());
            return Err(error::new("AuthorizationHeaderMalformed", text));
        }
        let operation = context.s3_op().name();
        if !operations::is_served(operation) {
            let text =
                format!("{operation} is not supported. Berth has the part of S3 that deployment tools need.");
            return Err(error::not_implemented(text));
        }
        if self.0.is_legacy && !LEGACY.contains(&operation) {
            return Err(error::denied(format!("{operation} requires Signature Version 4.")));
        }
        // s3s has the same body size limit, but reports it as an internal error, which clients retry.
        if !matches!(operation, "PutObject" | "UploadPart") {
            self.0.body.limit(XML_BYTES);
        }
        if operation == "CreateBucket" {
            self.0.body.record();
        }
        check_query(operation, context.uri().query().unwrap_or_default())?;
        self.0.headers.keys().try_for_each(|name| self.0.check_header(name.as_str()))?;
        self.0.is_admitted.store(true, Ordering::Release);
        Ok(())
    }
}

fn check_query(operation: &str, query: &str) -> S3Result<()> {
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let name = name.to_ascii_lowercase();
        if name == "versionid" {
            convert::check_version(Some(&value))?;
        }
        let is_known = name.starts_with("x-amz-") || PARAMETERS.contains(&name.as_str());
        if !is_known && WITHOUT_SUBRESOURCE.contains(&operation) {
            return Err(error::not_implemented(format!("The subresource {name:?} is not supported.")));
        }
    }
    Ok(())
}

// === impl RequestContext ===

impl RequestContext {
    fn check_header(&self, name: &str) -> S3Result<()> {
        let value = self.header(name).unwrap_or_default();
        let is_checksum =
            |name: &str| convert::ALGORITHMS.iter().any(|it| convert::checksum_header(it) == name);
        let unsupported = match name {
            "x-amz-expected-bucket-owner" | "x-amz-source-expected-bucket-owner"
                if value != self.account() =>
            {
                return Err(error::denied("The bucket belongs to another account than the expected one."));
            }
            "x-amz-bucket-object-lock-enabled" => value.eq_ignore_ascii_case("true").then_some("Object Lock"),
            "x-amz-storage-class" => (value != "STANDARD").then_some("A storage class other than STANDARD"),
            "x-amz-checksum-algorithm" | "x-amz-checksum-mode" | "x-amz-checksum-type" => None,
            "x-amz-trailer" => (!is_checksum(&value.to_ascii_lowercase())).then_some("This trailer"),
            _ if name.starts_with("x-amz-checksum-") => {
                (!is_checksum(name)).then_some("This checksum algorithm")
            }
            _ => UNSUPPORTED.iter().find(|(start, _)| name.starts_with(start)).map(|(_, what)| *what),
        };
        unsupported
            .map_or(Ok(()), |what| Err(error::not_implemented(format!("{what} is not supported ({name})."))))
    }
}
