//! Which of a container's settings are secret. They are kept in a label, so that a restarted agent can still mask their
//! values, without storing them or asking a controller for values that may have changed.

use std::collections::BTreeSet;

use super::{ContainerSpec, label};

/// Marks variables, log options or paths of files as secret.
pub(crate) fn add(container_spec: &mut ContainerSpec, names: impl IntoIterator<Item = String>) {
    let mut all = parse(container_spec.labels.get(label::SECRETS));
    all.extend(names);
    container_spec.labels.insert(label::SECRETS.to_owned(), serde_json::Value::from_iter(all).to_string());
}

/// Returns the names in the label [`label::SECRETS`].
pub(super) fn parse(label: Option<&String>) -> BTreeSet<String> {
    label.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}
