//! Computes the start order of containers, as one dependency graph of `dependsOn`, links, `volumesFrom` and FireLens
//! log routing.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task::step::{self, Condition, Dependency};

use crate::{firelens, limits};

/// The ECS default of `restartPolicy.restartAttemptPeriod`, in seconds.
const RESTART_PERIOD_S: i32 = 300;

/// Returns the start dependencies of every container. A dependency on an unknown name gets an out-of-range index, which
/// [`invalid_reason`] detects.
pub(super) fn order(containers: &[ecs::ContainerDefinition]) -> Vec<step::Container> {
    let mut edges: Vec<_> = containers.iter().map(|container| declared(container, containers)).collect();
    if let Some((router, _)) = firelens::router(containers) {
        // Containers with routed logs start after the log router and stop before it, so that no output is lost. The
        // router's own direct and indirect dependencies are exempt. Their logs are only routed once the router has
        // started.
        let before = transitive_dependencies(&edges, router);
        let routed = containers.iter().map(|container| firelens::log_configuration(container).is_some());
        for (at, _) in routed.enumerate().filter(|(at, is_routed)| *is_routed && !before.contains(at)) {
            edges[at].push(Dependency { on: router, condition: Condition::Start });
        }
    }
    containers
        .iter()
        .zip(edges)
        .map(|(container, depends_on)| to_step_container(container, depends_on))
        .collect()
}

/// Returns the container `from` and all its direct and indirect dependencies.
fn transitive_dependencies(edges: &[Vec<Dependency>], from: usize) -> BTreeSet<usize> {
    let (mut reached, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(at) = open.pop() {
        if reached.insert(at) {
            open.extend(edges.get(at).into_iter().flatten().map(|edge| edge.on));
        }
    }
    reached
}

/// Returns the reason why these containers cannot run as a task, or `None` if they can.
pub(super) fn invalid_reason(
    containers: &[ecs::ContainerDefinition],
    order: &[step::Container],
) -> Option<String> {
    if containers.is_empty() {
        return Some("Task failed to start: its task definition has no containers".to_owned());
    }
    if containers.len() > limits::CONTAINERS_PER_TASK {
        return Some(format!("Task failed to start: more than {} containers", limits::CONTAINERS_PER_TASK));
    }
    (!step::is_valid_graph(order))
        .then(|| "TaskDependencyError: Task dependencies cannot be resolved".to_owned())
}

/// Returns the dependencies that a container declares with `dependsOn`, `links` and `volumesFrom`.
fn declared(container: &ecs::ContainerDefinition, all: &[ecs::ContainerDefinition]) -> Vec<Dependency> {
    let position = |name: &str| all.iter().position(|other| other.name() == name).unwrap_or(usize::MAX);
    let depends_on = container.depends_on.iter().map(|dependency| Dependency {
        on: position(dependency.container_name()),
        condition: condition(dependency.condition()),
    });
    let links = container.links.iter().map(|link| Dependency {
        on: position(link.split(':').next().unwrap_or_default()),
        condition: Condition::Start,
    });
    let volumes = container
        .volumes_from
        .iter()
        .map(|from| Dependency { on: position(from.source_container()), condition: Condition::Create });
    depends_on.chain(links).chain(volumes).collect()
}

fn to_step_container(container: &ecs::ContainerDefinition, depends_on: Vec<Dependency>) -> step::Container {
    step::Container {
        essential: container.essential.unwrap_or(true),
        depends_on,
        // A start timeout of 0 means no timeout, as in the ECS agent.
        start_timeout_ms: container
            .start_timeout
            .filter(|seconds| *seconds > 0)
            .map(|seconds| i64::from(seconds) * 1_000),
        restart_policy: container.restart_policy.as_ref().filter(|policy| policy.enabled()).map(|policy| {
            step::RestartPolicy {
                period_ms: i64::from(policy.restart_attempt_period.unwrap_or(RESTART_PERIOD_S)) * 1_000,
                ignored_exit_codes: policy.ignored_exit_codes.clone(),
            }
        }),
    }
}

fn condition(condition: ecs::ContainerCondition) -> Condition {
    match condition {
        ecs::ContainerCondition::Complete => Condition::Complete,
        ecs::ContainerCondition::Success => Condition::Success,
        ecs::ContainerCondition::Healthy => Condition::Healthy,
        ecs::ContainerCondition::Start | ecs::ContainerCondition::Unspecified => Condition::Start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(name: &str) -> ecs::ContainerDefinition {
        ecs::ContainerDefinition { name: Some(name.to_owned()), ..Default::default() }
    }

    #[test]
    fn links_and_volumes_from_create_dependencies() {
        let mut web = container("web");
        web.links = vec!["db:database".to_owned()];
        web.volumes_from =
            vec![ecs::VolumeFrom { source_container: Some("files".to_owned()), read_only: None }];
        let order = order(&[web, container("db"), container("files")]);
        let expected = [
            Dependency { on: 1, condition: Condition::Start },
            Dependency { on: 2, condition: Condition::Create },
        ];
        assert_eq!(order[0].depends_on, expected);
        assert!(order[0].essential, "essential is the default");
    }

    #[test]
    fn a_start_timeout_of_zero_means_no_timeout() {
        let rows = [(None, None), (Some(0), None), (Some(2), Some(2_000))];
        for (start_timeout, expected) in rows {
            let db = ecs::ContainerDefinition { start_timeout, ..container("db") };
            assert_eq!(order(&[db])[0].start_timeout_ms, expected, "{start_timeout:?}");
        }
    }

    #[test]
    fn routed_containers_wait_for_the_log_router_unless_it_depends_on_them() {
        let mut web = container("web");
        web.log_configuration = Some(ecs::LogConfiguration {
            log_driver: Some(ecs::LogDriver::Awsfirelens.into()),
            ..Default::default()
        });
        let mut router = container("router");
        router.firelens_configuration = Some(ecs::FirelensConfiguration::default());
        let depends_on = |containers: &[ecs::ContainerDefinition]| order(containers)[0].depends_on.clone();
        let on_router = [Dependency { on: 1, condition: Condition::Start }];
        assert_eq!(depends_on(&[web.clone(), router.clone()]), on_router);
        let start_after = |name: &str| ecs::ContainerDependency {
            container_name: Some(name.to_owned()),
            condition: Some(ecs::ContainerCondition::Start.into()),
        };
        router.depends_on = vec![start_after("web")];
        assert_eq!(depends_on(&[web.clone(), router.clone()]), []);
        let mut setup = container("setup");
        setup.depends_on = vec![start_after("web")];
        router.depends_on = vec![start_after("setup")];
        assert_eq!(depends_on(&[web, router, setup]), [], "over another");
    }

    #[test]
    fn a_dependency_on_an_unknown_container_is_an_error_not_a_panic() {
        let mut web = container("web");
        web.links = vec!["nobody".to_owned()];
        let containers = [web];
        let fault = invalid_reason(&containers, &order(&containers));
        assert_eq!(fault.as_deref(), Some("TaskDependencyError: Task dependencies cannot be resolved"));
    }
}
