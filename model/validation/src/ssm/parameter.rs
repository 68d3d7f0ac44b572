//! Validates Systems Manager requests that operate on parameters, with the error messages of AWS.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::ssm::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, Order};
use berth_types::ssm::command::PutParameter;
use berth_types::ssm::limits::{
    ADVANCED_PARAMETER_BYTES, PARAMETER_VERSIONS, PARAMETERS, STANDARD_PARAMETER_BYTES,
};
use berth_types::ssm::parameter::{Parameter, ParameterType, ParameterVersion};
use regex::RegexBuilder;

use crate::{Accepted, Admission, ListResult, MaybeAccepted};

mod filter;
pub mod label;
pub mod tags;

/// The maximum length of a parameter name. Source: SSM API, `PutParameter.Name`: at most 15 levels, and 1,011
/// characters excluding the ARN prefix.
const NAME_LENGTH: usize = 1_011;
const LEVELS: usize = 15;
/// The maximum number of names per request. Source: SSM API, `GetParameters.Names` and `DeleteParameters.Names`.
const NAMES: usize = 10;
/// The default page size of `GetParametersByPath`. Source: SSM API, `MaxResults`.
const RESULTS: usize = 10;
const DESCRIBE_RESULTS: usize = 50;
/// The maximum compiled size of an `AllowedPattern` regex, which bounds the time that a match takes.
const PATTERN_BYTES: usize = 4 << 20;

const STANDARD: &str = "Standard";
const ADVANCED: &str = "Advanced";

/// Looks up a parameter by name or ARN. Tries the name both with and without a leading slash, because an ARN does not
/// distinguish `name` from `/name`.
pub fn find<'a>(reference: &str, view: &'a State) -> Option<&'a Arc<Parameter>> {
    match reference.split_once(":parameter/") {
        Some((arn, _)) if arn.starts_with("arn:") && view.scope().check(reference).is_err() => None,
        Some((arn, rest)) if arn.starts_with("arn:") => {
            view.parameter(&format!("/{rest}")).or_else(|| view.parameter(rest))
        }
        _ => view.parameter(reference).or_else(|| find_by_other_spelling(reference, view)),
    }
}

/// Looks up a parameter under the other spelling of its name: `/name` for `name`, and vice versa. Both spellings denote
/// the same parameter.
fn find_by_other_spelling<'a>(name: &str, view: &'a State) -> Option<&'a Arc<Parameter>> {
    match name.strip_prefix('/') {
        Some(rest) => view.parameter(rest),
        None => view.parameter(&format!("/{name}")),
    }
}

/// Resolves `name`, `name:3` or `name:label` to a parameter, the selected version and the selector suffix.
pub fn select<'a>(
    reference: &str,
    view: &'a State,
) -> Result<(&'a Arc<Parameter>, &'a ParameterVersion, Option<String>), ApiError> {
    if let Some(parameter) = find(reference, view) {
        return Ok((parameter, parameter.latest(), None));
    }
    if reference.contains("/aws/reference/secretsmanager/") {
        let text = "Secrets cannot be read through /aws/reference/secretsmanager/. Use GetSecretValue, or the secret's ARN.";
        return Err(ApiError::new(Exception::ParameterNotFound, text));
    }
    let missing = || ApiError::new(Exception::ParameterNotFound, "");
    let (name, selector) = reference.rsplit_once(':').ok_or_else(missing)?;
    let parameter = find(name, view).ok_or_else(missing)?;
    // A label cannot start with a digit, so a numeric selector is always a version number.
    let (kind, version) = match selector.parse() {
        Ok(number) => ("version", parameter.version(number)),
        Err(_) => ("label", parameter.labelled(selector)),
    };
    let version = version.ok_or_else(|| missing_version(kind, selector, name))?;
    Ok((parameter, version, Some(format!(":{selector}"))))
}

/// Validates `PutParameter`, and returns the new version number and the tier. `sealed_value` is the request's value,
/// already encrypted.
pub fn put(
    request: &pb::PutParameterRequest,
    sealed_value: &[u8],
    view: &State,
    admission: &Admission,
) -> Accepted<(u64, String)> {
    let name = request.name();
    check_name(name)?;
    let known = view.parameter(name);
    if let Some(other) = find_by_other_spelling(name, view).filter(|_| known.is_none()) {
        let text = format!(
            "The parameter already exists as {}. To overwrite this value, use that name.",
            other.name
        );
        return Err(ApiError::new(Exception::ParameterAlreadyExists, text));
    }
    if request.overwrite() && !request.tags.is_empty() {
        let text = "Invalid request: tags and overwrite can't be used together. To create a parameter with tags, please \
                    remove overwrite flag. To update tags for an existing parameter, please use AddTagsToResource or \
                    RemoveTagsFromResource.";
        return Err(validation_error(text));
    }
    if known.is_some() && !request.overwrite() {
        let text = "The parameter already exists. To overwrite this value, set the overwrite option in the request to true.";
        return Err(ApiError::new(Exception::ParameterAlreadyExists, text));
    }
    if known.is_none() && view.parameters.len() >= PARAMETERS {
        let text = format!("The limit of {PARAMETERS} parameters is reached.");
        return Err(ApiError::new(Exception::ParameterLimitExceeded, text));
    }
    if !matches!(request.policies(), "" | "[]" | "[{}]") {
        return Err(validation_error("Policies are not supported: a parameter exists until it is deleted."));
    }
    if let Some(known) = known {
        check_history(known)?;
    }
    let before = known.map(|known| known.latest());
    let kind = match request.r#type.as_deref() {
        Some(spelling) => parse_type(spelling)?,
        None => before
            .map(|before| before.kind)
            .ok_or_else(|| validation_error("A parameter type is required."))?,
    };
    let tier = tier(request, before)?;
    let version = before.map_or(0, |before| before.version) + 1;
    let kept = |given: &Option<String>, of: fn(&ParameterVersion) -> &String| {
        given.clone().or_else(|| before.map(|before| of(before).clone())).unwrap_or_default()
    };
    let data_type = kept(&request.data_type, |before| &before.data_type);
    let allowed_pattern = kept(&request.allowed_pattern, |before| &before.allowed_pattern);
    check_pattern(&allowed_pattern, request.value())?;
    let put = PutParameter {
        name: name.to_owned(),
        tags: tags::parse(&request.tags)?,
        version: ParameterVersion {
            version,
            kind,
            sealed_value: sealed_value.to_vec(),
            description: kept(&request.description, |before| &before.description),
            key_id: kept(&request.key_id, |before| &before.key_id),
            tier: tier.clone(),
            data_type: if data_type.is_empty() { "text".to_owned() } else { data_type },
            written_at: admission.now,
            written_by: admission.principal.clone(),
            labels: Vec::new(),
            allowed_pattern,
        },
    };
    Ok(((version, tier), Command::PutParameter(Box::new(put))))
}

/// Checks that the whole of `value` matches the regex `pattern`. The error message omits the value, which may be
/// secret.
fn check_pattern(pattern: &str, value: &str) -> Result<(), ApiError> {
    if pattern.is_empty() {
        return Ok(());
    }
    let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES).build();
    // Compile the pattern alone first: an invalid pattern such as `a)(b` would become valid inside the anchoring group.
    let whole = compile(pattern).and_then(|_| compile(&format!("^(?:{pattern})$"))).map_err(|_| {
        let text = "AllowedPattern is not a valid regular expression, or is too complex. Lookaround and \
                    backreferences are not supported.";
        ApiError::new(Exception::InvalidAllowedPattern, text)
    })?;
    if whole.is_match(value) {
        return Ok(());
    }
    let text = format!("The parameter value does not match the allowed pattern {pattern}.");
    Err(ApiError::new(Exception::ParameterPatternMismatch, text))
}

/// Checks that another version can be added to a parameter. At the version limit the oldest version would be evicted,
/// so the check fails if that version has a label.
fn check_history(known: &Parameter) -> Result<(), ApiError> {
    let oldest = &known.versions[0];
    if known.versions.len() < PARAMETER_VERSIONS || oldest.labels.is_empty() {
        return Ok(());
    }
    let text = format!(
        "You attempted to create a new version of {} by calling the PutParameter API with the overwrite flag. Version {}, \
         the oldest version, can't be deleted because it has a label associated with it. Move the label to another version \
         of the parameter, and try again.",
        known.name, oldest.version
    );
    Err(ApiError::new(Exception::ParameterMaxVersionLimitExceeded, text))
}

/// Validates `DeleteParameter`.
pub fn delete(request: &pb::DeleteParameterRequest, view: &State) -> Accepted<()> {
    let known = find(request.name(), view).ok_or_else(|| ApiError::new(Exception::ParameterNotFound, ""))?;
    Ok(((), Command::DeleteParameters(vec![known.name.clone()])))
}

/// The result of `DeleteParameters`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletion {
    /// The names of the parameters that are deleted.
    pub names: Vec<String>,
    /// The requested names that match no parameter.
    pub unknown: Vec<String>,
}

/// Validates `DeleteParameters`.
pub fn delete_many(request: &pb::DeleteParametersRequest, view: &State) -> MaybeAccepted<Deletion> {
    check_count(&request.names)?;
    let (names, unknown): (Vec<_>, Vec<_>) =
        request.names.iter().cloned().partition(|name| find(name, view).is_some());
    let known: BTreeSet<String> =
        names.iter().filter_map(|name| Some(find(name, view)?.name.clone())).collect();
    let command = (!known.is_empty()).then(|| Command::DeleteParameters(known.into_iter().collect()));
    Ok((Deletion { names, unknown }, command))
}

/// Checks the number of names in a `GetParameters` or `DeleteParameters` request.
pub fn check_count(names: &[String]) -> Result<(), ApiError> {
    if (1..=NAMES).contains(&names.len()) {
        return Ok(());
    }
    Err(validation_error(format!("Between 1 and {NAMES} names can be given, not {}.", names.len())))
}

/// Returns a page of parameters for `GetParametersByPath`.
pub fn by_path(request: &pb::GetParametersByPathRequest, view: &State) -> ListResult<Arc<Parameter>> {
    let path = request.path();
    if !path.starts_with('/') {
        let text = "The parameter doesn't meet the parameter name requirements. The parameter name must begin with a \
                    forward slash \"/\".";
        return Err(validation_error(text));
    }
    let prefix = if path.ends_with('/') { path.to_owned() } else { format!("{path}/") };
    let is_below = |parameter: &&Arc<Parameter>| {
        let rest = match parameter.name.starts_with('/') {
            true => parameter.name.strip_prefix(&prefix),
            // A name without a leading slash belongs to the root path.
            false => (prefix == "/").then_some(&*parameter.name),
        };
        rest.is_some_and(|rest| request.recursive() || !rest.contains('/'))
            && filter::matches_all(&request.parameter_filters, parameter)
    };
    filter::check_for_path(&request.parameter_filters)?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, RESULTS)?;
    let found = view.parameters().filter(is_below).cloned();
    Ok(bounds.paginate(found, Order::Ascending, |parameter| parameter.name.clone()))
}

/// Returns a page of parameters for `DescribeParameters`.
pub fn describe(request: &pb::DescribeParametersRequest, view: &State) -> ListResult<Arc<Parameter>> {
    if !request.filters.is_empty() && !request.parameter_filters.is_empty() {
        return Err(validation_error(
            "You can use either Filters or ParameterFilters in a single request.".to_owned(),
        ));
    }
    let older = request.filters.iter().map(filter::from_legacy);
    let filters: Vec<_> = request.parameter_filters.iter().cloned().chain(older).collect();
    filter::check(&filters)?;
    // No other account shares parameters, so a request for shared parameters matches nothing.
    let passes = |parameter: &&Arc<Parameter>| !request.shared() && filter::matches_all(&filters, parameter);
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, DESCRIBE_RESULTS)?;
    let found = view.parameters().filter(passes).cloned();
    Ok(bounds.paginate(found, Order::Ascending, |parameter| parameter.name.clone()))
}

/// Returns the parameter and a page of its version numbers for `GetParameterHistory`.
pub fn history<'a>(
    request: &pb::GetParameterHistoryRequest,
    view: &'a State,
) -> Result<(&'a Arc<Parameter>, page::Page<u64>), ApiError> {
    let known = find(request.name(), view).ok_or_else(|| ApiError::new(Exception::ParameterNotFound, ""))?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, DESCRIBE_RESULTS)?;
    let numbers = known.versions.iter().map(|version| version.version);
    Ok((known, bounds.paginate(numbers, Order::Ascending, |number| format!("{number:020}"))))
}

/// Returns the version of a parameter that `GetParametersByPath` lists: the version with a label from the `Label`
/// filter, otherwise the latest.
pub fn listed_version<'a>(
    request: &pb::GetParametersByPathRequest,
    parameter: &'a Parameter,
) -> &'a ParameterVersion {
    filter::labelled(&request.parameter_filters, parameter).unwrap_or_else(|| parameter.latest())
}

fn missing_version(kind: &str, selector: &str, name: &str) -> ApiError {
    let text = format!(
        "Systems Manager could not find {kind} {selector} of {name}. Verify the {kind} and try again."
    );
    ApiError::new(Exception::ParameterVersionNotFound, text)
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-/".contains(&byte);
    if name.is_empty() || name.len() > NAME_LENGTH || !name.bytes().all(allowed) {
        let text = "Parameter name: can't be prefixed with \"ssm\" (case-insensitive). If formed as a path, it can consist of \
                    sub-paths divided by slash symbol; each sub-path can be formed as a mix of letters, numbers and the \
                    following 3 symbols .-_";
        return Err(validation_error(text));
    }
    if name.contains('/') && !name.starts_with('/') {
        return Err(validation_error("Parameter name must be a fully qualified name."));
    }
    let first = name.trim_start_matches('/').to_ascii_lowercase();
    if first.starts_with("aws") || first.starts_with("ssm") {
        return Err(validation_error(
            "Parameter name: can't be prefixed with \"aws\" or \"ssm\" (case-insensitive).",
        ));
    }
    if name.trim_matches('/').split('/').count() > LEVELS || name.contains("//") || name.ends_with('/') {
        return Err(validation_error(format!(
            "A parameter name must be a path of at most {LEVELS} non-empty levels."
        )));
    }
    Ok(())
}

fn parse_type(spelling: &str) -> Result<ParameterType, ApiError> {
    ParameterType::ALL.into_iter().find(|kind| kind.as_str() == spelling).ok_or_else(|| {
        let text = format!(
            "1 validation error detected: Value '{spelling}' at 'type' failed to satisfy constraint: Member must satisfy \
             enum value set: [SecureString, StringList, String]"
        );
        validation_error(text)
    })
}

fn tier(request: &pb::PutParameterRequest, before: Option<&ParameterVersion>) -> Result<String, ApiError> {
    let length = request.value().len();
    if length == 0 {
        return Err(validation_error("A parameter needs a value."));
    }
    let is_large = length > STANDARD_PARAMETER_BYTES;
    let tier = match request.tier() {
        "" if before.is_some_and(|before| before.tier == ADVANCED) => ADVANCED,
        "Intelligent-Tiering" if is_large => ADVANCED,
        "" | "Intelligent-Tiering" | STANDARD => STANDARD,
        ADVANCED => ADVANCED,
        other => {
            return Err(validation_error(format!(
                "{other} is not a valid tier: use Standard, Advanced or Intelligent-Tiering."
            )));
        }
    };
    if tier == STANDARD && is_large {
        let text = format!(
            "Standard tier parameters support a maximum parameter value of {STANDARD_PARAMETER_BYTES} characters. To \
             create a larger parameter value, upgrade the parameter to use the advanced-parameter tier."
        );
        return Err(validation_error(text));
    }
    if length > ADVANCED_PARAMETER_BYTES {
        let text = format!(
            "Advanced tier parameters support a maximum parameter value of {ADVANCED_PARAMETER_BYTES} characters."
        );
        return Err(validation_error(text));
    }
    Ok(tier.to_owned())
}

fn validation_error(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_must_be_a_single_word_or_an_absolute_path() {
        for name in ["db", "/db", "/prod/web/db.url", "a-b_c"] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", "prod/db", "/prod//db", "/prod/", "/aws/x", "ssm-x", "with space", "colon:1"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn value_size_is_limited_by_the_tier() {
        let put = |bytes: usize, tier: &str| pb::PutParameterRequest {
            value: Some("x".repeat(bytes)),
            tier: Some(tier.to_owned()),
            ..pb::PutParameterRequest::default()
        };
        let of = |bytes, named: &str| tier(&put(bytes, named), None).ok();
        assert_eq!(of(STANDARD_PARAMETER_BYTES, "").as_deref(), Some(STANDARD));
        assert_eq!(of(STANDARD_PARAMETER_BYTES + 1, ""), None);
        assert_eq!(of(STANDARD_PARAMETER_BYTES + 1, "Intelligent-Tiering").as_deref(), Some(ADVANCED));
        assert_eq!(of(ADVANCED_PARAMETER_BYTES + 1, ADVANCED), None);
    }
}
