//! The whole replicated state: the regions, and what they share.
//!
//! A region's [`State`] has none of these fields, so code that was given a region cannot read them by mistake.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{RegionView, State};
use crate::acm::PrivateCa;
use crate::core::id::Region;
use crate::core::time::Timestamp;
use crate::iam::access_key::AccessKey;
use crate::iam::{IdentityProvider, Role};
use crate::{access, host, iam, route53, s3};

/// The state of an installation. It dereferences to its home region.
///
/// Its `Serialize` covers only the shared fields. [`super::snapshot`] adds the regions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Installation {
    /// Hexadecimal; empty before the bootstrap.
    pub(crate) cluster_id: String,
    /// The feature level: what every controller understands.
    #[serde(default)]
    pub(crate) level: u32,
    /// By id.
    pub(crate) keys: OrdMap<String, AccessKey>,
    /// By name.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) roles: OrdMap<String, Arc<Role>>,
    /// By URL without the scheme.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) identity_providers: OrdMap<String, Arc<IdentityProvider>>,
    /// Users, groups, managed policies and instance profiles.
    #[serde(default, skip_serializing_if = "iam::Tables::is_empty")]
    pub(crate) iam: iam::Tables,
    /// Strict mode, and the roles in audit mode.
    #[serde(default, skip_serializing_if = "access::Tables::is_empty")]
    pub(crate) access: access::Tables,
    /// Hosts and join tokens.
    #[serde(default, skip_serializing_if = "host::Tables::is_empty")]
    pub(crate) hosts: host::Tables,
    /// Buckets and objects.
    #[serde(default, skip_serializing_if = "s3::Tables::is_empty")]
    pub(crate) s3: s3::Tables,
    /// Hosted zones.
    #[serde(default, skip_serializing_if = "route53::Tables::is_empty")]
    pub(crate) route53: route53::Tables,
    /// The private CA of certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) private_ca: Option<PrivateCa>,
    /// When the newest command was issued that changed anything.
    #[serde(default)]
    pub(crate) newest: Timestamp,
    /// The times that the last reset of cluster time left behind. Commands that were in flight then are stamped with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) abandoned_time: Option<(Timestamp, Timestamp)>,
    /// The home region. Its revision is the installation's.
    #[serde(skip)]
    pub(crate) home: RegionView,
    /// The other regions.
    #[serde(default, skip_serializing)]
    pub(crate) regions: OrdMap<Region, RegionView>,
}

// === impl Installation ===

impl Installation {
    /// When the newest command was issued that changed anything, by the clock of whoever issued it.
    pub fn newest(&self) -> Timestamp {
        self.newest
    }

    /// The installation's id; empty before the bootstrap.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// An access key by its id.
    pub fn access_key(&self, id: &str) -> Option<&AccessKey> {
        self.keys.get(id)
    }

    /// Every access key, by id.
    pub fn access_keys(&self) -> impl Iterator<Item = &AccessKey> {
        self.keys.values()
    }

    /// Changes every region, the home region included.
    pub(super) fn change_regions(&mut self, change: impl Fn(&mut State)) {
        change(self);
        for name in self.regions.clone().keys() {
            self.regions.get_mut(name).map(Arc::make_mut).into_iter().for_each(&change);
        }
    }
}

impl Deref for Installation {
    type Target = State;

    fn deref(&self) -> &State {
        &self.home
    }
}

impl DerefMut for Installation {
    fn deref_mut(&mut self) -> &mut State {
        Arc::make_mut(&mut self.home)
    }
}
