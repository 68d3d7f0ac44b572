//! Finds the smallest further host that would leave no service without room, by asking again with such a host.

use berth_proto::scheduler::v1::{HostSize, ShortfallCause as Cause};
use berth_state::command::Command;
use berth_state::ecs::view::fit::Conditions;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::placement::{Decision, DecisionMethod};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::TaskStatus;
use berth_validation::placement::what_if::Question;

use super::{deployments, diagnose, run};
use crate::room::{Need, Trial};
use crate::service::start::Template;

/// The precision of the size, in CPU units and in MiB.
const STEP: u32 = 128;

/// The work after which the search settles for the best size so far.
const BUDGET: usize = 800_000;

pub(super) fn smallest_host(
    view: &State,
    cluster: &ClusterName,
    question: &Question,
    trial: &Trial,
) -> Option<HostSize> {
    if trial.work >= BUDGET {
        return None;
    }
    let first = trial.unmet.iter().find(|need| lacks_room(trial, need))?;

    // The new host gets the attributes of one that suits the first of the tasks.
    let conditions = Conditions::new(
        &view.task_definition(&first.task.definition)?.facts,
        &first.service.placement.constraints,
    );
    let previous = first.old.first().and_then(|id| view.instance(view.task(*id)?.instance));
    let model =
        previous.or_else(|| view.instances_in(cluster).find(|host| conditions.match_instance(view, host)))?;

    let mut work = 0;
    let mut cures = |size: [u32; 3]| {
        if work > BUDGET {
            return false;
        }
        let mut trial = Trial::new(view, trial.now, view.revision().into());
        add_host(&mut trial, model, host_size(size));
        let trial = run(trial, cluster, question);
        work += trial.work;
        !trial.unmet.iter().any(|need| lacks_room(&trial, need))
    };

    // A host that could take every task in question is the upper bound.
    let mut all = Requirements::default();
    for step in &trial.steps {
        all.add(&step.needs);
    }
    for need in &trial.unmet {
        for _ in 0..need.count {
            all.add(&need.task.needs);
        }
    }
    for definition in
        view.daemons_in(cluster).filter_map(|daemon| view.task_definition(&daemon.task_definition))
    {
        all.add(&definition.facts.requirements());
    }
    let mut size = [all.gpus, all.memory_mib.div_ceil(STEP), all.cpu_units.div_ceil(STEP)];
    if !cures(size) {
        return None;
    }

    // A binary search for each resource in turn.
    for resource in 0..size.len() {
        let mut least = 0;
        while least < size[resource] {
            let mut smaller = size;
            smaller[resource] = least.midpoint(size[resource]);
            if cures(smaller) {
                size = smaller;
            } else {
                least = smaller[resource] + 1;
            }
        }
    }
    Some(host_size(size))
}

fn host_size([gpus, memory_steps, cpu_steps]: [u32; 3]) -> HostSize {
    HostSize {
        gpus,
        memory_mib: memory_steps.saturating_mul(STEP),
        cpu_units: cpu_steps.saturating_mul(STEP),
    }
}

fn lacks_room(trial: &Trial, need: &Need) -> bool {
    matches!(diagnose(trial, need).0, Cause::Room | Cause::Priority)
}

fn add_host(trial: &mut Trial, model: &ContainerInstance, size: HostSize) {
    /// More than any machine has. It bounds the list of ids.
    const MOST_GPUS: u32 = 64;
    let id = InstanceId::new(trial.ids.number());
    let mut host = ContainerInstance {
        id,
        status: InstanceStatus::Active,
        network: None,
        health: Default::default(),
        boot: Box::default(),
        identity: Box::default(),
        ..model.clone()
    };
    host.capacity.cpu_units = size.cpu_units;
    host.capacity.memory_mib = size.memory_mib;
    host.capacity.gpu_ids = (0..size.gpus.min(MOST_GPUS)).map(|number| number.to_string()).collect();
    trial.apply(&Command::RegisterInstance(Box::new(host)));

    // The daemons take their part of the new host first.
    let view = trial.state.clone();
    for daemon in view.daemons_in(&model.cluster) {
        let Some(primary) = daemon.primary() else { continue };
        let Some(definition) = view.task_definition(&daemon.task_definition) else { continue };
        let decision = Decision::predetermined(DecisionMethod::Daemon, model.zone());
        let task = Template::new(daemon, primary, definition, trial.now).task(&mut trial.ids, id, decision);
        let task_id = task.id;
        let service = Some((daemon.key.clone(), daemon.generation));
        trial.apply(&Command::StartTasks(StartTasks { service, tasks: vec![task] }));
        deployments::report(trial, task_id, TaskStatus::Running);
    }
}
