//! Validates requests for OpenID Connect identity providers.

use berth_proto::iam::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::limits::IDENTITY_PROVIDERS;
use berth_types::iam::{IdentityProvider, stored_issuer};

use super::{missing, retag, tags};
use crate::{Accepted, Admission};

/// Limits of an identity provider. Source: IAM API, `CreateOpenIDConnectProvider`.
const AUDIENCES: usize = 100;
const URL_LENGTH: usize = 255;
const THUMBPRINTS: usize = 5;

/// Validates a `CreateOpenIDConnectProvider` request.
pub fn create(
    request: &pb::CreateOpenIdConnectProviderRequest,
    view: &Installation,
    admission: &Admission,
) -> Accepted<String> {
    let url = request.url();
    let is_plain = |place: &&str| {
        let is_allowed = |char: char| char.is_ascii_alphanumeric() || ".-_/:~".contains(char);
        !place.is_empty()
            && !place.starts_with(['/', ':'])
            && place.len() <= URL_LENGTH
            && place.chars().all(is_allowed)
    };
    let place = Some(stored_issuer(url)).filter(is_plain).ok_or_else(|| {
        ApiError::invalid(format!("The URL {url:?} is not valid: https://, a host, and no query, of at most {URL_LENGTH} characters."))
    })?;
    if view.identity_provider(place).is_some() {
        let text = format!("Provider with url {url} already exists.");
        return Err(ApiError::new(Exception::EntityAlreadyExists, text));
    }
    super::check_quota(
        "OpenIdConnectProvidersPerAccount",
        view.identity_providers().count() + 1,
        IDENTITY_PROVIDERS,
    )?;
    let provider = IdentityProvider {
        place: place.to_owned(),
        audiences: request.client_ids.iter().cloned().collect(),
        thumbprints: request.thumbprints.clone(),
        created_at: admission.now,
        tags: tags(&request.tags)?,
        generation: 0,
    };
    Ok((place.to_owned(), put(provider)?))
}

/// Returns the identity provider with this ARN, or a `NoSuchEntity` error.
pub fn find<'a>(arn: &str, view: &'a Installation) -> Result<&'a IdentityProvider, ApiError> {
    let mut all = view.identity_providers();
    let found = all.find(|provider| view.scope().identity_provider(&provider.place) == arn);
    found.ok_or_else(|| missing(format!("OpenIDConnect Provider not found for arn {arn}")))
}

/// Validates an update of a provider, for `AddClientIDToOpenIDConnectProvider`,
/// `RemoveClientIDFromOpenIDConnectProvider` and `UpdateOpenIDConnectProviderThumbprint`.
pub fn update(arn: &str, view: &Installation, change: impl FnOnce(&mut IdentityProvider)) -> Accepted<()> {
    let mut provider = find(arn, view)?.clone();
    change(&mut provider);
    provider.generation += 1;
    Ok(((), put(provider)?))
}

/// Validates a `TagOpenIDConnectProvider` or `UntagOpenIDConnectProvider` request.
pub fn tag(arn: &str, add: &[pb::Tag], remove: &[String], view: &Installation) -> Accepted<()> {
    let mut tags = find(arn, view)?.tags.clone();
    retag(&mut tags, add, remove)?;
    update(arn, view, |provider| provider.tags = tags)
}

/// Validates a `DeleteOpenIDConnectProvider` request.
pub fn delete(request: &pb::DeleteOpenIdConnectProviderRequest, view: &Installation) -> Accepted<()> {
    Ok(((), Command::DeleteIdentityProvider(find(request.arn(), view)?.place.clone())))
}

fn put(provider: IdentityProvider) -> Result<Command, ApiError> {
    super::check_quota("ClientIdsPerOpenIdConnectProvider", provider.audiences.len(), AUDIENCES)?;
    super::check_quota("ThumbprintsPerOpenIdConnectProvider", provider.thumbprints.len(), THUMBPRINTS)?;
    let is_invalid = |text: &String| text.is_empty() || text.len() > URL_LENGTH;
    if provider.audiences.iter().chain(&provider.thumbprints).any(is_invalid) {
        return Err(ApiError::invalid(format!(
            "A client ID or thumbprint must have 1 to {URL_LENGTH} characters."
        )));
    }
    Ok(Command::PutIdentityProvider(Box::new(provider)))
}
