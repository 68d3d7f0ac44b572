//! `berth security-group`: manages the security groups that filter the traffic of `awsvpc` tasks.

use berth_proto::admin::v1::{
    ChangeSecurityGroupRequest, ChangeSecurityGroupResponse, CreateSecurityGroupRequest,
    DeleteSecurityGroupRequest, DescribeSecurityGroupsRequest,
};
use berth_proto::agent::v1::SecurityGroupRule;
use clap::{Args, Subcommand};

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view;

/// Manage security groups
#[derive(Debug, Subcommand)]
pub(crate) enum SecurityGroup {
    /// Create a group that denies all ingress and allows all egress
    #[command(after_help = "\
awsvpc tasks refer to groups by ID or name. A group that does not exist restricts nothing.

Examples:
  berth security-group create web
  berth security-group authorize web --ingress --protocol tcp --port 80
  berth security-group authorize db --ingress --protocol tcp --port 5432 --from web")]
    Create {
        /// Group name
        name: String,
        /// Description
        #[arg(long, default_value = "", value_name = "TEXT")]
        description: String,
        /// Use this group ID, for tasks that already refer to it
        #[arg(long, default_value = "", value_name = "SG-ID")]
        id: String,
    },
    /// Add a rule that allows traffic
    Authorize(Change),
    /// Revoke a rule
    Revoke(Change),
    /// Show groups and their rules
    #[command(visible_alias = "ls", alias = "list")]
    Describe {
        /// Group IDs or names [default: all groups]
        groups: Vec<String>,
    },
    /// Delete a group that no task or rule refers to
    #[command(visible_alias = "rm")]
    Delete {
        /// Group ID or name
        group: String,
    },
}

/// The security group rule to authorise or revoke
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Group ID or name
    group: String,
    /// Inbound rule
    #[arg(long, required_unless_present = "egress", conflicts_with = "egress")]
    ingress: bool,
    /// Outbound rule
    #[arg(long)]
    egress: bool,
    /// tcp, udp, icmp, icmpv6 or all
    #[arg(long, default_value = "all", value_parser = ["tcp", "udp", "icmp", "icmpv6", "all"])]
    protocol: String,
    /// A port, or a range such as 8000-8010 [default: all]
    #[arg(long, value_name = "PORT", value_parser = ports)]
    port: Option<(u32, u32)>,
    /// ICMP type, such as 8 for ping [default: all]
    #[arg(long, value_name = "NUMBER")]
    icmp_type: Option<u8>,
    /// ICMP code [default: all]
    #[arg(long, value_name = "NUMBER", requires = "icmp_type")]
    icmp_code: Option<u8>,
    /// Source or destination: a CIDR block such as 10.0.0.0/8, or a security group
    #[arg(long, alias = "to", default_value = "0.0.0.0/0", value_name = "CIDR|GROUP")]
    from: String,
    /// Description
    #[arg(long, default_value = "", value_name = "TEXT")]
    description: String,
}

// === impl SecurityGroup ===

impl SecurityGroup {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::Create { name, description, id } => {
                let request = CreateSecurityGroupRequest { name, description, group_id: id };
                let made = client.call(request).await?;
                let id = made.security_group.as_ref().map(|group| group.group_id.clone()).unwrap_or_default();
                context.output.result(&made, || vec![id.clone()], || id.clone())?;
            }
            Self::Authorize(change) => {
                let (group, is_ingress, rules) = change.rules();
                let mut request = ChangeSecurityGroupRequest { group, ..Default::default() };
                *if is_ingress { &mut request.authorize_ingress } else { &mut request.authorize_egress } =
                    rules;
                show(context, &client.call(request).await?)?;
            }
            Self::Revoke(change) => {
                let (group, is_ingress, rules) = change.rules();
                let mut request = ChangeSecurityGroupRequest { group, ..Default::default() };
                *if is_ingress { &mut request.revoke_ingress } else { &mut request.revoke_egress } = rules;
                show(context, &client.call(request).await?)?;
            }
            Self::Describe { groups } => {
                let found = client.call(DescribeSecurityGroupsRequest { groups }).await?;
                context.output.result(
                    &found,
                    || found.security_groups.iter().map(|group| group.group_id.clone()).collect(),
                    || {
                        let table = view::security_group::groups(&found.security_groups);
                        context.output.table(&table, "No security groups found.")
                    },
                )?;
            }
            Self::Delete { group } => {
                client.call(DeleteSecurityGroupRequest { group: group.clone() }).await?;
                context.output.note(&format!("Deleted security group {group}."));
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Change ===

impl Change {
    /// Returns the security group, whether the rule is an ingress rule, and the rule.
    fn rules(self) -> (String, bool, Vec<SecurityGroupRule>) {
        let (from_port, to_port) = self.port.unwrap_or_default();
        // A CIDR block contains a slash; anything else names a security group.
        let (cidr, group_id) =
            if self.from.contains('/') { (self.from, String::new()) } else { (String::new(), self.from) };
        let protocol = if self.protocol == "all" { "-1".to_owned() } else { self.protocol };
        let (icmp_type, icmp_code) = (self.icmp_type.map(u32::from), self.icmp_code.map(u32::from));
        let description = self.description;
        let rule = SecurityGroupRule {
            protocol,
            from_port,
            to_port,
            cidr,
            group_id,
            description,
            icmp_type,
            icmp_code,
        };
        (self.group, self.ingress, vec![rule])
    }
}

fn show(context: &Context, changed: &ChangeSecurityGroupResponse) -> Result<(), Failure> {
    let groups: Vec<_> = changed.security_group.iter().cloned().collect();
    context.output.result(
        changed,
        || groups.iter().map(|group| group.group_id.clone()).collect(),
        || context.output.table(&view::security_group::groups(&groups), "No security groups found."),
    )
}

/// Parses a port such as `80`, or a range such as `8000-8010`.
fn ports(text: &str) -> Result<(u32, u32), String> {
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let port = |text: &str| text.parse().ok().filter(|port| (1..=65_535).contains(port));
    port(from).zip(port(to)).ok_or_else(|| "expected a port or a range such as 8000-8080".to_owned())
}
