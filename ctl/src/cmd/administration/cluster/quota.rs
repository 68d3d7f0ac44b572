//! `berth cluster quota`: shows and sets the quota of a cluster.

use berth_proto::scheduler::v1::{
    ClusterQuota, DescribeClusterQuotaRequest, QuotaAmounts, UpdateClusterQuotaRequest,
};
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::json::HasDescriptor;
use crate::table::{Table, Visibility};

/// Show or set a cluster's quota on CPU, memory and tasks
#[derive(Debug, Args)]
pub(crate) struct Quota {
    /// The cluster [default: the one in use]
    name: Option<String>,
    /// CPU units that its tasks may reserve, 1024 per core, or none
    #[arg(long, value_parser = limit, value_name = "UNITS")]
    cpu: Option<Limit>,
    /// Memory that its tasks may reserve, or none
    #[arg(long, value_parser = limit, value_name = "MIB")]
    memory: Option<Limit>,
    /// Number of tasks that may run at once, or none
    #[arg(long, value_parser = limit, value_name = "COUNT")]
    tasks: Option<Limit>,
}

/// The value of a flag. `None` removes the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limit(Option<u32>);

// === impl Quota ===

impl Quota {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let cluster = self.name.unwrap_or_else(|| session.cluster.clone());
        let flags = [("cpu", self.cpu), ("memory", self.memory), ("tasks", self.tasks)];
        if flags.iter().all(|(_, flag)| flag.is_none()) {
            let response = session.client.call(DescribeClusterQuotaRequest { cluster }).await?;
            return show(context, &response, response.quota.as_ref());
        }
        let [cpu_units, memory_mib, tasks] = flags.map(|(_, flag)| flag?.0);
        let removed = flags.into_iter().filter(|(_, flag)| *flag == Some(Limit(None)));
        let request = UpdateClusterQuotaRequest {
            cluster,
            limits: Some(QuotaAmounts { cpu_units, memory_mib, tasks }),
            remove: removed.map(|(name, _)| name.to_owned()).collect(),
        };
        let response = session.client.call(request).await?;
        show(context, &response, response.quota.as_ref())
    }
}

fn limit(text: &str) -> Result<Limit, String> {
    if text == "none" {
        return Ok(Limit(None));
    }
    let number =
        text.parse().map_err(|_| format!("expected a whole number from 0 to {}, or none", u32::MAX))?;
    Ok(Limit(Some(number)))
}

fn show(
    context: &Context,
    response: &impl HasDescriptor,
    quota: Option<&ClusterQuota>,
) -> Result<(), Failure> {
    let quota = quota.cloned().unwrap_or_default();
    let (limits, used) = (quota.limits.unwrap_or_default(), quota.used.unwrap_or_default());
    let mut table = Table::new(&[
        ("RESOURCE", Visibility::Always),
        ("USED", Visibility::Always),
        ("QUOTA", Visibility::Always),
        ("LEFT", Visibility::Always),
    ]);
    for (name, used, limit) in [
        ("CPU units", used.cpu_units(), limits.cpu_units),
        ("Memory (MiB)", used.memory_mib(), limits.memory_mib),
        ("Tasks", used.tasks(), limits.tasks),
    ] {
        let (limit, left) = match limit {
            None => ("none".to_owned(), "-".to_owned()),
            Some(limit) if used > limit => (limit.to_string(), format!("0 ({} over)", used - limit)),
            Some(limit) => (limit.to_string(), (limit - used).to_string()),
        };
        table.row([name.into(), used.to_string().into(), limit.into(), left.into()]);
    }
    context.output.result(response, || vec![quota.cluster.clone()], || context.output.table(&table, ""))
}
