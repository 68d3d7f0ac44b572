//! AWS Signature Version 4: parses a request's `Authorization` header and verifies its signature.
//!
//! The signature is recomputed from the request with the secret of the named access key, and compared in constant time.
//! As in AWS, there is no replay protection: a copy of a request is accepted while its date is within [`MAX_SKEW_S`] of the
//! current time, in either direction.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use http::request::Parts;
use http::{HeaderMap, header};
use subtle::ConstantTimeEq;

/// The maximum difference between the signer's clock and this host's, in seconds. Source: AWS, 5 minutes.
pub const MAX_SKEW_S: i64 = 300;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const TERMINATOR: &str = "aws4_request";
/// The header that carries the date of the signature.
pub const DATE: &str = "x-amz-date";
/// The header that carries the token of temporary credentials.
pub const SESSION_TOKEN: &str = "x-amz-security-token";

/// Headers that must be signed if they are present, because changing one would change the meaning of the request.
const MUST_BE_SIGNED: [&str; 4] = ["host", DATE, SESSION_TOKEN, "x-amz-target"];

/// The parsed `Authorization` header of a SigV4 request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization<'a> {
    /// The access key that the request claims to be signed with.
    pub access_key_id: &'a str,
    /// The date in the credential scope, as `yyyymmdd`.
    pub date: &'a str,
    /// The region in the credential scope.
    pub region: &'a str,
    /// The signing name of the service in the credential scope.
    pub service: &'a str,
    signed_headers: Vec<&'a str>,
    signature: &'a str,
}

/// The reason why a request failed authentication, with AWS's error messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The request is not signed.
    #[error("Missing Authentication Token")]
    Missing,
    /// The `Authorization` or date header is malformed or incomplete.
    #[error("{0}")]
    Incomplete(String),
    /// The signature does not match, has expired, is not yet valid, or has the wrong scope.
    #[error("{0}")]
    Invalid(String),
    /// The access key or the session token is unknown.
    #[error("The security token included in the request is invalid.")]
    Unrecognized,
    #[error("The security token included in the request is expired")]
    Expired,
}

// === impl SignatureError ===

impl SignatureError {
    /// Returns the AWS exception name for this error.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Missing => "MissingAuthenticationTokenException",
            Self::Incomplete(_) => "IncompleteSignatureException",
            Self::Invalid(_) => "InvalidSignatureException",
            Self::Unrecognized => "UnrecognizedClientException",
            Self::Expired => "ExpiredTokenException",
        }
    }
}

// === impl Authorization ===

impl<'a> Authorization<'a> {
    /// Parses the `Authorization` header of a request.
    pub fn of(headers: &'a HeaderMap) -> Result<Self, SignatureError> {
        let value = headers.get(header::AUTHORIZATION).ok_or(SignatureError::Missing)?;
        let value = value
            .to_str()
            .map_err(|_| SignatureError::Incomplete("The Authorization header is not valid text.".into()))?;
        Self::parse(value)
    }

    /// Parses a header value of the form `AWS4-HMAC-SHA256 Credential=KEY/DATE/REGION/SERVICE/aws4_request,
    /// SignedHeaders=a;b, Signature=hex`.
    pub fn parse(value: &'a str) -> Result<Self, SignatureError> {
        let parameters = value.strip_prefix(ALGORITHM).ok_or(SignatureError::Missing)?;
        let named = |name: &str| {
            let mut parameters = parameters.split(',').map(str::trim);
            let found = parameters.find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix('='));
            found.ok_or_else(|| {
                SignatureError::Incomplete(format!("Authorization header requires '{name}' parameter."))
            })
        };
        let (credential, headers, signature) =
            (named("Credential")?, named("SignedHeaders")?, named("Signature")?);
        let scope: Vec<&str> = credential.split('/').collect();
        let [access_key_id, date, region, service, terminator] = scope[..] else {
            let text = "Credential must have exactly 5 slash-delimited elements, e.g. keyid/date/region/service/term";
            return Err(SignatureError::Incomplete(format!("{text}, got '{credential}'")));
        };
        if terminator != TERMINATOR {
            let text = "Credential should be scoped with a valid terminator";
            return Err(SignatureError::Invalid(format!("{text}: '{TERMINATOR}', not '{terminator}'.")));
        }
        let signed_headers = headers.split(';').collect();
        Ok(Self { access_key_id, date, region, service, signed_headers, signature })
    }

    /// Verifies the request's signature with the secret of its access key. `body` must be exactly as received.
    pub fn verify(
        &self,
        request: &Parts,
        body: &[u8],
        secret: &str,
        now_unix_ms: i64,
    ) -> Result<(), SignatureError> {
        let date = request.headers.get(DATE).and_then(|value| value.to_str().ok());
        let signed_at = date.and_then(|date| Some((date, unix_seconds(date)?)));
        let (date, signed_at) = signed_at.ok_or_else(no_date)?;
        self.check_headers(&request.headers)?;
        self.check_date(date, signed_at, now_unix_ms)?;
        let expected = self.sign(request, body, secret, signed_at)?;
        if bool::from(expected.as_bytes().ct_eq(self.signature.as_bytes())) {
            return Ok(());
        }
        Err(SignatureError::Invalid(
            "The request signature we calculated does not match the signature you provided. Check your AWS Secret \
             Access Key and signing method. Consult the service documentation for details."
                .into(),
        ))
    }

    fn check_headers(&self, headers: &HeaderMap) -> Result<(), SignatureError> {
        let unsigned = MUST_BE_SIGNED.iter().find(|name| {
            let named = self.signed_headers.iter().any(|signed| signed.eq_ignore_ascii_case(name));
            headers.contains_key(**name) && !named
        });
        let refused = |name: &&str| {
            Err(SignatureError::Invalid(format!(
                "'{name}' must be a 'SignedHeader' in the AWS Authorization."
            )))
        };
        if !headers.contains_key(header::HOST) {
            return refused(&"host");
        }
        unsigned.map_or(Ok(()), refused)
    }

    fn check_date(&self, date: &str, signed_at: i64, now_unix_ms: i64) -> Result<(), SignatureError> {
        let now = now_unix_ms.div_euclid(1_000);
        if date.get(..8) != Some(self.date) {
            let text =
                "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP";
            let of_request = date.get(..8).unwrap_or(date);
            return Err(SignatureError::Invalid(format!(
                "{text}: '{}' != '{of_request}', from '{date}'.",
                self.date
            )));
        }
        if signed_at < now.saturating_sub(MAX_SKEW_S) {
            let (limit, now) = (iso_8601(now - MAX_SKEW_S), iso_8601(now));
            let text = format!("Signature expired: {date} is now earlier than {limit} ({now} - 5 min.)");
            return Err(SignatureError::Invalid(text));
        }
        if signed_at > now.saturating_add(MAX_SKEW_S) {
            let (limit, now) = (iso_8601(now + MAX_SKEW_S), iso_8601(now));
            let text =
                format!("Signature not yet current: {date} is still later than {limit} ({now} + 5 min.)");
            return Err(SignatureError::Invalid(text));
        }
        Ok(())
    }

    /// Computes the expected signature with `secret`, over the headers listed in `SignedHeaders`.
    fn sign(
        &self,
        request: &Parts,
        body: &[u8],
        secret: &str,
        signed_at: i64,
    ) -> Result<String, SignatureError> {
        let unreadable = || SignatureError::Incomplete("The signed headers cannot be read.".to_owned());
        let headers = request.headers.iter().filter(|(name, _)| {
            self.signed_headers.iter().any(|signed| signed.eq_ignore_ascii_case(name.as_str()))
        });
        let headers: Option<Vec<_>> =
            headers.map(|(name, value)| Some((name.as_str(), value.to_str().ok()?))).collect();
        let headers = headers.ok_or_else(unreadable)?;
        let uri = request.uri.path_and_query().map_or("/", |path| path.as_str());
        let body = SignableBody::Bytes(body);
        let signable =
            SignableRequest::new(request.method.as_str(), Cow::Borrowed(uri), headers.into_iter(), body)
                .map_err(|_| unreadable())?;
        let mut settings = SigningSettings::default();
        // Sign exactly the headers that the request lists, including any that the library would exclude by default.
        settings.excluded_headers = None;
        let identity = Credentials::new(self.access_key_id, secret, None, None, "berth").into();
        let since = Duration::from_secs(u64::try_from(signed_at).map_err(|_| no_date())?);
        let parameters = v4::SigningParams::builder()
            .identity(&identity)
            .region(self.region)
            .name(self.service)
            .time(SystemTime::UNIX_EPOCH + since)
            .settings(settings)
            .build()
            .expect("every parameter was given")
            .into();
        Ok(sign(signable, &parameters).map_err(|_| unreadable())?.into_parts().1)
    }
}

fn no_date() -> SignatureError {
    SignatureError::Incomplete("Authorization header requires existence of a 'X-Amz-Date' header.".into())
}

/// Parses a date such as `20260131T120000Z` to Unix seconds.
pub(super) fn unix_seconds(date: &str) -> Option<i64> {
    let shape = date.bytes().enumerate().all(|(index, byte)| match index {
        8 => byte == b'T',
        15 => byte == b'Z',
        _ => byte.is_ascii_digit(),
    });
    if date.len() != 16 || !shape {
        return None;
    }
    let part = |from: usize, to: usize| &date[from..to];
    let text = format!(
        "{}-{}-{}T{}:{}:{}Z",
        part(0, 4),
        part(4, 6),
        part(6, 8),
        part(9, 11),
        part(11, 13),
        part(13, 15)
    );
    Some(text.parse::<prost_types::Timestamp>().ok()?.seconds)
}

/// Formats Unix seconds as a date such as `20260131T120000Z`.
pub(super) fn iso_8601(unix_seconds: i64) -> String {
    prost_types::Timestamp { seconds: unix_seconds, nanos: 0 }.to_string().replace(['-', ':'], "")
}

#[cfg(test)]
mod tests;
