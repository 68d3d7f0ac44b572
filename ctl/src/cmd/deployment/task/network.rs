//! The flags that set the subnets and security groups of `awsvpc` tasks.

use berth_proto::ecs::v1::{AwsVpcConfiguration, NetworkConfiguration};
use clap::Args;

/// The placeholder subnet to send when only security groups are given. It stands for any subnet.
const ANY_SUBNET: &str = "default";

/// The network of tasks in network mode awsvpc
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Network {
    /// Subnet ID. Berth's own subnets select an availability zone; other IDs do not affect placement
    #[arg(long = "subnet", value_name = "NAME")]
    subnets: Vec<String>,
    /// A security group, by id or name; see `berth security-group`
    #[arg(long = "security-group", value_name = "GROUP")]
    security_groups: Vec<String>,
}

// === impl Network ===

impl Network {
    /// Returns whether a subnet or a security group was given.
    pub(crate) fn is_given(&self) -> bool {
        !(self.subnets.is_empty() && self.security_groups.is_empty())
    }

    /// Applies the flags to the network configuration `before`. Settings without a flag are unchanged.
    pub(crate) fn apply_to(&self, before: Option<NetworkConfiguration>) -> Option<NetworkConfiguration> {
        if !self.is_given() {
            return before;
        }
        let mut own: AwsVpcConfiguration =
            before.and_then(|before| before.awsvpc_configuration).unwrap_or_default();
        if !self.subnets.is_empty() {
            own.subnets.clone_from(&self.subnets);
        }
        if own.subnets.is_empty() {
            own.subnets.push(ANY_SUBNET.to_owned());
        }
        if !self.security_groups.is_empty() {
            own.security_groups.clone_from(&self.security_groups);
        }
        Some(NetworkConfiguration { awsvpc_configuration: Some(own) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(subnets: &[&str], groups: &[&str]) -> Network {
        let texts = |given: &[&str]| given.iter().map(|text| (*text).to_owned()).collect();
        Network { subnets: texts(subnets), security_groups: texts(groups) }
    }

    fn subnets_and_groups(configuration: Option<NetworkConfiguration>) -> (Vec<String>, Vec<String>) {
        let own = configuration
            .and_then(|network| network.awsvpc_configuration)
            .expect("the awsvpc configuration is set");
        (own.subnets, own.security_groups)
    }

    #[test]
    fn flags_change_only_what_they_name() {
        let before = given(&["here"], &["front"]).apply_to(None);
        assert_eq!(
            subnets_and_groups(given(&[], &["back"]).apply_to(before.clone())),
            (vec!["here".into()], vec!["back".into()])
        );
        assert_eq!(
            subnets_and_groups(given(&["there"], &[]).apply_to(before.clone())),
            (vec!["there".into()], vec!["front".into()])
        );
        assert_eq!(given(&[], &[]).apply_to(before.clone()), before);
        assert_eq!(
            subnets_and_groups(given(&[], &["back"]).apply_to(None)),
            (vec!["default".into()], vec!["back".into()])
        );
        assert_eq!(given(&[], &[]).apply_to(None), None);
    }
}
