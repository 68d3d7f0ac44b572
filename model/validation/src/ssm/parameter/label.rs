//! Validates requests on parameter labels: user-chosen names for parameter versions, which can be moved from one
//! version to another.

use std::sync::Arc;

use berth_proto::ssm::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::ssm::command::LabelParameter;
use berth_types::ssm::parameter::{Parameter, ParameterVersion};

use super::{missing_version, validation_error};
use crate::MaybeAccepted;

/// The maximum length of a label. Source: SSM API, `ParameterLabel`.
const LENGTH: usize = 100;

/// The result of `LabelParameterVersion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelResult {
    /// The number of the version that was labelled.
    pub version: u64,
    /// The requested labels that are invalid and were not added.
    pub invalid: Vec<String>,
}

/// The result of `UnlabelParameterVersion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlabelResult {
    /// The labels that were removed from the version.
    pub removed: Vec<String>,
    /// The requested labels that the version did not have.
    pub invalid: Vec<String>,
}

/// Validates `LabelParameterVersion`. Invalid labels are skipped and listed in the result; the valid ones are added.
pub fn add(request: &pb::LabelParameterVersionRequest, view: &State) -> MaybeAccepted<LabelResult> {
    let known = find(request.name(), view)?;
    let version = match request.parameter_version {
        None => known.latest(),
        Some(number) => find_version(known, number)?,
    };
    let mut labels = parse(&request.labels)?;
    let invalid = labels.extract_if(.., |label| !is_label(label)).collect();
    known.check_label_limit(version.version, &labels)?;
    let labelled = LabelResult { version: version.version, invalid };
    Ok((labelled, change(known, version, labels, Vec::new())))
}

/// Validates `UnlabelParameterVersion`.
pub fn remove(request: &pb::UnlabelParameterVersionRequest, view: &State) -> MaybeAccepted<UnlabelResult> {
    let known = find(request.name(), view)?;
    let number = request.parameter_version.ok_or_else(|| {
        let text = "1 validation error detected: Value null at 'parameterVersion' failed to satisfy constraint: Member must \
                    not be null";
        validation_error(text)
    })?;
    let version = find_version(known, number)?;
    let (removed, invalid): (Vec<_>, Vec<_>) =
        parse(&request.labels)?.into_iter().partition(|label| version.labels.contains(label));
    let command = change(known, version, Vec::new(), removed.clone());
    Ok((UnlabelResult { removed, invalid }, command))
}

fn change(
    known: &Parameter,
    version: &ParameterVersion,
    set: Vec<String>,
    removed: Vec<String>,
) -> Option<Command> {
    let changes = !set.is_empty() || !removed.is_empty();
    let change = LabelParameter { name: known.name.clone(), version: version.version, set, removed };
    changes.then(|| Command::LabelParameter(Box::new(change)))
}

/// Looks up a parameter by name. The label operations do not accept ARNs.
fn find<'a>(name: &str, view: &'a State) -> Result<&'a Arc<Parameter>, ApiError> {
    view.parameter(name).ok_or_else(|| ApiError::new(Exception::ParameterNotFound, ""))
}

fn find_version(known: &Parameter, number: i64) -> Result<&ParameterVersion, ApiError> {
    let found = u64::try_from(number).ok().and_then(|number| known.version(number));
    found.ok_or_else(|| missing_version("version", &number.to_string(), &known.name))
}

/// Checks the lengths of a request's labels, and returns the labels without duplicates.
fn parse(labels: &[String]) -> Result<Vec<String>, ApiError> {
    if labels.is_empty() || labels.iter().any(|label| label.is_empty() || label.len() > LENGTH) {
        let text = format!(
            "1 validation error detected: Value '[{}]' at 'labels' failed to satisfy constraint: Member must satisfy \
             constraint: [Member must have length less than or equal to {LENGTH}, Member must have length greater than or \
             equal to 1]",
            labels.join(", ")
        );
        return Err(validation_error(text));
    }
    let is_first = |(at, label): &(usize, &String)| !labels[..*at].contains(label);
    Ok(labels.iter().enumerate().filter(is_first).map(|(_, label)| label.clone()).collect())
}

fn is_label(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
        && !text.starts_with(|first: char| first.is_ascii_digit())
        && !["aws", "ssm"].iter().any(|reserved| lower.starts_with(reserved))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_reject_leading_digits_reserved_prefixes_and_symbols() {
        for label in ["prod", "Prod.2", "_x", "a-b"] {
            assert!(is_label(label), "{label}");
        }
        for label in ["1prod", "a/b", "a:b", "awsx", "SSMy", "with space", "ä"] {
            assert!(!is_label(label), "{label}");
        }
    }

    #[test]
    fn duplicate_labels_count_once() {
        let parsed = parse(&["a", "b", "a"].map(str::to_owned)).unwrap();
        assert_eq!(parsed, ["a", "b"]);
        assert!(parse(&[]).is_err() && parse(&["x".repeat(LENGTH + 1)]).is_err());
    }
}
