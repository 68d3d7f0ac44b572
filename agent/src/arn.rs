//! Derives the ARNs of a task's cluster and containers from the task's ARN.

use berth_types::core::arn::Scope;
use berth_types::core::id::ClusterName;

/// Returns `arn:…:cluster/NAME` for the task ARN `arn:…:task/NAME/ID`.
pub(crate) fn cluster(task_arn: &str) -> Option<String> {
    let (scope, rest) = task_arn.split_once(":task/")?;
    Some(format!("{scope}:cluster/{}", rest.split_once('/')?.0))
}

/// Returns the ARN of a container of the task, as DescribeTasks reports it.
pub(crate) fn container(task_arn: &str, container: &str) -> Option<String> {
    let mut parts = task_arn.splitn(6, ':').skip(1).map(str::to_owned);
    let (partition, _ecs, region, account) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let resource = parts.next()?;
    let (cluster, id) = resource.strip_prefix("task/")?.split_once('/')?;
    let scope = Scope { partition, region, account };
    Some(scope.container(&ClusterName::new(cluster), id.parse().ok()?, container))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_arn_is_derived_from_the_task_arn() {
        let arn = "arn:aws:ecs:us-east-1:000000000000:task/prod/0123";
        assert_eq!(cluster(arn).as_deref(), Some("arn:aws:ecs:us-east-1:000000000000:cluster/prod"));
        assert_eq!(cluster("0123"), None);
    }
}
