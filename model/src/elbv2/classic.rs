//! Classic Load Balancers, as a view of ordinary ones.
//!
//! What the client specified is stored in [`Classic`]. Each change derives the listeners, the attributes and one target group
//! per listener from it, so proxies and planners need not know the difference. Version 2 of the API does not show them.

use berth_proto::classic::v1 as pb;
use serde::{Deserialize, Serialize};

use super::{LoadBalancer, Tables, TargetGroup};
use crate::core::arn::Scope;
use crate::core::wire::Wire;

/// The type of the underlying load balancer.
pub const TYPE: &str = "classic";

/// Begins the names of derived target groups. Clients cannot use a dot in a name.
const GROUP_PREFIX: &str = "classic.";

/// The settings of a Classic Load Balancer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Classic {
    /// Its listeners, policies, health check, and the instances and zones that were added by name.
    pub description: Wire<pb::LoadBalancerDescription>,
    /// Its attributes, all of them set.
    pub attributes: Wire<pb::LoadBalancerAttributes>,
}

/// The ARN by which policies name a Classic Load Balancer.
pub fn arn(name: &str, scope: &Scope) -> String {
    scope.elb(format_args!("loadbalancer/{name}"))
}

/// The name of the target group behind a listener.
pub(crate) fn group_name(balancer: &str, port: u16) -> String {
    format!("{GROUP_PREFIX}{balancer}.{port}")
}

// === impl Classic ===

impl Classic {
    /// Its listeners.
    pub fn listeners(&self) -> impl Iterator<Item = &pb::Listener> {
        self.description.listener_descriptions.iter().flat_map(|one| &one.listener)
    }
}

// === impl Tables ===

impl Tables {
    /// The Classic Load Balancer of this name.
    pub fn classic(&self, name: &str) -> Option<&LoadBalancer> {
        self.balancers.get(name).map(AsRef::as_ref).filter(|balancer| balancer.classic.is_some())
    }
}

// === impl TargetGroup ===

impl TargetGroup {
    /// Whether it belongs to a Classic Load Balancer.
    pub fn is_classic(&self) -> bool {
        self.name.starts_with(GROUP_PREFIX)
    }
}
