//! The filters of `DescribeParameters` and `GetParametersByPath`.

use berth_proto::ssm::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::ssm::parameter::{Parameter, ParameterVersion};

use super::validation_error;

/// The prefix of a filter key that selects by tag, as in `tag:KEY`.
const TAG: &str = "tag:";
const LABEL: &str = "Label";

/// Converts a legacy `ParametersFilter` to a `ParameterStringFilter`. Legacy filters match names by prefix, and other
/// values exactly.
pub(super) fn from_legacy(filter: &pb::ParametersFilter) -> pb::ParameterStringFilter {
    let option = if filter.key() == "Name" { "BeginsWith" } else { "Equals" };
    pb::ParameterStringFilter {
        key: filter.key.clone(),
        option: Some(option.to_owned()),
        values: filter.values.clone(),
    }
}

/// Rejects filters that `DescribeParameters` does not support.
pub(super) fn check(filters: &[pb::ParameterStringFilter]) -> Result<(), ApiError> {
    check_with(filters, |key, option| match key {
        "Name" => matches!(option, "" | "Equals" | "BeginsWith" | "Contains"),
        "Path" => matches!(option, "" | "Recursive" | "OneLevel"),
        "Type" | "Tier" | "KeyId" | "DataType" => matches!(option, "" | "Equals"),
        _ => key.starts_with(TAG) && matches!(option, "" | "Equals"),
    })
}

/// Rejects filters that `GetParametersByPath` does not support.
pub(super) fn check_for_path(filters: &[pb::ParameterStringFilter]) -> Result<(), ApiError> {
    check_with(filters, |key, option| matches!((key, option), ("Type" | "KeyId" | LABEL, "" | "Equals")))
}

/// Returns whether a parameter matches all of `filters`.
pub(super) fn matches_all(filters: &[pb::ParameterStringFilter], parameter: &Parameter) -> bool {
    filters.iter().all(|filter| matches_filter(filter, parameter))
}

/// Returns the parameter version that has one of the labels in the `Label` filters.
pub(super) fn labelled<'a>(
    filters: &[pb::ParameterStringFilter],
    parameter: &'a Parameter,
) -> Option<&'a ParameterVersion> {
    let mut wanted = filters.iter().filter(|filter| filter.key() == LABEL).flat_map(|filter| &filter.values);
    wanted.find_map(|label| parameter.labelled(label))
}

fn check_with(
    filters: &[pb::ParameterStringFilter],
    is_known: impl Fn(&str, &str) -> bool,
) -> Result<(), ApiError> {
    match filters.iter().find(|filter| !is_known(filter.key(), filter.option())) {
        None => Ok(()),
        Some(other) => {
            Err(validation_error(format!("The filter {} {} is not supported.", other.key(), other.option())))
        }
    }
}

fn matches_filter(filter: &pb::ParameterStringFilter, parameter: &Parameter) -> bool {
    let latest = parameter.latest();
    if let Some(key) = filter.key().strip_prefix(TAG) {
        let tag = parameter.tags.get(key);
        return tag.is_some_and(|value| filter.values.is_empty() || filter.values.contains(value));
    }
    let holds = |value: &String| match (filter.key(), filter.option()) {
        ("Name", "BeginsWith") => parameter.name.starts_with(value.as_str()),
        ("Name", "Contains") => parameter.name.contains(value.as_str()),
        ("Name", _) => parameter.name == *value,
        ("Type", _) => latest.kind.as_str() == value,
        ("Tier", _) => latest.tier == *value,
        (LABEL, _) => parameter.labelled(value).is_some(),
        ("KeyId", _) => latest.key_id == *value,
        ("DataType", _) => latest.data_type == *value,
        ("Path", option) => {
            let rest = parameter.name.strip_prefix(value.trim_end_matches('/'));
            let rest = rest.and_then(|rest| rest.strip_prefix('/'));
            rest.is_some_and(|rest| option != "OneLevel" || !rest.contains('/'))
        }
        _ => false,
    };
    filter.values.iter().any(holds)
}
