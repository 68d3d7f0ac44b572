//! The whole replicated state: the regions, and the data that they share.
//!
//! A region's [`State`] has none of the shared fields, so code that is given one region cannot read them by mistake.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use berth_types::acm::PrivateCa;
use berth_types::core::id::Region;
use berth_types::core::name_map::NameMap;
use berth_types::core::opaque::Opaque;
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::InitialAddressing;
use berth_types::iam::access_key::AccessKey;
use berth_types::iam::{IdentityProvider, Role};
use berth_types::{access, host, iam, route53, s3};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{RegionView, State};

/// The replicated state of a whole installation. It dereferences to the state of its home region.
///
/// Its `Serialize` implementation covers only the fields that all regions share. [`super::snapshot`] adds the regions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Installation {
    /// The installation's id in hexadecimal. Empty before the bootstrap.
    pub(crate) cluster_id: String,
    /// The feature level, which determines the commands that may be used. Every controller supports this level.
    #[serde(default)]
    pub level: u32,
    /// The range and mode that the task network was created with. Absent if that was before version 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) initial_addressing: Option<InitialAddressing>,
    /// Access keys, keyed by id.
    pub keys: NameMap<AccessKey>,
    /// IAM roles, keyed by name.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub(crate) roles: NameMap<Arc<Role>>,
    /// OIDC identity providers, keyed by URL without the scheme.
    #[serde(default, skip_serializing_if = "NameMap::is_empty")]
    pub(crate) identity_providers: NameMap<Arc<IdentityProvider>>,
    /// IAM users, groups, managed policies and instance profiles.
    #[serde(default, skip_serializing_if = "iam::Tables::is_empty")]
    pub(crate) iam: iam::Tables,
    /// The provider and the sessions of single sign-on.
    #[serde(default, skip_serializing_if = "iam::login::Tables::is_empty")]
    pub logins: iam::login::Tables,
    /// Access control settings: strict mode, and the roles in audit mode.
    #[serde(default, skip_serializing_if = "access::Tables::is_empty")]
    pub(crate) access: access::Tables,
    /// Hosts and join tokens.
    #[serde(default, skip_serializing_if = "host::Tables::is_empty")]
    pub hosts: host::Tables,
    /// S3 buckets and objects.
    #[serde(default, skip_serializing_if = "s3::Tables::is_empty")]
    pub s3: s3::Tables,
    /// Route 53 hosted zones.
    #[serde(default, skip_serializing_if = "route53::Tables::is_empty")]
    pub(crate) route53: route53::Tables,
    /// The settings and the status of scheduled backups.
    #[serde(default, skip_serializing_if = "berth_types::backup::Tables::is_empty")]
    pub backups: berth_types::backup::Tables,
    /// The private CA that signs ACM certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) private_ca: Option<PrivateCa>,
    /// The ACME settings, once they have been changed through the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acme: Option<Arc<berth_types::acm::settings::Settings>>,
    /// When hosts are rebooted if their system asks for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot_window: Option<berth_types::core::wire::Wire<berth_proto::admin::v1::RebootWindow>>,
    /// The progress and the settings of messages about conditions.
    #[serde(default, skip_serializing_if = "berth_types::condition::Tables::is_empty")]
    pub conditions: berth_types::condition::Tables,
    /// When the newest command that changed the state was issued.
    #[serde(default)]
    pub(crate) newest: Timestamp,
    /// The range of timestamps that was discarded when the cluster's time was last reset. Commands that were in flight
    /// during the reset carry timestamps in this range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) abandoned_time: Option<(Timestamp, Timestamp)>,
    /// The home region. Its revision is also the revision of the installation.
    #[serde(skip)]
    pub(crate) home: Opaque<RegionView>,
    /// All regions except the home region.
    #[serde(default, skip_serializing)]
    pub regions: Opaque<OrdMap<Region, RegionView>>,
}

// === impl Installation ===

impl Installation {
    /// Returns when the newest command that changed the state was issued, by the issuer's clock.
    pub fn last_command_at(&self) -> Timestamp {
        self.newest
    }

    /// Returns the installation's id, which is empty before the bootstrap.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the access key with this id.
    pub fn access_key(&self, id: &str) -> Option<&AccessKey> {
        self.keys.get(id)
    }

    /// Returns all access keys, ordered by id.
    pub fn access_keys(&self) -> impl Iterator<Item = &AccessKey> {
        self.keys.values()
    }

    /// Returns the identity provider that people log in with.
    pub fn login_provider(&self) -> Option<&Arc<iam::login::Provider>> {
        self.logins.provider.as_ref()
    }

    /// Returns the sessions of the people who are logged in, by id.
    pub fn login_sessions(&self) -> &NameMap<Arc<iam::login::Session>> {
        &self.logins.sessions
    }

    /// Applies `change` to every region, including the home region.
    pub(crate) fn change_regions(&mut self, change: impl Fn(&mut State)) {
        change(self);
        for name in OrdMap::clone(&self.regions).keys() {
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
