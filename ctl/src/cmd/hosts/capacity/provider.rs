//! A group's capacity provider, and its association with a cluster.

use berth_proto::ecs::v1 as ecs;

use crate::api;
use crate::context::Session;
use crate::failure::Failure;

/// How a capacity provider is associated with a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Association {
    /// The provider is not associated with the cluster, and is not in its default strategy.
    None,
    /// The provider is associated with the cluster, but is not in its default strategy.
    Plain,
    /// The provider is associated with the cluster, and is the only provider in its default strategy.
    Default,
}

pub(super) fn scaling(target_capacity: i32) -> ecs::ManagedScaling {
    ecs::ManagedScaling {
        status: Some(ecs::ManagedScalingStatus::Enabled.into()),
        target_capacity: Some(target_capacity),
        ..Default::default()
    }
}

pub(super) async fn create(
    session: &Session,
    name: &str,
    group_arn: &str,
    target_capacity: i32,
) -> Result<(), Failure> {
    let provider = ecs::AutoScalingGroupProvider {
        auto_scaling_group_arn: Some(group_arn.to_owned()),
        managed_scaling: Some(scaling(target_capacity)),
        managed_termination_protection: Some(ecs::ManagedTerminationProtection::Disabled.into()),
        managed_draining: Some(ecs::ManagedDraining::Enabled.into()),
    };
    let request = ecs::CreateCapacityProviderRequest {
        name: Some(name.to_owned()),
        auto_scaling_group_provider: Some(provider),
        ..Default::default()
    };
    session.client.call(request).await.map(drop)
}

pub(super) async fn delete(session: &Session, name: &str) -> Result<(), Failure> {
    let request =
        ecs::DeleteCapacityProviderRequest { capacity_provider: Some(name.to_owned()), cluster: None };
    session.client.call(request).await.map(drop)
}

/// Describes the session's cluster.
pub(super) async fn cluster(session: &Session) -> Result<ecs::Cluster, Failure> {
    let found = api::clusters(&session.client, std::slice::from_ref(&session.cluster)).await?.clusters;
    found.into_iter().find(|cluster| cluster.status() == "ACTIVE").ok_or_else(|| {
        Failure::rejected(format!("cluster {} does not exist", session.cluster))
            .hint("`berth cluster list` shows the clusters, and `berth cluster create NAME` creates one")
    })
}

/// Sets how a capacity provider is associated with the cluster. ECS replaces a cluster's whole provider list, so the
/// current list is read just before the update.
pub(super) async fn associate(
    session: &Session,
    name: &str,
    association: Association,
) -> Result<(), Failure> {
    session.client.call(request(cluster(session).await?, name, association)).await.map(drop)
}

fn request(
    cluster: ecs::Cluster,
    name: &str,
    association: Association,
) -> ecs::PutClusterCapacityProvidersRequest {
    let (mut providers, mut strategy) =
        (cluster.capacity_providers, cluster.default_capacity_provider_strategy);
    providers.retain(|provider| provider != name);
    strategy.retain(|item| item.capacity_provider() != name);
    if association != Association::None {
        providers.push(name.to_owned());
    }
    if association == Association::Default {
        let capacity_provider = Some(name.to_owned());
        strategy =
            vec![ecs::CapacityProviderStrategyItem { capacity_provider, weight: Some(1), base: Some(0) }];
    }
    ecs::PutClusterCapacityProvidersRequest {
        cluster: cluster.cluster_name,
        capacity_providers: providers,
        default_capacity_provider_strategy: strategy,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::capacity_provider;

    #[test]
    fn other_providers_stay_associated() {
        let cluster = ecs::Cluster {
            capacity_providers: vec!["a".to_owned(), "b".to_owned()],
            default_capacity_provider_strategy: ["a:2", "b"]
                .map(|it| capacity_provider(it).unwrap())
                .to_vec(),
            ..Default::default()
        };
        for (name, association, providers, defaults) in [
            ("c", Association::Plain, "abc", "ab"),
            ("c", Association::Default, "abc", "c"),
            ("b", Association::Plain, "ab", "a"),
            ("a", Association::None, "b", "b"),
        ] {
            let request = request(cluster.clone(), name, association);
            let strategy = request.default_capacity_provider_strategy.iter().map(|it| it.capacity_provider());
            assert_eq!(
                (&*request.capacity_providers.concat(), &*strategy.collect::<String>()),
                (providers, defaults)
            );
        }
    }
}
