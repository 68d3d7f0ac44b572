//! Renders ECS resources as response messages, with exactly the fields that ECS returns. Client input is echoed
//! unchanged, and the other fields are filled in here.

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::tag::Tag;
use berth_types::core::time::Timestamp;

pub(super) mod capacity_provider;
pub(super) mod cluster;
pub(crate) mod container_instance;
pub(super) mod daemon;
pub(crate) mod service;
pub(crate) mod service_deployment;
pub(crate) mod task;
pub(super) mod task_definition;
mod trigger;

/// Whether a response includes tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    Shown,
    /// The caller did not request tags with `include`.
    Hidden,
}

/// Converts tags to ECS messages.
pub(crate) fn tags(tags: &[Tag]) -> Vec<pb::Tag> {
    tags.iter().map(|tag| pb::Tag { key: Some(tag.key.clone()), value: Some(tag.value.clone()) }).collect()
}

/// Converts an optional timestamp to its protobuf message.
fn time(at: Option<Timestamp>) -> Option<prost_types::Timestamp> {
    at.map(Timestamp::to_message)
}

/// Converts a count to the schema's `int32`, saturating at `i32::MAX`.
fn count(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

/// Returns `None` for an empty string, otherwise a copy of it.
fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

// === impl Tags ===

impl Tags {
    /// Returns `Shown` if the request's `include` list contains the value `asks`.
    pub(super) fn if_included<E: TryFrom<i32> + AwsName + PartialEq>(
        include: &[i32],
        asks: E,
    ) -> Result<Self, ApiError> {
        let include: Vec<E> = enums::members("include", include)?;
        Ok(if include.contains(&asks) { Self::Shown } else { Self::Hidden })
    }

    /// Returns `tags` if they are shown, otherwise an empty list.
    fn filter(self, tags: Vec<pb::Tag>) -> Vec<pb::Tag> {
        match self {
            Self::Shown => tags,
            Self::Hidden => Vec::new(),
        }
    }
}
