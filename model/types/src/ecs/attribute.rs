//! Attributes of container instances: names with optional values, either built in or set by an operator.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use expression::Expression;

pub mod expression;

/// The name of the attribute that holds the CPU architecture: `x86_64` or `arm64`.
pub const CPU_ARCHITECTURE: &str = "ecs.cpu-architecture";

/// The name of the attribute that holds the availability zone.
pub const AVAILABILITY_ZONE: &str = "ecs.availability-zone";

/// A container instance's attributes, by name. `None` marks an attribute that has no value.
///
/// The map is copy-on-write, because an instance has dozens of attributes and is cloned for every task placed on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Attributes(Arc<BTreeMap<String, Option<String>>>);

/// Returns whether `text` is a valid attribute name. Source: ECS API, `Attribute`.
pub fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_/\\.".contains(&byte);
    (1..=128).contains(&text.len()) && text.bytes().all(allowed)
}

// === impl Attributes ===

impl Attributes {
    /// Returns whether an attribute with this name exists, with or without a value.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns an attribute's value, or `None` if the attribute is missing or has no value.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.0.get(name).and_then(Option::as_deref)
    }

    /// Adds or replaces an attribute.
    pub fn put(&mut self, name: &str, value: Option<&str>) {
        Arc::make_mut(&mut self.0).insert(name.to_owned(), value.map(str::to_owned));
    }

    /// Removes an attribute, and returns whether it existed.
    pub fn remove(&mut self, name: &str) -> bool {
        Arc::make_mut(&mut self.0).remove(name).is_some()
    }

    /// Returns all attributes, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_deref()))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> FromIterator<(&'a str, Option<&'a str>)> for Attributes {
    fn from_iter<I: IntoIterator<Item = (&'a str, Option<&'a str>)>>(pairs: I) -> Self {
        let owned = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        Self(Arc::new(owned.collect()))
    }
}
