//! Launch templates: numbered, immutable versions of the settings that an Auto Scaling group launches machines with.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::ec2::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::user_data::Settings;
use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The version selector for the version with the highest number.
pub const LATEST: &str = "$Latest";
/// The version selector for the template's default version.
pub const DEFAULT: &str = "$Default";

/// The launch templates of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    /// The templates, by id.
    pub templates: NameMap<Arc<LaunchTemplate>>,
}

/// An EC2 launch template with all its versions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LaunchTemplate {
    /// `lt-` and 17 hexadecimal digits.
    pub id: String,
    /// The name, unique in the region.
    pub name: String,
    pub created_at: Timestamp,
    /// The ARN of the principal that created the template.
    pub created_by: String,
    /// The client token and hash of the request that created the template, if it had a token.
    pub receipt: Option<IdempotencyRecord>,
    /// The tags of the template itself, not of the machines that it launches.
    pub tags: BTreeMap<String, String>,
    /// Incremented on every change.
    pub generation: Generation,
    /// The number of the default version, which always exists.
    pub default_version: u32,
    /// The highest version number ever assigned. Numbers are not reused.
    pub last_number: u32,
    /// The versions, by number. Never empty.
    pub versions: OrdMap<u32, Arc<Version>>,
    /// Set if the template represents an Auto Scaling launch configuration, which EC2's API does not list. The user
    /// data is in the template's only version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<Wire<berth_proto::asg::v1::LaunchConfiguration>>,
}

/// A version of a launch template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    /// The version number, starting at 1.
    pub number: u32,
    /// The request's `VersionDescription`.
    pub description: Option<String>,
    pub created_at: Timestamp,
    /// The ARN of the principal that created the version.
    pub created_by: String,
    /// The client token and hash of the request that created the version, if it had a token.
    pub receipt: Option<IdempotencyRecord>,
    /// The template data, as the caller gave it.
    pub data: Wire<pb::LaunchTemplateData>,
    /// The version's `ImageId`. If `ImageId` names a Systems Manager parameter, this is the AMI id that the parameter
    /// held when the version was created.
    pub image_id: Option<String>,
    /// The ECS settings parsed from the user data.
    pub settings: Settings,
}

/// An idempotency record, used to recognise a request that is retried with the same client token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// The request's `ClientToken`.
    pub token: String,
    /// A hash of the request.
    pub digest: String,
}

/// A change to the launch templates of a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a template, unless its name is taken.
    Create(Box<LaunchTemplate>),
    /// Changes a template.
    Edit {
        /// The template's id.
        id: String,
        /// The template generation that the edit was validated against.
        generation: Generation,
        edit: Edit,
    },
    /// Deletes the template with this id, unless an Auto Scaling group uses it.
    Delete(String),
}

/// A change to one launch template.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Edit {
    /// Adds a version.
    AddVersion(Box<Version>),
    /// Makes this version the default.
    SetDefault(u32),
    /// Deletes these versions, unless an Auto Scaling group names one of them.
    DeleteVersions(Vec<u32>),
    /// Replaces the template's tags.
    SetTags(BTreeMap<String, String>),
}

// === impl Tables ===

impl Tables {
    /// Whether the region has no launch templates.
    pub fn is_empty(&self) -> bool {
        self.templates.is_empty()
    }

    pub fn by_id(&self, id: &str) -> Option<&Arc<LaunchTemplate>> {
        self.templates.get(id)
    }

    pub fn by_name(&self, name: &str) -> Option<&Arc<LaunchTemplate>> {
        self.iter().find(|template| template.name == name)
    }

    /// Returns the templates that are not launch configurations, ordered by id.
    pub fn visible(&self) -> impl Iterator<Item = &Arc<LaunchTemplate>> {
        self.iter().filter(|template| template.configuration.is_none())
    }

    /// Returns all templates, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LaunchTemplate>> {
        self.templates.values()
    }
}

// === impl Command ===

impl Command {
    /// Returns whether the command creates a launch configuration.
    pub fn is_configuration(&self) -> bool {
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

    /// Returns the number of the version that `selector` selects. See [`Self::version`].
    pub fn version_number(&self, selector: &str) -> Option<u32> {
        self.version(selector).map(|version| version.number)
    }

    /// Returns the highest existing version number.
    pub fn latest_version(&self) -> u32 {
        self.versions.get_max().map_or(self.default_version, |(number, _)| *number)
    }

    /// Returns a copy of the template with `edit` applied and the generation incremented.
    pub fn edited(&self, edit: &Edit) -> Self {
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
    /// Returns the tags that this version gives to the machines it launches.
    pub fn instance_tags(&self) -> BTreeMap<String, String> {
        let specifications = self.data.tag_specifications.iter();
        let tags = specifications.filter(|one| one.resource_type() == "instance").flat_map(|one| &one.tags);
        tags.map(|tag| (tag.key().to_owned(), tag.value().to_owned())).collect()
    }
}
