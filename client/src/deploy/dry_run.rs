//! Executes a plan on a copy of the state, so that what the controllers reject changes nothing.

use berth_proto::scheduler::v1::{ClusterQuota, DescribeClusterQuotaRequest, QuotaAmounts};

use super::change::{Kind, Plan};
use super::manifest::Manifest;
use super::{Deployment, execute, forecast};
use crate::context::{Context, Session};
use crate::failure::Failure;

impl Deployment {
    pub(super) async fn try_plan(
        &self,
        context: &Context,
        session: &Session,
        manifest: &Manifest,
        plan: &Plan,
    ) -> Result<(), Failure> {
        if plan.steps.iter().all(|step| step.kind == Kind::Unchanged) {
            return Ok(());
        }
        // A viewer can still list the changes, and older controllers can still be deployed to.
        let unchecked = |reason: &str| {
            if self.dry_run {
                context.reporter.warn(&format!("the controllers did not check all changes: {reason}"));
            }
            Ok(())
        };
        let copy = match session.client.begin_dry_run().await {
            Ok(client) => Session { client, cluster: session.cluster.clone() },
            Err(failure) => return unchecked(&failure.message),
        };
        let (quiet, before) =
            (Context { reporter: Default::default(), ..context.clone() }, quota(&copy).await);
        let result =
            Box::pin(execute::run(&quiet, &copy, manifest, plan.clone(), &self.wait, &self.volumes)).await;
        let after = quota(&copy).await;
        if let Some(reason) = copy.client.dry_run().and_then(|it| it.abandoned()) {
            return unchecked(reason);
        }
        result.map_err(|failure| name_host_paths(manifest, failure))?;
        match excess(&before, &after) {
            Some(text) if self.dry_run => {
                return Err(
                    Failure::rejected(text).hint("reserve less, or ask an administrator to raise the quota")
                );
            }
            Some(text) => context.reporter.warn(&format!("{text}, so some tasks will wait")),
            None => {}
        }
        if self.dry_run {
            forecast::warnings(&copy, manifest, plan)
                .await
                .iter()
                .for_each(|text| context.reporter.warn(text));
        }
        Ok(())
    }
}

/// A caller who may not read the quota gets none.
async fn quota(session: &Session) -> ClusterQuota {
    let response =
        session.client.call(DescribeClusterQuotaRequest { cluster: session.cluster.clone() }).await;
    response.ok().and_then(|it| it.quota).unwrap_or_default()
}

/// Describes a limit beyond which the plan raises what services want.
fn excess(before: &ClusterQuota, after: &ClusterQuota) -> Option<String> {
    let list = |it: QuotaAmounts| [it.cpu_units, it.memory_mib, it.tasks];
    let (earlier, desired, limits) = (list(before.desired?), list(after.desired?), list(after.limits?));
    ["CPU units", "MiB of memory", "tasks"].iter().enumerate().find_map(|(at, unit)| {
        let (desired, limit) = (desired[at]?, limits[at]?);
        (desired > limit.max(earlier[at]?))
            .then(|| format!("the cluster's services would need {desired} {unit}, and its quota is {limit}"))
    })
}

/// The controllers name only the statement of the policy that denies host access.
fn name_host_paths(manifest: &Manifest, failure: Failure) -> Failure {
    let denied =
        manifest.definitions.iter().find(|it| failure.message.starts_with(&format!("{}: ", it.family())));
    let Some(denied) = denied.filter(|_| failure.message.contains("NoHostAccess")) else { return failure };
    let paths: Vec<&str> =
        denied.volumes.iter().filter_map(|it| it.host.as_ref()?.source_path.as_deref()).collect();
    failure.hint(match paths.as_slice() {
        [] => "this key may not use privileged mode, devices, added capabilities or the host's namespaces"
            .to_owned(),
        _ => format!("this key may not mount {} of a host: use a named volume", paths.join(", ")),
    })
}
