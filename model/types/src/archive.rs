//! Archives: packed files and folders that hosts unpack into the volumes of tasks. See docs/design/releases.md.
//!
//! An archive belongs to a secret, whose value is its encryption key and whose permissions apply to it. Its bytes are in
//! the blob store, in the format of S3's parts.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::s3::Part;

pub mod limits;

/// The feature level that added archives.
pub const LEVEL: u32 = 21;
/// The attribute of container instances whose agent unpacks archives.
pub const CAPABILITY: &str = "berth.capability.archives";

/// The archive of a secret. It can be read once its parts add up to its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// The id of the secret's version that holds the key.
    pub key_version: String,
    pub size_bytes: u64,
    pub parts: Vec<Part>,
}

/// A change of archives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Replaces the archive of a secret, unless the secret has changed.
    Put { secret: String, suffix: String, seen: Generation, archive: Archive },
    /// Deletes those of these secrets that have not changed, and whose archive nothing can start from.
    Expire(Vec<(String, Generation)>),
}

/// Iterates over the archives that a task definition names.
pub fn named_by(definition: &pb::TaskDefinition) -> impl Iterator<Item = &pb::DockerArchive> {
    let options = definition.container_definitions.iter().filter_map(|it| it.docker_options.as_ref());
    options.flat_map(|options| &options.archives)
}

// === impl Archive ===

impl Archive {
    /// Returns the number of bytes that have been uploaded.
    pub fn stored_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.size).sum()
    }
}
