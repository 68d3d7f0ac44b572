//! Extracts the access key that an S3 request claims to be signed with. s3s verifies the signature, and this module
//! adds the checks that s3s omits.

use std::collections::BTreeMap;

use berth_process::net::TlsVersion;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use s3s::S3Result;

use super::error;
use crate::services::aws::s3::limits::MAX_PRESIGNED_LIFETIME;

/// The query parameters that make up a presigned URL's signature. Unlike other `x-amz-*` parameters, they do not become
/// headers.
const SIGNATURE_PARAMETERS: [&str; 6] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// The condition keys whose value is the header of the same name.
const HEADER_KEYS: [&str; 12] = [
    "s3:x-amz-acl",
    "s3:x-amz-content-sha256",
    "s3:x-amz-grant-full-control",
    "s3:x-amz-grant-read",
    "s3:x-amz-grant-read-acp",
    "s3:x-amz-grant-write",
    "s3:x-amz-grant-write-acp",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
    "s3:x-amz-website-redirect-location",
];

/// The access key and region that a request claims to be signed with, before verification.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) access_key_id: String,
    /// The region in the credential scope. `None` with Signature Version 2.
    pub(super) region: Option<String>,
    form: Form,
}

#[derive(Debug, PartialEq, Eq)]
enum Form {
    Header {
        signed: String,
    },
    Presigned {
        signed: String,
        life_s: Option<u64>,
    },
    /// Signature Version 2, which boto3 and the AWS CLI v1 use for presigned URLs by default. It covers all x-amz-* headers.
    Legacy {
        expires_unix_s: Option<i64>,
    },
}

fn parameters(uri: &Uri) -> BTreeMap<String, String> {
    form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect()
}

// === impl Claim ===

impl Claim {
    /// Extracts the access key that a request claims to be signed with, or returns `None` if it is not signed for S3.
    /// If the request has several kinds of signature, chooses the one that the s3s crate would.
    pub(super) fn of(uri: &Uri, headers: &HeaderMap) -> Option<Self> {
        let query = parameters(uri);
        if query.contains_key("Signature") {
            let access_key_id =
                query.get("AWSAccessKeyId").filter(|_| !query.contains_key("SignatureVersion"))?;
            let form = Form::Legacy { expires_unix_s: query.get("Expires")?.parse().ok() };
            return Some(Self { access_key_id: access_key_id.clone(), region: None, form });
        }
        if query.contains_key("X-Amz-Signature") {
            let signed = query.get("X-Amz-SignedHeaders").cloned().unwrap_or_default();
            let life_s = query.get("X-Amz-Expires").and_then(|seconds| seconds.parse().ok());
            return Self::scoped(query.get("X-Amz-Credential")?, Form::Presigned { signed, life_s });
        }
        let fields = headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("AWS4-HMAC-SHA256")?;
        let field = |name: &str| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        let signed = field("SignedHeaders=").unwrap_or_default().to_owned();
        Self::scoped(field("Credential=")?, Form::Header { signed })
    }

    /// Returns the condition keys that describe a prepared request's signature, connection and headers.
    pub(super) fn condition_keys(&self, request: &Parts, now_unix_ms: i64) -> Vec<(&'static str, String)> {
        let header =
            |name: &str| Some(String::from_utf8_lossy(request.headers.get(name)?.as_bytes()).into_owned());
        let (place, version, signed_unix_s) = match self.form {
            Form::Header { .. } => ("REST-HEADER", "AWS4-HMAC-SHA256", None),
            Form::Presigned { .. } => {
                let date = parameters(&request.uri).remove("X-Amz-Date").unwrap_or_default();
                ("REST-QUERY-STRING", "AWS4-HMAC-SHA256", crate::protocol::sigv4::unix_seconds(&date))
            }
            Form::Legacy { .. } => ("REST-QUERY-STRING", "AWS", None),
        };
        let mut keys = vec![("s3:authType", place.to_owned()), ("s3:signatureversion", version.to_owned())];
        keys.extend(
            signed_unix_s.map(|at| ("s3:signatureAge", (now_unix_ms - at * 1_000).max(0).to_string())),
        );
        keys.extend(request.extensions.get::<TlsVersion>().map(|it| ("s3:TlsVersion", it.0.to_owned())));
        keys.extend(HEADER_KEYS.into_iter().filter_map(|key| Some((key, header(key.strip_prefix("s3:")?)?))));
        keys
    }

    fn scoped(credential: &str, form: Form) -> Option<Self> {
        let [key, _, region, "s3", _] = credential.split('/').collect::<Vec<_>>()[..] else { return None };
        Some(Self { access_key_id: key.to_owned(), region: Some(region.to_owned()), form })
    }

    /// Rejects a request with parts that its signature does not cover, and turns the `x-amz-*` parameters of a
    /// presigned URL into headers.
    pub(super) fn prepare(&self, request: &mut Parts, now_unix_ms: i64) -> S3Result<()> {
        let content_type =
            request.headers.get(header::CONTENT_TYPE).map(|it| it.as_bytes().to_ascii_lowercase());
        // s3s would read a multipart POST body into memory before it checks anything.
        if request.method == Method::POST
            && content_type.is_some_and(|it| it.starts_with(b"multipart/form-data"))
        {
            return Err(error::not_implemented(
                "Uploads from HTML forms are not supported. Use a presigned PUT.",
            ));
        }
        if let Form::Header { signed } | Form::Presigned { signed, .. } = &self.form {
            check_signed(signed, &request.headers)?;
        }
        let life_s = match self.form {
            Form::Header { .. } => return Ok(()),
            Form::Presigned { life_s, .. } => life_s,
            // Allow for clock skew when computing the URL's remaining lifetime, because the signer's clock may be
            // ahead.
            Form::Legacy { expires_unix_s } => {
                let left =
                    |at: i64| at.saturating_sub(now_unix_ms / 1_000 + crate::protocol::sigv4::MAX_SKEW_S);
                expires_unix_s.map(|at| left(at).max(0).unsigned_abs())
            }
        };
        if life_s.is_none_or(|seconds| seconds > MAX_PRESIGNED_LIFETIME.as_secs()) {
            return Err(error::new(
                "AuthorizationQueryParametersError",
                "A presigned URL must expire within 7 days.",
            ));
        }
        lift_parameters(request)
    }
}

/// Rejects unsigned `x-amz-*` headers. The holder of a presigned PUT could otherwise add `x-amz-copy-source` and read
/// every object that the signer can.
fn check_signed(signed: &str, headers: &HeaderMap) -> S3Result<()> {
    let names = headers.keys().map(HeaderName::as_str);
    let names = names.filter(|name| name.starts_with("x-amz-") && *name != "x-amz-content-sha256");
    match names.chain(["host"]).find(|name| !signed.split(';').any(|signed| signed == *name)) {
        Some(name) => {
            Err(error::denied(format!("The header {name} is present in the request but was not signed.")))
        }
        None => Ok(()),
    }
}

fn lift_parameters(request: &mut Parts) -> S3Result<()> {
    for (name, value) in parameters(&request.uri) {
        let name = name.to_ascii_lowercase();
        // Skip checksum and payload hash parameters. The JavaScript SDK computes them for an empty body when it
        // presigns a URL, because it does not know the real body.
        let is_of_body = name.contains("checksum") || name == "x-amz-content-sha256";
        if name.starts_with("x-amz-") && !SIGNATURE_PARAMETERS.contains(&name.as_str()) && !is_of_body {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) =
                header.ok_or_else(|| error::invalid("An x-amz-* parameter is not a valid header."))?;
            request.headers.insert(name, value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PRESIGNED: &str = "/b/k?X-Amz-Credential=KEY%2F20260101%2Feu-west-1%2Fs3%2Faws4_request&X-Amz-Signature=0\
                             &X-Amz-SignedHeaders=host&X-Amz-Security-Token=a%2Bb&X-Amz-Expires=";

    fn prepared(uri: &str, headers: &[(&str, &str)]) -> Option<Result<Parts, String>> {
        let request = headers
            .iter()
            .fold(http::Request::put(uri), |request, (name, value)| request.header(*name, *value));
        let (mut request, ()) = request.body(()).ok()?.into_parts();
        let result = Claim::of(&request.uri, &request.headers)?.prepare(&mut request, 1_000_000);
        Some(result.map(|()| request).map_err(|error| error.code().as_str().to_owned()))
    }

    #[test]
    fn only_signatures_for_s3_are_claims() {
        let signed = |service| {
            let value = format!(
                "AWS4-HMAC-SHA256 Credential=K/20260101/r/{service}/aws4_request, SignedHeaders=host"
            );
            prepared("/", &[("authorization", &value)]).is_some()
        };
        assert!(signed("s3") && !signed("ecs"));
        assert!(prepared("/console/?Signature=1", &[]).is_none());
    }

    #[test]
    fn presigned_urls_reject_unsigned_headers_and_last_at_most_a_week() {
        let request = prepared(&format!("{PRESIGNED}604800"), &[]).unwrap().unwrap();
        assert_eq!(request.headers["x-amz-security-token"], "a+b");
        let copy = prepared(&format!("{PRESIGNED}60"), &[("x-amz-copy-source", "other/key")]);
        assert_eq!(copy.unwrap().unwrap_err(), "AccessDenied");
        for uri in [&format!("{PRESIGNED}604801"), "/b/k?AWSAccessKeyId=K&Signature=0&Expires=700000"] {
            assert_eq!(prepared(uri, &[]).unwrap().unwrap_err(), "AuthorizationQueryParametersError");
        }
    }

    proptest! {
        #[test]
        fn no_query_or_authorization_panics(query in "[!$-;=?-~]{0,40}", rest in "[ -~]{0,60}", expires: i64) {
            prepared(&format!("{PRESIGNED}{query}"), &[]);
            prepared(&format!("/?AWSAccessKeyId=K&Signature=0&Expires={expires}&x-amz-{query}"), &[]);
            prepared("/", &[("authorization", &format!("AWS4-HMAC-SHA256 Credential={rest}"))]);
        }
    }
}
