//! Validates requests for secrets, with the error messages of AWS Secrets Manager.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::secretsmanager::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::arn::Scope;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order};
use berth_types::core::time::Timestamp;
use berth_types::secretsmanager::command::{ChangeSecret, Deletion};
use berth_types::secretsmanager::limits::{SECRET_BYTES, SECRETS};
use berth_types::secretsmanager::{CURRENT, Secret, SecretVersion};

use crate::{Accepted, Admission, ListResult, MaybeAccepted};

mod filter;
pub mod password;
pub mod policy;
pub mod reference;
mod retention;
pub mod stage;
pub mod tags;

/// The maximum length of a secret's name. Source: Secrets Manager API, `CreateSecret.Name`.
const NAME_LENGTH: usize = 512;
/// The valid range of a recovery window. Source: Secrets Manager API, `DeleteSecret.RecoveryWindowInDays`.
const RECOVERY_DAYS: std::ops::RangeInclusive<i64> = 7..=30;
/// The recovery window of a deletion that names none.
pub const DEFAULT_RECOVERY_DAYS: i64 = 30;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The number of random letters that follow the name and a hyphen in a secret's ARN.
pub(crate) const SUFFIX_LENGTH: usize = 6;
const LETTERS: &[u8; 52] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The maximum number of staging labels on one version. Source: Secrets Manager API, `VersionStages`.
const STAGES: usize = 20;
/// The maximum number of secrets in one batch read. Source: Secrets Manager API, `BatchGetSecretValue`.
const BATCH: usize = 20;

/// A request's secret value, encrypted for storage.
pub struct SealedValue<'a> {
    /// The ciphertext. `None` if the request has no value.
    pub value: Option<&'a [u8]>,
    /// Whether the value is binary data, encoded as Base64.
    pub is_binary: bool,
    /// Returns whether a stored version holds the same value as the request. The handler supplies this function,
    /// because the comparison needs the encryption key.
    pub matches_version: &'a dyn Fn(&SecretVersion) -> bool,
}

/// Returns the ARN of a secret.
pub fn arn(secret: &Secret, scope: &Scope) -> String {
    let (partition, region, account) = (&scope.partition, &scope.region, &scope.account);
    format!("arn:{partition}:secretsmanager:{region}:{account}:secret:{}-{}", secret.name, secret.suffix)
}

/// Looks up a secret by name or ARN. The ARN may omit its six-letter suffix.
pub fn find<'a>(reference: &str, view: &'a State) -> Result<&'a Arc<Secret>, ApiError> {
    let found = match reference.split_once(":secret:") {
        Some((arn, _)) if arn.starts_with("arn:") && view.scope().check(reference).is_err() => None,
        Some((arn, rest)) if arn.starts_with("arn:") => {
            let split = rest.len().checked_sub(SUFFIX_LENGTH + 1).and_then(|at| rest.split_at_checked(at));
            let exact = split.and_then(|(name, suffix)| {
                let secret = view.secret(name)?;
                (suffix.strip_prefix('-') == Some(secret.suffix.as_str())).then_some(secret)
            });
            exact.or_else(|| view.secret(rest))
        }
        _ => view.secret(reference),
    };
    found.ok_or_else(|| {
        ApiError::new(Exception::ResourceNotFound, "Secrets Manager can't find the specified secret.")
    })
}

/// Resolves a secret's name or ARN to its name, which is needed to encrypt a value for that secret.
pub fn name(reference: &str, view: &State) -> Result<String, ApiError> {
    find(reference, view).map(|secret| secret.name.clone())
}

/// Looks up a secret, and returns an error if it is scheduled for deletion.
fn find_usable<'a>(reference: &str, view: &'a State) -> Result<&'a Arc<Secret>, ApiError> {
    let secret = find(reference, view)?;
    if secret.delete_at.is_none() {
        return Ok(secret);
    }
    let text = "You can't perform this operation on the secret because it was marked for deletion.";
    Err(ApiError::new(Exception::InvalidRequest, text))
}

/// Validates a `CreateSecret` request. Returns the secret's name and the id of its first version, if any.
pub fn create(
    request: &pb::CreateSecretRequest,
    sealed_value: &SealedValue<'_>,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<(String, Option<String>)> {
    let name = request.name();
    check_name(name)?;
    if !request.add_replica_regions.is_empty() {
        let text =
            "Secrets are not replicated to other regions. Create the secret in each region that needs it.";
        return Err(ApiError::invalid(text));
    }
    check_type(request.r#type())?;
    check_value(request.secret_string.as_deref(), request.secret_binary.as_deref())?;
    let token = request.client_request_token.as_deref();
    if let Some(known) = view.secret(name) {
        if known.delete_at.is_some() {
            let text = "You can't create this secret because a secret with this name is already scheduled for deletion.";
            return Err(ApiError::new(Exception::InvalidRequest, text));
        }
        if let Ok(Some(id)) = retried_version(known, token, sealed_value, view) {
            return Ok(((name.to_owned(), Some(id)), None));
        }
        let text = format!("The operation failed because the secret {name} already exists.");
        return Err(ApiError::new(Exception::ResourceExists, text));
    }
    if view.secrets().count() >= SECRETS {
        let text = format!("The limit of {SECRETS} secrets is reached.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let version = version(sealed_value, token, &[], admission);
    let id = version.as_ref().map(|version| version.id.clone());
    let change = ChangeSecret {
        name: name.to_owned(),
        seen: 0,
        suffix: suffix(admission.ids.number()),
        description: Some(request.description().to_owned()),
        key_id: Some(request.kms_key_id().to_owned()),
        version,
        deletion: None,
        tags: Some(tags::parse(&request.tags)?),
        evicted: None,
    };
    Ok(((name.to_owned(), id), Some(Command::ChangeSecret(Box::new(change)))))
}

/// Validates a `PutSecretValue` request. Returns the secret's name and the version id.
pub fn put(
    request: &pb::PutSecretValueRequest,
    sealed_value: &SealedValue<'_>,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<(String, String)> {
    let secret = find_usable(request.secret_id(), view)?;
    check_value(request.secret_string.as_deref(), request.secret_binary.as_deref())?;
    if sealed_value.value.is_none() {
        return Err(ApiError::invalid("You must provide either SecretString or SecretBinary."));
    }
    if request.version_stages.len() > STAGES {
        return Err(ApiError::invalid(format!("A version can have at most {STAGES} staging labels.")));
    }
    let token = request.client_request_token.as_deref();
    if let Some(id) = retried_version(secret, token, sealed_value, view)? {
        return Ok(((secret.name.clone(), id), None));
    }
    let (mut stages, mut seen) = (request.version_stages.clone(), std::collections::BTreeSet::new());
    stages.retain(|stage| seen.insert(stage.clone()));
    if secret.versions.is_empty() && !stages.is_empty() && !stages.iter().any(|stage| stage == CURRENT) {
        // The first version always gets `AWSCURRENT`, in addition to the requested labels.
        stages.push(CURRENT.to_owned());
    }
    let version = version(sealed_value, token, &stages, admission);
    let id = version.as_ref().map(|version| version.id.clone()).unwrap_or_default();
    let change = ChangeSecret { version, evicted: retention::evicted(secret, view), ..empty_change(secret) };
    Ok(((secret.name.clone(), id), Some(Command::ChangeSecret(Box::new(change)))))
}

/// Validates an `UpdateSecret` request. Returns the secret's name and, if the request has a value, the version id.
pub fn update(
    request: &pb::UpdateSecretRequest,
    sealed_value: &SealedValue<'_>,
    view: &State,
    admission: &mut Admission,
) -> Accepted<(String, Option<String>)> {
    let secret = find_usable(request.secret_id(), view)?;
    check_type(request.r#type())?;
    check_value(request.secret_string.as_deref(), request.secret_binary.as_deref())?;
    let token = request.client_request_token.as_deref();
    let known = retried_version(secret, token, sealed_value, view)?;
    let version = if known.is_some() { None } else { version(sealed_value, token, &[], admission) };
    let id = known.or_else(|| version.as_ref().map(|version| version.id.clone()));
    let change = ChangeSecret {
        description: request.description.clone(),
        key_id: request.kms_key_id.clone(),
        evicted: retention::evicted(secret, view),
        version,
        ..empty_change(secret)
    };
    Ok(((secret.name.clone(), id), Command::ChangeSecret(Box::new(change))))
}

/// Validates a `DeleteSecret` request. Returns the ARN, the name and the end of the recovery window. The ARN and name
/// are returned here because the secret may be deleted immediately. A forced deletion succeeds even if the secret does
/// not exist.
pub fn delete(
    request: &pb::DeleteSecretRequest,
    view: &State,
    admission: &Admission,
) -> MaybeAccepted<(String, String, Timestamp)> {
    if request.force_delete_without_recovery() && request.recovery_window_in_days.is_some() {
        let text = "You can't use ForceDeleteWithoutRecovery in conjunction with RecoveryWindowInDays.";
        return Err(ApiError::invalid(text));
    }
    let days = request.recovery_window_in_days.unwrap_or(DEFAULT_RECOVERY_DAYS);
    if !RECOVERY_DAYS.contains(&days) {
        let text = "The RecoveryWindowInDays value must be between 7 and 30 days (inclusive).";
        return Err(ApiError::invalid(text));
    }
    let window = DAY * u32::try_from(days).unwrap_or_default();
    let window = if request.force_delete_without_recovery() { Duration::ZERO } else { window };
    let at = admission.now.plus(window);
    let secret = match find(request.secret_id(), view) {
        Err(_) if request.force_delete_without_recovery() => {
            let (name, Scope { partition, region, account }) = (request.secret_id(), view.scope());
            let arn = if name.starts_with("arn:") {
                name.to_owned()
            } else {
                format!("arn:{partition}:secretsmanager:{region}:{account}:secret:{name}")
            };
            return Ok(((arn, name.to_owned(), at), None));
        }
        found => found?,
    };
    let change = ChangeSecret { deletion: Some(Deletion::At(at)), ..empty_change(secret) };
    let subject = (arn(secret, view.scope()), secret.name.clone(), at);
    Ok((subject, Some(Command::ChangeSecret(Box::new(change)))))
}

/// Validates a `RestoreSecret` request.
pub fn restore(request: &pb::RestoreSecretRequest, view: &State) -> Accepted<String> {
    let secret = find(request.secret_id(), view)?;
    let change = ChangeSecret { deletion: Some(Deletion::Never), ..empty_change(secret) };
    Ok((secret.name.clone(), Command::ChangeSecret(Box::new(change))))
}

/// Returns the secret and the version that a `GetSecretValue` request selects.
pub fn value<'a>(
    request: &pb::GetSecretValueRequest,
    view: &'a State,
) -> Result<(&'a Arc<Secret>, &'a SecretVersion), ApiError> {
    let secret = find_usable(request.secret_id(), view)?;
    let id = request.version_id.as_deref().filter(|id| !id.is_empty());
    let stage = request.version_stage.as_deref().filter(|stage| !stage.is_empty());
    let version = secret.version(id, stage).ok_or_else(|| {
        let what = match (id, stage) {
            (Some(id), _) => format!("VersionId: {id}"),
            (None, stage) => format!("staging label: {}", stage.unwrap_or(CURRENT)),
        };
        let text = format!("Secrets Manager can't find the specified secret value for {what}");
        ApiError::new(Exception::ResourceNotFound, text)
    })?;
    Ok((secret, version))
}

/// Returns the secrets for a `BatchGetSecretValue` request: the ids that it lists, or the names that match its filters.
pub fn batch(request: &pb::BatchGetSecretValueRequest, view: &State) -> ListResult<String> {
    let (named, filters) = (&request.secret_id_list, &request.filters);
    if named.is_empty() == filters.is_empty() {
        return Err(ApiError::invalid("You must include Filters or SecretIdList, but not both."));
    }
    let most = i32::try_from(BATCH).unwrap_or(i32::MAX);
    if named.len() > BATCH || request.max_results.is_some_and(|requested| requested > most) {
        return Err(ApiError::invalid(format!("At most {BATCH} secrets can be retrieved at once.")));
    }
    if !named.is_empty() {
        return Ok(page::Page { items: named.clone(), next_token: None });
    }
    let request = pb::ListSecretsRequest {
        max_results: request.max_results.or(Some(most)),
        next_token: request.next_token.clone(),
        filters: filters.clone(),
        ..Default::default()
    };
    let page = list(&request, view)?;
    let items = page.items.iter().map(|secret| secret.name.clone()).collect();
    Ok(page::Page { items, next_token: page.next_token })
}

/// Returns a page of secrets for a `ListSecrets` request.
pub fn list(request: &pb::ListSecretsRequest, view: &State) -> ListResult<Arc<Secret>> {
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    filter::check(&request.filters)?;
    let is_shown = |secret: &&Arc<Secret>| {
        let is_there = request.include_planned_deletion() || secret.delete_at.is_none();
        is_there && filter::matches_all(&request.filters, secret)
    };
    let found = view.secrets().filter(is_shown).cloned();
    let (order, by) = order(request)?;
    Ok(bounds.paginate(found, order, |secret| by(secret)))
}

/// A function that returns a secret's sort key.
type SortKey = fn(&Secret) -> String;

/// Returns the sort order and sort key of a `ListSecrets` request. If the request sets neither, secrets are sorted by
/// name, ascending.
fn order(request: &pb::ListSecretsRequest) -> Result<(Order, SortKey), ApiError> {
    let order = match request.sort_order() {
        "" if request.sort_by().is_empty() => return Ok((Order::Ascending, |secret| secret.name.clone())),
        "" | "desc" => Order::Descending,
        "asc" => Order::Ascending,
        other => return Err(ApiError::invalid(format!("SortOrder must be asc or desc, is {other}."))),
    };
    let by: SortKey = match request.sort_by() {
        "name" => |secret| secret.name.clone(),
        "" | "created-date" => |secret| time_sort_key(secret.created_at, secret),
        "last-changed-date" => |secret| time_sort_key(secret.changed_at, secret),
        other => {
            let text = format!("SortBy must be created-date, last-changed-date or name, is {other}.");
            return Err(ApiError::invalid(text));
        }
    };
    Ok((order, by))
}

/// Returns a sort key that orders secrets by the time `at`, and then by name.
fn time_sort_key(at: Timestamp, secret: &Secret) -> String {
    format!("{:020} {}", at.unix_ms(), secret.name)
}

/// Detects a retried request, and returns the id of the version that the first attempt created. That id equals the
/// request's client token. Returns an error if that version has a different value.
fn retried_version(
    secret: &Secret,
    token: Option<&str>,
    sealed_value: &SealedValue<'_>,
    view: &State,
) -> Result<Option<String>, ApiError> {
    let known = sealed_value.value.and(token).and_then(|token| secret.version(Some(token), None));
    let Some(known) = known else { return Ok(None) };
    if (sealed_value.matches_version)(known) {
        return Ok(Some(known.id.clone()));
    }
    let text = format!(
        "You can't use ClientRequestToken {} because that value is already in use for a version of secret {}.",
        known.id,
        arn(secret, view.scope())
    );
    Err(ApiError::new(Exception::ResourceExists, text))
}

/// Returns an empty `ChangeSecret` for a secret, as a base for the fields that a request changes.
fn empty_change(secret: &Secret) -> ChangeSecret {
    ChangeSecret {
        name: secret.name.clone(),
        seen: secret.generation,
        suffix: secret.suffix.clone(),
        description: None,
        key_id: None,
        version: None,
        deletion: None,
        tags: None,
        evicted: None,
    }
}

fn version(
    sealed: &SealedValue<'_>,
    token: Option<&str>,
    stages: &[String],
    admission: &mut Admission,
) -> Option<SecretVersion> {
    let stages = if stages.is_empty() { vec![CURRENT.to_owned()] } else { stages.to_vec() };
    let id = token.filter(|token| !token.is_empty()).map(str::to_owned);
    Some(SecretVersion {
        sealed_value: sealed.value?.to_vec(),
        is_binary: sealed.is_binary,
        id: id.unwrap_or_else(|| berth_types::core::arn::uuid(admission.ids.number())),
        stages,
        created_at: admission.now,
    })
}

fn suffix(mut number: u128) -> String {
    let letter = |_| {
        let letters = LETTERS.len() as u128;
        let at = usize::try_from(number % letters).unwrap_or_default();
        number /= letters;
        char::from(LETTERS[at])
    };
    (0..SUFFIX_LENGTH).map(letter).collect()
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/_+=.@-!".contains(&byte);
    if (1..=NAME_LENGTH).contains(&name.len()) && name.bytes().all(allowed) {
        return Ok(());
    }
    let text = "Invalid name. Must be a valid name containing alphanumeric characters, or any of the following: -/_+=.@!";
    Err(ApiError::new(Exception::Validation, text))
}

fn check_type(kind: &str) -> Result<(), ApiError> {
    if kind.is_empty() {
        return Ok(());
    }
    let text = "Secrets managed by a third party are not supported: omit Type.";
    Err(ApiError::invalid(text))
}

fn check_value(string: Option<&str>, binary: Option<&str>) -> Result<(), ApiError> {
    if string.is_some() && binary.is_some() {
        return Err(ApiError::invalid(
            "You can't specify both a binary secret value and a string secret value.",
        ));
    }
    // The size limit applies to the decoded value, but binary values arrive as Base64.
    let bytes = |encoded: &str| encoded.trim_end_matches('=').len() * 3 / 4;
    let length = string.map(str::len).or_else(|| binary.map(bytes));
    if length.is_some_and(|length| length > SECRET_BYTES) {
        let text = format!("A secret value can have at most {SECRET_BYTES} bytes.");
        return Err(ApiError::invalid(text));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
