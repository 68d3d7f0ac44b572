//! Resources that exist only so that a stack which declares them deploys: KMS keys, their aliases, and DB subnet groups.
//! They are stored and returned, and have no effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::id::Generation;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

/// The feature level of placeholders, and of the hardening settings that are stored without effect.
pub const LEVEL: u32 = 27;

/// The placeholders of a region, by the last part of their ARNs, such as `alias/logs`.
pub type Tables = NameMap<Arc<Placeholder>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placeholder {
    pub generation: Generation,
    pub created_at: Timestamp,
    /// Its settings, by their names in AWS's API.
    pub settings: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Stores a placeholder, which has the generation that validation saw, or 0 if it is new.
    Put(String, Placeholder),
    Delete(Vec<String>),
}
