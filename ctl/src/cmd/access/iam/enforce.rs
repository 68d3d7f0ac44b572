//! `berth iam enforce`: ends audit mode and the grace period of an upgrade, and switches strict mode on and off.

use berth_proto::admin::v1::{
    AccessMode, AccessModeChange, DescribeAccessModeRequest, UpdateAccessModeRequest,
};
use clap::Args;

use crate::client::Client;
use crate::cmd::access::audit::activity;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::{json, terminal};

const GRACE_PERIOD: &str = "Workloads from before the upgrade keep the earlier access rules until their next deployment, or `berth iam enforce`.";

/// List what the policies of roles would deny, and enforce them
#[derive(Debug, Args)]
#[command(after_help = "\
After an upgrade, existing roles are in audit mode: they keep their rights, and what their policies would deny is recorded.
This command lists those calls. If there are none, or with --force, it ends audit mode.
Without a role, it also ends the grace period, in which workloads from before an upgrade keep the earlier access rules.

Examples:
  berth iam enforce --dry-run
  berth iam enforce web worker
  berth iam enforce --strict")]
pub(crate) struct Enforce {
    /// Roles to enforce [default: all]
    #[arg(value_name = "ROLE")]
    roles: Vec<String>,
    /// Show the access mode and the calls that would be denied, and change nothing
    #[arg(long, conflicts_with_all = ["audit", "no_strict"])]
    dry_run: bool,
    /// Enforce even if recorded calls would be denied, or roles would lose their default rights
    #[arg(long)]
    force: bool,
    /// Enforce all roles and switch strict mode on: a role without a policy has no rights
    #[arg(long, conflicts_with_all = ["roles", "audit", "no_strict"])]
    strict: bool,
    /// Switch strict mode off
    #[arg(long, conflicts_with_all = ["roles", "audit"])]
    no_strict: bool,
    /// Put the roles back into audit mode
    #[arg(long, requires = "roles")]
    audit: bool,
}

/// Prints a reminder if strict mode is off and the output is a terminal. Errors are ignored.
pub(crate) async fn remind(context: &Context, client: &Client) {
    if context.output.is_live()
        && let Ok(mode) = client.call(DescribeAccessModeRequest {}).await
        && !mode.strict
    {
        context.output.note(&format!("{} See `berth iam enforce --dry-run`.", summary(&mode)));
    }
}

fn summary(mode: &AccessMode) -> String {
    let audited = match mode.audited_role_count {
        0 => String::new(),
        1 => " 1 role is in audit mode.".to_owned(),
        count => format!(" {count} roles are in audit mode."),
    };
    if mode.strict {
        format!("Strict mode is on.{audited}")
    } else {
        format!("Strict mode is off: roles without a policy have default rights.{audited}")
    }
}

// === impl Enforce ===

impl Enforce {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        let change = match (self.audit, self.strict, self.no_strict) {
            (true, ..) => AccessModeChange::Audit,
            (_, true, _) => AccessModeChange::Strict,
            (.., true) => AccessModeChange::NotStrict,
            _ => AccessModeChange::Enforce,
        };
        let mut mode = client.call(DescribeAccessModeRequest {}).await?;
        let mut denials = Vec::new();
        let ends_grace = mode.grace_period && self.roles.is_empty() && !self.no_strict;
        if ends_grace || (!self.audit && !self.no_strict && !mode.audited_roles.is_empty()) {
            let recorded = activity::would_deny(&client, None).await?;
            if recorded.is_truncated {
                context.output.note("The audit trail has more calls than are listed.");
            }
            denials = recorded.activities;
            denials.retain(|denial| ends_grace || self.covers(&denial.principal, &mode));
        }
        let obstacle = if !denials.is_empty() {
            Some(
                "the listed calls were made in audit mode or in the grace period, and their policies did not allow them",
            )
        } else if ends_grace && !mode.upgrade_warnings.is_empty() {
            Some("the listed workloads depend on the earlier access rules")
        } else if self.strict && !mode.unrestricted_roles.is_empty() {
            Some("the roles without a policy would lose their rights")
        } else {
            None
        };
        let obstacle = obstacle.filter(|_| !self.force && !self.dry_run);
        if obstacle.is_none() && !self.dry_run {
            mode = client.call(UpdateAccessModeRequest { change: change.into(), roles: self.roles }).await?;
        }
        let document = serde_json::json!({
            "accessMode": json::render(&mode),
            "wouldDeny": denials.iter().map(json::render).collect::<Vec<_>>(),
        });
        context.output.document(
            &document,
            || mode.audited_roles.clone(),
            || {
                let mut lines = vec![summary(&mode)];
                for (title, roles) in
                    [("In audit mode", &mode.audited_roles), ("Without a policy", &mode.unrestricted_roles)]
                {
                    if !roles.is_empty() {
                        lines.push(format!("{title}: {}", roles.join(", ").escape_debug()));
                    }
                }
                lines.extend(mode.grace_period.then(|| GRACE_PERIOD.to_owned()));
                lines.extend(mode.upgrade_warnings.iter().map(|it| format!("  {}", terminal::one_line(it))));
                lines.extend(
                    mode.policy_warnings.iter().map(|it| format!("Warning: {}", terminal::one_line(it))),
                );
                if !denials.is_empty() {
                    lines.push(format!(
                        "\n{}",
                        context.output.table(&activity::table(&denials, context.now_unix_ms()), "")
                    ));
                }
                format!("{}\n", lines.join("\n").trim_end())
            },
        )?;
        match obstacle {
            None => Ok(Exit::Success),
            Some(obstacle) => Err(Failure::rejected(format!("nothing was changed: {obstacle}"))
                .hint("correct the policies (`berth iam suggest ROLE` writes one), then add --force")),
        }
    }

    /// Returns whether this command would end audit mode for `principal`, which has the form `role/NAME`.
    fn covers(&self, principal: &str, mode: &AccessMode) -> bool {
        let name = |reference: &str| reference.rsplit('/').next().unwrap_or_default().to_owned();
        let role = name(principal);
        mode.audited_roles.contains(&role)
            && (self.roles.is_empty() || self.roles.iter().any(|one| name(one) == role))
    }
}
