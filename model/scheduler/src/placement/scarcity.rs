//! How much the GPUs of each host are in demand by tasks that can use only some models. Tasks that have a choice use the
//! scarce ones last.

use std::collections::BTreeMap;

use berth_state::ecs::view::capacity_provider::rules_of;
use berth_state::ecs::view::fit::Conditions;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::task_definition::Facts;

/// Bounds the work: each kind of constraint costs a pass over the hosts with GPUs.
const KINDS: usize = 32;

/// Returns, for the hosts that constrained tasks can use, the percentage of such GPUs that those tasks hold.
pub(super) fn of_hosts(view: &State, hosts: &[&ContainerInstance]) -> BTreeMap<InstanceId, u64> {
    let mut demands: BTreeMap<Vec<String>, u64> = BTreeMap::new();
    for task in hosts.iter().filter(|host| host.held.gpus > 0).flat_map(|host| view.tasks_on(host.id)) {
        if task.held.gpus == 0 {
            continue;
        }
        let Some(definition) = view.task_definition(&task.definition) else { continue };

        let rules = rules_of(task, view);
        let expressions =
            definition.facts.constraints.iter().chain(&rules.constraints).filter_map(|constraint| {
                match constraint {
                    Constraint::MemberOf(text) => Some(text.clone()),
                    Constraint::DistinctInstance | Constraint::InSubnets(_) => None,
                }
            });
        let expressions = Vec::from_iter(expressions);
        if !expressions.is_empty() {
            *demands.entry(expressions).or_default() += u64::from(task.held.gpus);
        }
    }

    let mut demands = Vec::from_iter(demands);
    demands.sort_by_key(|(_, gpus)| std::cmp::Reverse(*gpus));

    let no_facts = Facts::default();
    let mut shares_ppm: BTreeMap<InstanceId, u64> = BTreeMap::new();
    for (expressions, gpus) in demands.into_iter().take(KINDS) {
        let constraints = Vec::from_iter(expressions.into_iter().map(Constraint::MemberOf));
        let conditions = Conditions::new(&no_facts, &constraints);
        let matching = Vec::from_iter(hosts.iter().filter(|host| conditions.match_instance(view, host)));
        let supply: u64 = matching.iter().map(|host| u64::from(host.capacity.gpus())).sum();
        for host in matching {
            *shares_ppm.entry(host.id).or_default() += 1_000_000 * gpus / supply.max(1);
        }
    }
    shares_ppm.into_iter().map(|(host, share)| (host, share / 10_000)).collect()
}
