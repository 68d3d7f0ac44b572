//! Classic Load Balancers, implemented on top of ordinary (ELBv2) load balancers.
//!
//! The settings that the client specified are stored in [`Classic`]. On each change, the listeners, the attributes and
//! one target group per listener are derived from those settings, so proxies and planners can treat both kinds of load
//! balancer alike. The ELBv2 API does not show Classic Load Balancers.

use berth_proto::classic::v1 as pb;
use serde::{Deserialize, Serialize};

use super::{LoadBalancer, Tables, TargetGroup};
use crate::core::arn::Scope;
use crate::core::wire::Wire;

/// The `type` of the ELBv2 load balancer that implements a Classic Load Balancer.
pub const TYPE: &str = "classic";

/// The name prefix of the target groups derived from a Classic Load Balancer. It cannot collide with clients' names,
/// which must not contain a dot.
const GROUP_PREFIX: &str = "classic.";

/// The settings of a Classic Load Balancer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Classic {
    /// The Classic Load Balancer's listeners, policies and health check, and its explicitly added instances and zones.
    pub description: Wire<pb::LoadBalancerDescription>,
    /// The load balancer's attributes, with defaults filled in.
    pub attributes: Wire<pb::LoadBalancerAttributes>,
}

/// Returns the ARN that identifies a Classic Load Balancer in IAM policies.
pub fn arn(name: &str, scope: &Scope) -> String {
    scope.elb(format_args!("loadbalancer/{name}"))
}

/// Returns the name of the target group that is derived from a Classic Load Balancer's listener on `port`.
pub fn group_name(balancer: &str, port: u16) -> String {
    format!("{GROUP_PREFIX}{balancer}.{port}")
}

// === impl Classic ===

impl Classic {
    pub fn listeners(&self) -> impl Iterator<Item = &pb::Listener> {
        self.description.listener_descriptions.iter().flat_map(|one| &one.listener)
    }
}

// === impl Tables ===

impl Tables {
    /// Looks up a Classic Load Balancer by name.
    pub fn classic(&self, name: &str) -> Option<&LoadBalancer> {
        self.balancers.get(name).map(AsRef::as_ref).filter(|balancer| balancer.classic.is_some())
    }
}

// === impl TargetGroup ===

impl TargetGroup {
    /// Returns whether the target group belongs to a Classic Load Balancer.
    pub fn is_classic(&self) -> bool {
        self.name.starts_with(GROUP_PREFIX)
    }
}
