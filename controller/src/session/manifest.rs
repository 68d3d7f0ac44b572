//! Computes an agent's manifest, the tasks that it should run, from the local replica. Every controller computes the
//! same manifest for the same state revision.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::controller_message::Message;
use berth_proto::convention::pinned_image;
use berth_state::ecr::view::resolve;
use berth_state::ecs::view::fargate;
use berth_state::secretsmanager::view::registry_login;
use berth_state::servicediscovery::view::{connect, instances};
use berth_state::state::State;
use berth_types::core::id::{Generation, InstanceId, TaskId};
use berth_types::ec2::network::AwsvpcConfig;
use berth_types::ecs::task::{DesiredStatus, Task};

/// The manifest that a session has sent so far, so that the next message can be a delta.
#[derive(Debug, Default)]
pub(super) struct SentManifest {
    generation: Generation,
    tasks: BTreeMap<TaskId, Order>,
}

/// What an agent is to do with a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Prepare,
    Run,
    Stop,
}

// === impl SentManifest ===

impl SentManifest {
    /// Returns the current manifest as already sent, if the agent's hello shows that the agent has it. Agents that are
    /// too old to resume always get a full manifest.
    pub(super) fn from_hello(hello: &pb::Hello, state: &State, instance: InstanceId) -> Option<Self> {
        let sent = Self { generation: generation(state, instance), tasks: desired(state, instance) };
        let reported: BTreeSet<TaskId> =
            hello.tasks.iter().filter_map(|report| report.task_id.parse().ok()).collect();
        let is_current =
            hello.manifest_generation == sent.generation && sent.tasks.keys().all(|id| reported.contains(id));
        (hello.resume.is_some() && is_current).then_some(sent)
    }

    /// Returns the session's first manifest message. An agent that is up to date gets an empty delta, upon which it asks
    /// again whether to stop the tasks that are not in its manifest.
    pub(super) fn first(&mut self, state: &State, instance: InstanceId) -> Message {
        if self.generation == 0 {
            return Message::Manifest(self.full(state, instance));
        }
        Message::ManifestDelta(self.delta(state, instance).unwrap_or_else(|| pb::ManifestDelta {
            from_generation: self.generation,
            to_generation: self.generation,
            quarantined_task_ids: state.quarantine().task_ids_on(instance),
            ..Default::default()
        }))
    }

    /// Returns the instance's full manifest in `state`, and records it as sent.
    fn full(&mut self, state: &State, instance: InstanceId) -> pb::Manifest {
        self.generation = generation(state, instance);
        self.tasks = desired(state, instance);
        pb::Manifest {
            generation: self.generation,
            quarantined_task_ids: state.quarantine().task_ids_on(instance),
            tasks: state
                .tasks_on(instance)
                .filter(|task| task.is_on_manifest())
                .map(|task| render(state, task))
                .collect(),
        }
    }

    /// Returns the changes since the last manifest that was sent, or `None` if there is no newer generation.
    pub(super) fn delta(&mut self, state: &State, instance: InstanceId) -> Option<pb::ManifestDelta> {
        let generation = generation(state, instance);
        if generation <= self.generation {
            return None;
        }

        let now = desired(state, instance);
        let changed = |task: &&std::sync::Arc<Task>| self.tasks.get(&task.id) != now.get(&task.id);
        let delta = pb::ManifestDelta {
            from_generation: self.generation,
            to_generation: generation,
            quarantined_task_ids: state.quarantine().task_ids_on(instance),
            tasks: state
                .tasks_on(instance)
                .filter(|task| task.is_on_manifest())
                .filter(changed)
                .map(|task| render(state, task))
                .collect(),
            removed_task_ids: self
                .tasks
                .keys()
                .filter(|id| !now.contains_key(id))
                .map(ToString::to_string)
                .collect(),
        };

        self.generation = generation;
        self.tasks = now;
        Some(delta)
    }
}

/// Given the tasks that an agent proposes to stop, returns those that are indeed absent from the instance's manifest of
/// desired tasks. Returns `None` if the agent based its proposal on a different manifest generation.
pub(super) fn confirm_stops(
    state: &State,
    instance: InstanceId,
    candidates: &pb::StopCandidates,
) -> Option<pb::StopConfirmation> {
    if generation(state, instance) != candidates.generation {
        return None;
    }
    let wanted = desired(state, instance);
    let unwanted = |id: &&String| id.parse().is_ok_and(|id: TaskId| !wanted.contains_key(&id));
    Some(pb::StopConfirmation {
        generation: candidates.generation,
        task_ids: candidates.task_ids.iter().filter(unwanted).cloned().collect(),
    })
}

/// Returns the generation of an instance's manifest, or 0 for an unknown instance.
pub(super) fn generation(state: &State, instance: InstanceId) -> Generation {
    state.instance(instance).map_or(0, |instance| instance.manifest_generation)
}

fn desired(state: &State, instance: InstanceId) -> BTreeMap<TaskId, Order> {
    state.tasks_on(instance).filter(|task| task.is_on_manifest()).map(|task| (task.id, order(task))).collect()
}

fn order(task: &Task) -> Order {
    match task.desired_for_agent() {
        DesiredStatus::Running if task.scheduling.is_standby => Order::Prepare,
        DesiredStatus::Running => Order::Run,
        DesiredStatus::Stopped => Order::Stop,
    }
}

fn render(state: &State, task: &Task) -> pb::ManifestTask {
    let desired_status = match order(task) {
        Order::Run => pb::DesiredTaskStatus::Running,
        Order::Prepare | Order::Stop => pb::DesiredTaskStatus::Stopped,
    };
    let definition = render_definition(state, task);
    let images = definition
        .iter()
        .flat_map(|definition| &definition.container_definitions)
        .map(|container| container.image());
    let builtin_images = images.filter(|image| resolve(image, state).is_some()).map(str::to_owned).collect();

    pb::ManifestTask {
        builtin_images,
        keeps_logs: state.keeps_logs_of(task),
        local_restart: local_restart(state, task).into(),
        standby: order(task) == Order::Prepare,
        task_id: task.id.to_string(),
        task_arn: state.scope().task(&task.cluster, task.id),
        desired_status: desired_status.into(),
        task_definition: definition,
        overrides: task.overrides.as_ref().map(|overrides| overrides.to_owned_message()),
        cluster: task.cluster.to_string(),
        group: task.group.to_string(),
        traceparent: task.traceparent.as_deref().unwrap_or_default().to_owned(),
        gpu_ids: task.scheduling.gpu_ids.clone(),
        volumes: task.scheduling.volumes.iter().map(|volume| volume.to_message(&task.cluster)).collect(),
        fenced: task.scheduling.is_fenced,
        security_groups: task
            .network
            .as_ref()
            .map(|network| groups(state, task, network))
            .unwrap_or_default(),
        keeps_off_host: fargate::is_fargate_task(task),
        interface: task.scheduling.interface.as_ref().map(|interface| interface.to_message()),
        awaited_ports: instances::awaited_ports(state, task),
        search_domain: state.search_domain(task).unwrap_or_default().to_owned(),
    }
}

/// Returns the task's definition as its agent should run it.
fn render_definition(state: &State, task: &Task) -> Option<berth_proto::ecs::v1::TaskDefinition> {
    let mut message = state.task_definition(&task.definition)?.definition.to_owned_message();
    message.task_definition_arn = Some(state.scope().task_definition(&task.definition));
    let family = &task.definition.family;
    message.family = Some(family.daemon().unwrap_or_else(|| family.as_str()).to_owned());
    message.revision = i32::try_from(task.definition.revision).ok();

    if task.service().is_none() {
        berth_types::ecs::host_port::remove(&mut message);
    }
    if let Some(name) = &task.scheduling.host_name {
        berth_state::volume::view::host_name::set(&mut message, name);
    }

    for container in &mut message.container_definitions {
        if let Some(images) = &task.images
            && let Some(digest) = images.get(container.name())
        {
            container.image = Some(pinned_image(container.image(), digest));
        }
        // Gives the cluster's registry login to a container without credentials of its own, so that the agent asks for it
        // before it pulls.
        if container.repository_credentials.is_none()
            && let Some(name) = registry_login(state, task.cluster.as_str(), container.image())
        {
            container.repository_credentials = Some(berth_proto::ecs::v1::RepositoryCredentials {
                credentials_parameter: Some(name.to_owned()),
            });
        }
    }
    Some(message)
}

/// An agent restarts only what its service would replace, and cannot count attempts for it.
fn local_restart(state: &State, task: &Task) -> pb::LocalRestart {
    let service = task.service().and_then(|key| state.service(&key));
    match service.map(|service| service.spec.restart_policy) {
        Some(None) => pb::LocalRestart::Always,
        Some(Some(policy)) if policy.max_attempts.is_none() => pb::LocalRestart::OnFailure,
        Some(Some(_)) | None => pb::LocalRestart::Never,
    }
}

/// Returns a task's own security groups, plus the implicit groups that allow proxies to reach its ports.
fn groups(state: &State, task: &Task, network: &AwsvpcConfig) -> Vec<String> {
    let ports = connect::proxy_groups(state, task);
    network.security_groups.iter().cloned().chain(ports).collect()
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1::{Service, ServiceRestartPolicy};
    use berth_state::fixture::{self, Machine};
    use berth_types::core::wire::Wire;

    use super::*;

    #[test]
    fn an_agent_may_restart_only_what_a_service_replaces_without_a_limit() {
        let definition = fixture::definition("web", 1, 1, 1);
        let on_failure =
            |max_attempts| Some(ServiceRestartPolicy { only_on_failure: Some(true), max_attempts });
        for (policy, expected) in [
            (None, pb::LocalRestart::Always),
            (on_failure(None), pb::LocalRestart::OnFailure),
            (on_failure(Some(0)), pb::LocalRestart::Never),
            (on_failure(Some(3)), pb::LocalRestart::Never),
        ] {
            let mut machine = Machine::new();
            let mut service = fixture::service("web", 1, &definition.key);
            service.spec = Wire::new(Service { restart_policy: policy, ..service.spec.to_owned_message() });
            machine.define(&definition);
            machine.create(&service);
            let own = fixture::service_task(1, 1, &definition, &service, service.deployments[0].id);
            assert_eq!(local_restart(&machine.state, &own), expected);
            let standalone = fixture::task(2, 1, &definition, "service:web");
            assert_eq!(local_restart(&machine.state, &standalone), pb::LocalRestart::Never);
        }
    }

    #[test]
    fn a_pinned_image_has_a_digest_in_place_of_its_tag() {
        let digest = "sha256:ab";
        let rows = [
            ("nginx", "nginx@sha256:ab"),
            ("nginx:1.27", "nginx@sha256:ab"),
            ("registry:5000/shop/web", "registry:5000/shop/web@sha256:ab"),
            ("registry:5000/shop/web:7", "registry:5000/shop/web@sha256:ab"),
            ("nginx@sha256:cd", "nginx@sha256:ab"),
        ];
        for (image, expected) in rows {
            assert_eq!(pinned_image(image, digest), expected);
        }
    }
}
