//! `berth iam simulate`: shows whether a principal may perform actions, and which policy statement decides.

use std::collections::BTreeMap;

use berth_proto::admin::v1::{WhoAmIRequest, WhoAmIResponse};
use berth_proto::ecs::v1::DescribeClustersRequest;
use berth_proto::iam::v1::{
    ContextEntry, EvaluationResult, SimulatePolicyResponse, SimulatePrincipalPolicyRequest,
};
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::table::{Table, Visibility};

#[derive(Debug, Args)]
#[command(after_help = "\
The exit code is 0 if everything is allowed, and 1 otherwise. For ecs: and berth: actions, the condition key
ecs:cluster is the selected cluster unless --context sets it.

Examples:
  berth iam simulate ecs:UpdateService ecs:ExecuteCommand
  berth iam simulate --as role/web ssm:GetParameter --resource arn:aws:ssm:us-east-1:000000000000:parameter/web/db
  berth iam simulate --as user/ana ecs:RunTask --context aws:SourceIp=10.0.0.7")]
pub(crate) struct Simulate {
    /// Actions, such as ecs:RunTask
    #[arg(required = true, value_name = "ACTION")]
    actions: Vec<String>,
    /// An access key ID, user/NAME, group/NAME, role/NAME or an ARN [default: you]
    #[arg(long = "as", value_name = "PRINCIPAL")]
    principal: Option<String>,
    /// A resource; can be repeated [default: *]
    #[arg(long, value_name = "ARN")]
    resource: Vec<String>,
    /// A condition key; repeat it for several values
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    context: Vec<(String, String)>,
}

// === impl Simulate ===

impl Simulate {
    pub(super) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let caller = session.client.call(WhoAmIRequest {}).await?;
        let mut request = SimulatePrincipalPolicyRequest {
            policy_source_arn: Some(source_arn(self.principal.as_deref(), &caller.arn)),
            context_entries: self.entries(&session, &caller).await,
            action_names: self.actions,
            resource_arns: self.resource,
            ..Default::default()
        };
        let mut all = SimulatePolicyResponse::default();
        loop {
            let page = session.client.call(request.clone()).await?;
            all.evaluation_results.extend(page.evaluation_results);
            request.marker = page.marker;
            if request.marker.is_none() {
                break;
            }
        }
        let results = &all.evaluation_results;
        let decisions = || results.iter().map(|result| result.eval_decision().to_owned()).collect();
        context.output.result(&all, decisions, || context.output.table(&table(results), "No results."))?;
        let is_allowed = results.iter().all(|result| result.eval_decision() == "allowed");
        Ok(if is_allowed { Exit::Success } else { Exit::Rejected })
    }

    async fn entries(&self, session: &Session, caller: &WhoAmIResponse) -> Vec<ContextEntry> {
        let mut keys = BTreeMap::<String, Vec<String>>::new();
        for (key, value) in &self.context {
            keys.entry(key.to_lowercase()).or_default().push(value.clone());
        }
        // A login with the role `ROLE:CLUSTER[@REGION]` has its cluster in session tags, which the role itself lacks.
        if let Some((_, place)) = caller.login_role().split_once(':').filter(|_| self.principal.is_none()) {
            let (cluster, region) = place.split_once('@').unwrap_or((place, &caller.region));
            for (tag, value) in [("cluster", cluster), ("region", region)] {
                keys.entry(format!("aws:principaltag/berth:{tag}")).or_insert_with(|| vec![value.to_owned()]);
            }
        }
        let is_in_cluster = |action: &String| action.starts_with("ecs:") || action.starts_with("berth:");
        if !keys.contains_key("ecs:cluster") && self.actions.iter().any(is_in_cluster) {
            // If the cluster cannot be described, the simulation reports the condition key `ecs:cluster` as missing.
            let request =
                DescribeClustersRequest { clusters: vec![session.cluster.clone()], ..Default::default() };
            let clusters = session.client.call(request).await.unwrap_or_default().clusters;
            keys.extend(
                clusters.first().map(|it| ("ecs:cluster".to_owned(), vec![it.cluster_arn().to_owned()])),
            );
        }
        let entry = |(name, context_key_values)| ContextEntry {
            context_key_name: Some(name),
            context_key_values,
            context_key_type: None,
        };
        keys.into_iter().map(entry).collect()
    }
}

/// Returns the ARN of the principal to simulate, taking the partition and the account from the caller's ARN.
fn source_arn(principal: Option<&str>, caller: &str) -> String {
    let part = |index| caller.splitn(6, ':').nth(index).unwrap_or_default();
    let name = match principal.unwrap_or_else(|| part(5)) {
        arn if arn.starts_with("arn:") => return arn.to_owned(),
        name if name.starts_with("assumed-role/") => {
            format!("role/{}", name.split('/').nth(1).unwrap_or_default())
        }
        name if name.contains('/') => name.to_owned(),
        name => format!("user/{name}"),
    };
    format!("arn:{}:iam::{}:{name}", part(1), part(4))
}

fn key_and_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn table(results: &[EvaluationResult]) -> Table {
    let mut table = Table::new(&[
        ("ACTION", Visibility::Always),
        ("RESOURCE", Visibility::Always),
        ("DECISION", Visibility::Always),
        ("REASON", Visibility::Always),
    ]);
    for result in results {
        let is_allowed = result.eval_decision() == "allowed";
        let mut reason = result.reason().to_owned();
        if !is_allowed && !result.missing_context_values.is_empty() {
            reason += &format!("; not set: {}", result.missing_context_values.join(", "));
        }
        let decision = if is_allowed { "allowed" } else { "denied" };
        table.row([
            result.eval_action_name().into(),
            result.eval_resource_name().into(),
            decision.into(),
            reason.into(),
        ]);
    }
    table
}
