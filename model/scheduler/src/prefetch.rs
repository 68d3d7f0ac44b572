//! Chooses the images of a deployment to prefetch, and the hosts that should pull them before its tasks arrive.
//!
//! Prefetching is only a hint: a host that misses it, or fails to pull, pulls the image when the task arrives.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_state::ecr::view::resolve;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fit::{Conditions, Images};
use berth_state::ecs::view::launch::{LaunchSettings, is_in_pool};
use berth_state::secretsmanager::view::registry_login;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::{Rollout, Service};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::volume;

/// The number of hosts that prefetch images for each task still to be placed.
const HOSTS_PER_TASK: usize = 3;

/// The images to prefetch for a deployment, and the hosts that should pull them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefetch {
    /// Distinct image references.
    pub images: Vec<String>,
    /// The further images, whose pull needs a login.
    pub private_images: Vec<String>,
    /// The hosts that should pull the images.
    pub instances: Vec<InstanceId>,
}

/// Returns the images and hosts to prefetch for the service's in-progress deployment. Returns `None` if no deployment
/// is in progress, or if all its tasks are placed, since a host with a task pulls the images anyway.
///
/// Any host that may receive one of the remaining tasks prefetches, up to `HOSTS_PER_TASK` hosts per task. In a large
/// fleet, hosts that already run the service are preferred. While a volume moves, only its new host prefetches.
pub fn prefetch(view: &State, service: &Service) -> Option<Prefetch> {
    if let Some(operation) = volume_move(view, service) {
        let definition = view.task_definition(&service.task_definition)?;
        return Some(images(view, service, definition, vec![operation.to]));
    }

    let primary = service.primary().filter(|primary| primary.rollout == Rollout::InProgress)?;
    let is_placed =
        |task: &&Arc<Task>| task.deployment() == Some(primary.id) && task.is_placed() && !task.is_stopped();
    let placed: BTreeSet<_> =
        view.tasks_of(&service.key).filter(is_placed).map(|task| task.instance).collect();
    let desired = usize::try_from(service.desired_count).unwrap_or(usize::MAX);
    let to_come = desired.saturating_sub(view.tasks_of(&service.key).filter(is_placed).count());
    let most = if service.is_daemon() { usize::MAX } else { to_come.saturating_mul(HOSTS_PER_TASK) };
    if most == 0 {
        return None;
    }

    let definition = view.task_definition(&primary.task_definition)?;
    let conditions = Conditions::new(&definition.facts, &service.placement.constraints)
        .with_images(view, Images::of_service(view, service));
    let pools = LaunchSettings::of(view, service, primary.id).pools();
    let may_run = |id: &InstanceId| {
        view.instance(*id).is_some_and(|instance| {
            instance.status == InstanceStatus::Active
                && instance.has_agent()
                && pools.iter().any(|pool| is_in_pool(instance, *pool))
                && conditions.match_instance(view, instance)
        })
    };

    let running = view.tasks_of(&service.key).map(|task| task.instance);
    let everywhere = fargate::hosts_of(view, service).map(|instance| instance.id);
    let mut seen = placed;
    let instances =
        running.chain(everywhere).filter(|id| seen.insert(*id) && may_run(id)).take(most).collect();
    Some(images(view, service, definition, instances))
}

/// Returns the operation that is taking one of the service's volumes to another host.
pub fn volume_move<'a>(view: &'a State, service: &Service) -> Option<&'a volume::Operation> {
    berth_state::volume::view::claims_of(view, service).iter().find_map(|claim| {
        view.volume(&service.key.cluster, &claim.name)?
            .active_operation()
            .filter(|operation| operation.from != Some(operation.to))
    })
}

/// Lists the distinct images of the task definition that may be pulled.
fn images(
    view: &State,
    service: &Service,
    definition: &TaskDefinition,
    instances: Vec<InstanceId>,
) -> Prefetch {
    let mut prefetch = Prefetch { images: Vec::new(), private_images: Vec::new(), instances };
    for container in &definition.definition.container_definitions {
        let image = container.image();
        let policy = container.docker_options.as_ref().map(|options| options.pull_policy());
        let has_login = container.repository_credentials.is_some()
            || registry_login(view, service.key.cluster.as_str(), image).is_some();
        let is_private = has_login && resolve(image, view).is_none();
        let list = if is_private { &mut prefetch.private_images } else { &mut prefetch.images };
        if policy != Some(berth_proto::ecs::v1::DockerPullPolicy::Never)
            && !list.iter().any(|known| known == image)
        {
            list.push(image.to_owned());
        }
    }
    prefetch
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1 as pb;
    use berth_state::command::Command;
    use berth_state::fixture::{self, Machine};
    use berth_types::core::id::DeploymentId;
    use berth_types::ecs::command::StartTasks;

    use super::*;

    fn machine(hosts: u128, desired: u32) -> Machine {
        let mut machine = Machine::new();
        machine.must_apply(Command::CreateCluster(fixture::cluster()));
        for number in 1..=hosts {
            machine.must_apply(Command::RegisterInstance(Box::new(fixture::instance(
                number, "a", 1_024, 1_024,
            ))));
        }
        let mut definition = fixture::definition("web", 1, 100, 100);
        let container =
            |image: &str| pb::ContainerDefinition { image: Some(image.into()), ..Default::default() };
        let credentials = pb::RepositoryCredentials { credentials_parameter: Some("secret".into()) };
        let private =
            pb::ContainerDefinition { repository_credentials: Some(credentials), ..container("private:1") };
        definition.definition = berth_types::core::wire::Wire::new(pb::TaskDefinition {
            container_definitions: vec![container("app:1"), container("app:1"), private],
            ..Default::default()
        });
        let service = fixture::service("one", desired, &definition.key);
        machine.must_apply(Command::RegisterTaskDefinition(Box::new(definition)));
        machine.must_apply(Command::CreateService(Box::new(service)));
        machine
    }

    fn fetched(machine: &Machine) -> Option<Prefetch> {
        prefetch(&machine.state, machine.state.service(&fixture::service_key("one")).unwrap())
    }

    #[test]
    fn a_deployment_prefetches_on_a_few_hosts_per_task() {
        let machine = machine(8, 2);
        let found = fetched(&machine).expect("the deployment is in progress");
        assert_eq!(found.instances.len(), 2 * HOSTS_PER_TASK);
        assert_eq!(found.images, ["app:1"]);
        assert_eq!(found.private_images, ["private:1"]);
    }

    #[test]
    fn prefers_hosts_running_the_service_and_skips_ineligible_hosts() {
        let mut machine = machine(9, 1);
        let service = machine.state.service(&fixture::service_key("one")).unwrap().clone();
        let definition = machine.state.task_definition(&service.task_definition).unwrap().clone();
        let before = DeploymentId::new(77);
        let task = fixture::service_task(7, 9, &definition, &service, before);
        machine.must_apply(Command::StartTasks(started(&service, task)));
        machine.must_apply(Command::SetInstanceConnected { id: InstanceId::new(1), connected: false });
        let found = fetched(&machine).expect("the deployment is in progress");
        assert_eq!(found.instances, [9, 2, 3].map(InstanceId::new));
    }

    #[test]
    fn skips_hosts_that_have_a_task_of_the_deployment() {
        let mut machine = machine(9, 2);
        let service = machine.state.service(&fixture::service_key("one")).unwrap().clone();
        let definition = machine.state.task_definition(&service.task_definition).unwrap().clone();
        let mut place = |number: u128, host: u128| {
            let task = fixture::service_task(number, host, &definition, &service, service.deployments[0].id);
            machine.must_apply(Command::StartTasks(started(&service, task)));
            fetched(&machine).map(|found| found.instances)
        };
        assert_eq!(place(1, 2), Some([1, 3, 4].map(InstanceId::new).to_vec()), "one is to come");
        assert_eq!(place(2, 1), None, "all are placed");
    }

    fn started(service: &Service, task: Task) -> StartTasks {
        StartTasks { service: Some((service.key.clone(), service.generation)), tasks: vec![task] }
    }

    #[test]
    fn nothing_is_prefetched_after_a_deployment_completes() {
        let mut machine = machine(1, 0);
        let service = machine.state.service(&fixture::service_key("one")).unwrap().clone();
        let advance = berth_types::ecs::command::AdvanceService {
            key: service.key.clone(),
            generation: service.generation,
            rollouts: vec![(service.deployments[0].id, Rollout::Completed, String::new())],
            ended: Vec::new(),
            steady: false,
            retire: false,
            events: Vec::new(),
            desired_count: None,
            steps: Vec::new(),
        };
        machine.must_apply(Command::AdvanceService(advance));
        assert_eq!(fetched(&machine), None);
    }
}
