//! The filters of `ListSecrets`.

use berth_proto::secretsmanager::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::secretsmanager::Secret;

/// The valid filter keys. Source: Secrets Manager API, `Filter.Key`.
const KEYS: [&str; 7] =
    ["description", "name", "tag-key", "tag-value", "primary-region", "owning-service", "all"];

/// Rejects filter keys that `ListSecrets` does not support.
pub(super) fn check(filters: &[pb::Filter]) -> Result<(), ApiError> {
    match filters.iter().find(|filter| !KEYS.contains(&filter.key())) {
        None => Ok(()),
        Some(other) => {
            let text =
                format!("The filter key {} is not valid. Valid keys: {}.", other.key(), KEYS.join(", "));
            Err(ApiError::invalid(text))
        }
    }
}

/// Whether a secret matches all filters.
pub(super) fn matches_all(filters: &[pb::Filter], secret: &Secret) -> bool {
    filters.iter().all(|filter| filter.values.iter().any(|value| matches_value(filter.key(), value, secret)))
}

/// Whether a secret matches one filter value. A leading `!` negates the value.
fn matches_value(key: &str, value: &str, secret: &Secret) -> bool {
    match value.strip_prefix('!') {
        Some(unwanted) => !matches_prefix(key, unwanted, secret),
        None => matches_prefix(key, value, secret),
    }
}

fn matches_prefix(key: &str, value: &str, secret: &Secret) -> bool {
    let is_described = |word: &str| secret.description.to_lowercase().starts_with(&word.to_lowercase());
    match key {
        "description" => is_described(value),
        "name" => secret.name.starts_with(value),
        "tag-key" => secret.tags.keys().any(|key| key.starts_with(value)),
        "tag-value" => secret.tags.values().any(|tag| tag.starts_with(value)),
        "all" => {
            let tags = secret.tags.iter().flat_map(|(key, value)| [key, value]);
            let texts: Vec<String> = [&secret.name, &secret.description]
                .into_iter()
                .chain(tags)
                .map(|it| it.to_lowercase())
                .collect();
            value.to_lowercase().split_whitespace().any(|word| texts.iter().any(|text| text.contains(word)))
        }
        // `primary-region` and `owning-service` never match, because Berth has no replicated or service-owned secrets.
        _ => false,
    }
}
