//! Launch templates: numbered, immutable versions of what a group's machines are launched with.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ec2::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::user_data::Settings;
use crate::core::id::Generation;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// Selects the version with the highest number.
pub const LATEST: &str = "$Latest";
/// Selects the default version.
pub const DEFAULT: &str = "$Default";

/// The launch templates of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// By id.
    pub(crate) templates: OrdMap<String, Arc<LaunchTemplate>>,
}

/// A launch template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LaunchTemplate {
    /// `lt-` and 17 hexadecimal digits.
    pub id: String,
    /// Unique in its region.
    pub name: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// The ARN of its creator.
    pub created_by: String,
    /// The request that created it.
    pub receipt: Option<Receipt>,
    /// Its own tags.
    pub tags: BTreeMap<String, String>,
    /// Rises with every change.
    pub generation: Generation,
    /// The number of a version that exists.
    pub default_version: u32,
    /// The highest number that was ever assigned. Numbers are not reused.
    pub last_number: u32,
    /// By number. Never empty.
    pub versions: OrdMap<u32, Arc<Version>>,
    /// Set if it stands for a launch configuration, which EC2's API does not show. The user data is in its only version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<Wire<berth_proto::asg::v1::LaunchConfiguration>>,
}

/// A version of a launch template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// Counts from 1.
    pub number: u32,
    /// `VersionDescription`.
    pub description: Option<String>,
    /// When it was created.
    pub created_at: Timestamp,
    /// The ARN of its creator.
    pub created_by: String,
    /// The request that created it.
    pub receipt: Option<Receipt>,
    /// As the caller gave it.
    pub data: Wire<pb::LaunchTemplateData>,
    /// `ImageId`, or the AMI id that its Systems Manager parameter had when the version was created.
    pub image_id: Option<String>,
    /// Read from the user data.
    pub settings: Settings,
}

/// Recognises a request that is repeated with its client token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// `ClientToken`.
    pub token: String,
    /// A hash of the request.
    pub digest: String,
}

/// A change of these tables.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a template, unless its name is taken.
    Create(Box<LaunchTemplate>),
    /// Changes a template.
    Edit {
        /// The template's id.
        id: String,
        /// The generation that it was decided from.
        generation: Generation,
        /// The change.
        edit: Edit,
    },
    /// Deletes the template with this id, unless a group uses it.
    Delete(String),
}

/// A change of one template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    /// Adds a version.
    AddVersion(Box<Version>),
    /// Makes this version the default.
    SetDefault(u32),
    /// Deletes these versions, unless a group names one of them.
    DeleteVersions(Vec<u32>),
    /// Replaces its tags.
    SetTags(BTreeMap<String, String>),
}

// === impl Tables ===

impl Tables {
    /// Whether the region has no template.
    pub fn is_empty(&self) -> bool {
        self.templates.is_empty()
    }

    /// A template by its id.
    pub fn by_id(&self, id: &str) -> Option<&Arc<LaunchTemplate>> {
        self.templates.get(id)
    }

    /// A template by its name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<LaunchTemplate>> {
        self.iter().find(|template| template.name == name)
    }

    /// The templates that are not launch configurations, by id.
    pub fn visible(&self) -> impl Iterator<Item = &Arc<LaunchTemplate>> {
        self.iter().filter(|template| template.configuration.is_none())
    }

    /// All templates, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LaunchTemplate>> {
        self.templates.values()
    }
}

// === impl Command ===

impl Command {
    /// Whether it creates a launch configuration.
    pub(crate) fn is_configuration(&self) -> bool {
        matches!(self, Self::Create(template) if template.configuration.is_some())
    }
}

// === impl LaunchTemplate ===

impl LaunchTemplate {
    /// The version that `$Latest`, `$Default` or a number selects. An empty selector means the default.
    pub fn version(&self, selector: &str) -> Option<&Arc<Version>> {
        self.versions.get(&match selector {
            LATEST => self.latest_version(),
            DEFAULT | "" => self.default_version,
            number => number.parse().ok()?,
        })
    }

    /// The number of that version.
    pub fn version_number(&self, selector: &str) -> Option<u32> {
        self.version(selector).map(|version| version.number)
    }

    /// The highest number among its versions.
    pub fn latest_version(&self) -> u32 {
        self.versions.get_max().map_or(self.default_version, |(number, _)| *number)
    }

    /// The template after a change.
    pub(crate) fn edited(&self, edit: &Edit) -> Self {
        let mut next = Self { generation: self.generation + 1, ..self.clone() };
        match edit {
            Edit::AddVersion(version) => {
                next.last_number = version.number;
                next.versions.insert(version.number, Arc::new((**version).clone()));
            }
            Edit::SetDefault(number) => next.default_version = *number,
            Edit::DeleteVersions(numbers) => {
                for number in numbers {
                    next.versions.remove(number);
                }
            }
            Edit::SetTags(tags) => next.tags.clone_from(tags),
        }
        next
    }
}

// === impl Version ===

impl Version {
    /// The tags that it gives to machines.
    pub fn instance_tags(&self) -> BTreeMap<String, String> {
        let specifications = self.data.tag_specifications.iter();
        let tags = specifications.filter(|one| one.resource_type() == "instance").flat_map(|one| &one.tags);
        tags.map(|tag| (tag.key().to_owned(), tag.value().to_owned())).collect()
    }
}
