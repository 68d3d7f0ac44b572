//! From the state to response messages. Exactly the members that ECS returns; what a client registered is echoed as it
//! was, and the rest is filled in here.

use berth_model::core::enums;
use berth_model::core::error::ApiError;
use berth_model::core::tag::Tag;
use berth_model::core::time::Timestamp;
use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;

pub(super) mod capacity_provider;
pub(super) mod cluster;
pub(crate) mod container_instance;
pub(super) mod daemon;
pub(super) mod service;
pub(super) mod service_deployment;
pub(crate) mod task;
pub(super) mod task_definition;

/// Whether tags are part of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    /// They are.
    Shown,
    /// They are not: the caller did not ask to include them.
    Hidden,
}

/// Tags as messages.
pub(crate) fn tags(tags: &[Tag]) -> Vec<pb::Tag> {
    tags.iter().map(|tag| pb::Tag { key: Some(tag.key.clone()), value: Some(tag.value.clone()) }).collect()
}

/// A point in time that may not have come.
fn time(at: Option<Timestamp>) -> Option<prost_types::Timestamp> {
    at.map(Timestamp::to_message)
}

/// A count; more than the schema's `int32` holds is shown as the most that it holds.
fn count(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

/// Text that is empty when there is none.
fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

// === impl Tags ===

impl Tags {
    /// Shown if the list has the member that asks for them.
    pub(super) fn if_included<E: TryFrom<i32> + AwsName + PartialEq>(
        include: &[i32],
        asks: E,
    ) -> Result<Self, ApiError> {
        let include: Vec<E> = enums::members("include", include)?;
        Ok(if include.contains(&asks) { Self::Shown } else { Self::Hidden })
    }

    /// The tags, if they are shown.
    fn filter(self, tags: Vec<pb::Tag>) -> Vec<pb::Tag> {
        match self {
            Self::Shown => tags,
            Self::Hidden => Vec::new(),
        }
    }
}
