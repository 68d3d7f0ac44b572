//! `berth iam suggest`: generates a least-privilege policy from the calls that a role or user has made.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::audit::v1::{AccessActivity, ListAccessActivityRequest};
use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::failure::{Exit, Failure};

/// Print a least-privilege policy for what a role has called
#[derive(Debug, Args)]
#[command(after_help = "\
The policy allows each action on the resources that it was called on, reads included. Generated IDs, such as
those of tasks and task definition revisions, become wildcards. Review it before you attach it.

Example:
  berth iam suggest web-task > policy.json
  aws iam put-role-policy --role-name web-task --policy-name observed --policy-document file://policy.json")]
pub(crate) struct Suggest {
    /// Role name or ARN
    #[arg(value_name = "ROLE")]
    name: String,
    /// The name is that of a user
    #[arg(long)]
    user: bool,
    /// Use the calls of today and of this many days before it
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=90), value_name = "COUNT")]
    days: u32,
    /// Also allow the calls that were denied
    #[arg(long)]
    include_denied: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Policy<'a> {
    version: &'static str,
    statement: Vec<Statement<'a>>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Statement<'a> {
    effect: &'static str,
    action: Vec<&'a str>,
    resource: BTreeSet<&'a str>,
}

// === impl Suggest ===

impl Suggest {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let name = self.name.rsplit('/').next().unwrap_or_default();
        let principal = format!("{}/{name}", if self.user { "user" } else { "role" });
        let request = ListAccessActivityRequest {
            principal: principal.clone(),
            not_allowed_only: false,
            days: self.days,
        };
        let found = context.connect()?.client.call(request).await?;
        let (used, denied): (Vec<_>, Vec<_>) =
            found.activities.iter().partition(|activity| self.include_denied || activity.verdict != "Denied");
        if !denied.is_empty() {
            context.output.note("Denied calls are left out; --include-denied adds them.");
        }
        if used.is_empty() {
            let text = format!("{principal} made no successful calls in the last {} days", self.days);
            return Err(Failure::rejected(text).hint("Check the name, or run its workload first."));
        }
        if found.is_truncated {
            context.output.note(
                "The policy is incomplete: there were more distinct calls than the audit trail retains.",
            );
        }
        let policy = policy(&used);
        let broad = policy.statement.iter().filter(|statement| statement.resource.contains("*"));
        let broad: Vec<_> = broad.flat_map(|statement| statement.action.iter().copied()).collect();
        if !broad.is_empty() {
            context
                .output
                .note(&format!("Allowed on all resources, because a call named none: {}", broad.join(", ")));
        }
        context.output.document(
            &policy,
            || {
                policy
                    .statement
                    .iter()
                    .flat_map(|statement| &statement.action)
                    .map(ToString::to_string)
                    .collect()
            },
            || serde_json::to_string_pretty(&policy).unwrap_or_default(),
        )?;
        Ok(Exit::Success)
    }
}

/// Builds a policy that allows the recorded calls. Actions share a statement only if they have the same resources, so
/// the policy allows no unrecorded combination of action and resource.
fn policy<'a>(activities: &[&'a AccessActivity]) -> Policy<'a> {
    let mut resources = BTreeMap::<&str, BTreeSet<&str>>::new();
    for activity in activities {
        resources.entry(&activity.action).or_default().insert(&activity.resource);
    }
    let mut actions = BTreeMap::<BTreeSet<&str>, Vec<&str>>::new();
    for (action, resources) in resources {
        actions.entry(resources).or_default().push(action);
    }
    let statements =
        actions.into_iter().map(|(resource, action)| Statement { effect: "Allow", action, resource });
    Policy { version: "2012-10-17", statement: statements.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_action_gets_the_resources_of_another() {
        let calls =
            [("s:Get", "a"), ("s:Get", "b"), ("s:Put", "a"), ("s:Tag", "a")].map(|(action, resource)| {
                AccessActivity { action: action.into(), resource: resource.into(), ..Default::default() }
            });
        let expected = serde_json::json!([
            { "Effect": "Allow", "Action": ["s:Put", "s:Tag"], "Resource": ["a"] },
            { "Effect": "Allow", "Action": ["s:Get"], "Resource": ["a", "b"] },
        ]);
        assert_eq!(serde_json::to_value(policy(&calls.each_ref()).statement).unwrap(), expected);
    }
}
