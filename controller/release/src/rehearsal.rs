//! Executes a plan on a copy of the state, so that what the controllers reject changes nothing.

use berth_client::deploy::{Resource, archive};
use berth_client::{Failure, Session};
use berth_proto::scheduler::v1::{ClusterQuota, DescribeClusterQuotaRequest, QuotaAmounts};

use crate::desired::Desired;
use crate::execute::about;
use crate::forecast;
use crate::journal::Run;
use crate::plan::Plan;
use crate::step::Step;

/// Executes the plan in `copy`. Returns the quota that the services would then exceed.
pub async fn run(copy: &Run<'_>, desired: &Desired, plan: &Plan) -> Result<Option<String>, Failure> {
    let before = quota(copy.session).await;
    create_archive_keys(copy.session, desired).await?;
    let mut plan = plan.clone();
    plan.steps.retain(|(_, step)| is_rehearsed(step, desired));
    crate::execute(copy, desired, plan).await.map_err(|failure| name_host_paths(desired, failure))?;
    Ok(excess(&before, &quota(copy.session).await))
}

/// After [`run`], warns of tasks that would not start, or would have to make room.
pub async fn warnings(copy: &Session, desired: &Desired, plan: &Plan) -> Vec<String> {
    let mut services = desired.service_names();
    services.retain(|name| plan.changes.changes(Resource::Service, name));
    forecast::warnings(copy, services).await
}

/// No task starts on a copy, so there is nothing to wait for. Files and built images may be uploaded only after the
/// rehearsal, but those of a rollback must be there already.
fn is_rehearsed(step: &Step, desired: &Desired) -> bool {
    match step {
        Step::RequireFiles | Step::Check { .. } => desired.is_rollback,
        other => !other.is_wait(),
    }
}

/// Stands in for the upload of the archives, whose keys the task definitions refer to.
async fn create_archive_keys(copy: &Session, desired: &Desired) -> Result<(), Failure> {
    for name in desired.archives().into_keys().filter(|_| !desired.is_rollback) {
        if archive::stored_bytes(copy, name).await?.is_none() {
            archive::create_key(copy, name).await.map_err(|failure| about(name, failure))?;
        }
    }
    Ok(())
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
fn name_host_paths(desired: &Desired, failure: Failure) -> Failure {
    let denied = desired
        .content
        .task_definitions
        .iter()
        .find(|it| failure.message.starts_with(&format!("{}: ", it.family())));
    let Some(denied) = denied.filter(|_| failure.message.contains("NoHostAccess")) else { return failure };
    let paths: Vec<&str> =
        denied.volumes.iter().filter_map(|it| it.host.as_ref()?.source_path.as_deref()).collect();
    failure.hint(match paths.as_slice() {
        [] => "this key may not use privileged mode, devices, added capabilities or the host's namespaces"
            .to_owned(),
        _ => format!("this key may not mount {} of a host: use a named volume", paths.join(", ")),
    })
}
