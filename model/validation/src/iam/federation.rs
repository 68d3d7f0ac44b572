//! Validates the requests of outbound identity federation, and builds the claims of its tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::sts::v1::GetWebIdentityTokenRequest;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, FederationError};
use berth_types::core::time::Timestamp;
use berth_types::core::{arn, http_url, tag};
use berth_types::iam::federation::{AwsRole, Federation, ROLE_TAG, SigningKey};
use berth_types::iam::limits::{TOKEN_AUDIENCES, TOKEN_PAYLOAD_BYTES};
use berth_types::iam::{self, Role};
use serde_json::json;
use url::{Host, Url};

use crate::Accepted;

/// Source: STS API, `GetWebIdentityToken.DurationSeconds`.
pub const DEFAULT_TOKEN_S: i32 = 300;
const TOKEN_S: std::ops::RangeInclusive<i32> = 60..=3_600;
/// Source: IAM API, `CreateOpenIDConnectProvider.Url`.
const URL_LENGTH: usize = 255;
const DISABLED: &str = "Outbound identity federation is disabled. Run `berth federation enable`.";

/// Generated keys. `current` is needed only at the first use and to revoke all keys.
#[derive(Clone, Debug, Default)]
pub struct NewKeys {
    pub current: Vec<SigningKey>,
    pub next: Vec<SigningKey>,
}

/// Who a token is about.
#[derive(Debug)]
pub struct Subject {
    /// The ARN of the role or user.
    pub arn: String,
    pub tags: BTreeMap<String, String>,
    pub region: String,
    /// When the caller's own credentials expire.
    pub until: Option<Timestamp>,
}

/// A token that is ready to be signed.
#[derive(Debug)]
pub struct UnsignedToken<'a> {
    pub key: &'a SigningKey,
    pub payload: String,
    pub expires_at: Timestamp,
}

/// Returns the issuer, whether or not it is enabled.
pub fn configured(view: &Installation) -> Result<&Federation, ApiError> {
    view.federation().ok_or_else(|| ApiError::new(FederationError::FeatureDisabled.into(), DISABLED))
}

/// Returns the issuer if it is enabled, and otherwise `error`.
pub fn enabled(view: &Installation, error: FederationError) -> Result<&Federation, ApiError> {
    view.federation().filter(|it| it.is_enabled).ok_or_else(|| ApiError::new(error.into(), DISABLED))
}

/// Returns the issuer as it is before any setting is changed.
pub fn initial(issuer: String, keys: NewKeys) -> Federation {
    Federation {
        is_enabled: false,
        issuer,
        sts_endpoint: String::new(),
        current: keys.current,
        next: keys.next,
        previous: Vec::new(),
        rotated_at: None,
        generation: 0,
    }
}

/// Validates `EnableOutboundWebIdentityFederation`. `initial` is used if there is no issuer yet.
pub fn enable(initial: &Federation, view: &Installation) -> Accepted<String> {
    let known = view.federation().unwrap_or(initial);
    if known.is_enabled {
        let text = "Outbound identity federation is already enabled.";
        return Err(ApiError::new(FederationError::FeatureEnabled.into(), text));
    }
    Ok((known.issuer.clone(), put(Federation { is_enabled: true, ..known.clone() })))
}

/// Validates `DisableOutboundWebIdentityFederation`.
pub fn disable(view: &Installation) -> Accepted<()> {
    let known = enabled(view, FederationError::FeatureDisabled)?;
    Ok(((), put(Federation { is_enabled: false, ..known.clone() })))
}

/// Validates `UpdateFederation`. `initial` is used if there is no issuer yet.
pub fn update(
    request: &pb::UpdateFederationRequest,
    initial: &Federation,
    view: &Installation,
) -> Accepted<()> {
    let mut next = view.federation().unwrap_or(initial).clone();
    next.is_enabled = request.enabled.unwrap_or(next.is_enabled);
    if let Some(issuer) = &request.issuer {
        next.issuer = checked_url("issuer", issuer)?;
    }
    match request.sts_endpoint.as_deref() {
        None => {}
        Some("") => next.sts_endpoint.clear(),
        Some(endpoint) => next.sts_endpoint = checked_url("STS endpoint", endpoint)?,
    }
    Ok(((), put(next)))
}

/// Validates `RotateFederationKeys`. `checked` is the issuer whose published documents the caller has checked.
pub fn rotate(checked: &Federation, keys: &NewKeys, view: &Installation, now: Timestamp) -> Accepted<()> {
    let known = configured(view)?;
    if known.generation != checked.generation {
        return Err(ApiError::client("The settings or the keys have changed meanwhile. Try again."));
    }
    let (current, previous) = if keys.current.is_empty() {
        let public = |key: &SigningKey| SigningKey { sealed: Vec::new(), ..key.clone() };
        (known.next.clone(), known.current.iter().map(public).collect())
    } else {
        (keys.current.clone(), Vec::new())
    };
    Ok((
        (),
        put(Federation {
            current,
            next: keys.next.clone(),
            previous,
            rotated_at: Some(now),
            ..known.clone()
        }),
    ))
}

/// Returns a role and the AWS role that it names.
pub fn aws_role<'a>(name: &str, view: &'a Installation) -> Result<(&'a Role, AwsRole<'a>), ApiError> {
    let role = super::role(name.rsplit('/').next(), view)?;
    let target = AwsRole::of(&role.tags)?.ok_or_else(|| {
        ApiError::invalid(format!(
            "The role {} names no AWS role. Set its tag {ROLE_TAG} to that role's ARN.",
            role.name
        ))
    })?;
    Ok((role, target))
}

/// Serves `GetFederationTrustPolicy`.
pub fn trust_policy(
    name: &str,
    view: &Installation,
) -> Result<pb::GetFederationTrustPolicyResponse, ApiError> {
    let (federation, (role, target)) = (configured(view)?, aws_role(name, view)?);
    if !federation.issuer.starts_with("https://") {
        return Err(ApiError::client(format!(
            "AWS cannot trust the issuer {}. Set a public https URL with `berth federation enable --issuer`.",
            federation.issuer
        )));
    }
    let policy = federation.trust_policy(&view.role_arn(role), &target).to_string();
    Ok(pb::GetFederationTrustPolicyResponse { aws_role_arn: target.arn.to_owned(), policy })
}

/// Validates `GetWebIdentityToken`. `id` is a random number.
pub fn token<'a>(
    request: &GetWebIdentityTokenRequest,
    subject: &Subject,
    view: &'a Installation,
    (now, id): (Timestamp, u128),
) -> Result<UnsignedToken<'a>, ApiError> {
    let federation = enabled(view, FederationError::OutboundWebIdentityFederationDisabled)?;
    let key = federation.current.iter().find(|key| key.algorithm.name() == request.signing_algorithm());
    let key = key.ok_or_else(|| ApiError::invalid("SigningAlgorithm must be RS256 or ES384."))?;
    let audiences = &request.audience;
    if !(1..=TOKEN_AUDIENCES).contains(&audiences.len()) || audiences.iter().any(String::is_empty) {
        return Err(ApiError::invalid(format!(
            "Audience must have 1 to {TOKEN_AUDIENCES} values that are not empty."
        )));
    }
    let expires_at = expiry(request.duration_seconds.unwrap_or(DEFAULT_TOKEN_S), subject, now)?;
    let request_tags = tag::of_pairs(request.tags.iter().map(|tag| (tag.key(), tag.value())))?;
    let audience = if let [only] = audiences.as_slice() { json!(only) } else { json!(audiences) };
    let claims = json!({
        "iss": federation.issuer,
        "sub": subject.arn,
        "aud": audience,
        "iat": now.unix_ms() / 1_000,
        "exp": expires_at.unix_ms() / 1_000,
        "jti": arn::uuid(id),
        "https://sts.amazonaws.com/": {
            "aws_account": view.scope().account,
            "source_region": subject.region,
            "principal_tags": subject.tags,
            "request_tags": request_tags,
        },
    });
    let payload = claims.to_string();
    if payload.len() > TOKEN_PAYLOAD_BYTES {
        let text = format!("The token's claims are larger than {TOKEN_PAYLOAD_BYTES} bytes. Use fewer tags.");
        return Err(ApiError::new(FederationError::JwtPayloadSizeExceeded.into(), text));
    }
    Ok(UnsignedToken { key, payload, expires_at })
}

fn expiry(seconds: i32, subject: &Subject, now: Timestamp) -> Result<Timestamp, ApiError> {
    if !TOKEN_S.contains(&seconds) {
        let (least, most) = (TOKEN_S.start(), TOKEN_S.end());
        return Err(ApiError::invalid(format!(
            "DurationSeconds is {seconds}; it must be between {least} and {most}."
        )));
    }
    let expires_at = now.plus(Duration::from_secs(seconds.unsigned_abs().into()));
    if subject.until.is_some_and(|until| until < expires_at) {
        let text = "The token would expire after the credentials that request it. Lower DurationSeconds.";
        return Err(ApiError::new(FederationError::SessionDurationEscalation.into(), text));
    }
    Ok(expires_at)
}

/// Checks a URL from which keys or credentials are read. Only loopback may do without TLS.
fn checked_url(what: &str, text: &str) -> Result<String, ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || ".-_/:~".contains(char);
    let is_loopback = Url::parse(text).is_ok_and(|url| match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    });
    let is_secure = http_url::parse(text)
        .is_some_and(|url| !url.authority.is_empty() && (url.scheme == "https" || is_loopback));
    if !is_secure || text.len() > URL_LENGTH || !text.chars().all(is_allowed) {
        return Err(ApiError::invalid(format!(
            "The {what} must be an https URL of at most {URL_LENGTH} characters, without a user or a query."
        )));
    }
    Ok(text.trim_end_matches('/').to_owned())
}

fn put(federation: Federation) -> Command {
    let next = Federation { generation: federation.generation + 1, ..federation };
    super::command(iam::command::Command::PutFederation(next))
}
