//! Measures how evenly a service's tasks are spread under each spread strategy, and whether a move would improve that.

use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::fargate;
use berth_state::ecs::view::launch::is_in_pool;
use berth_state::ecs::view::strategy::effective_strategies;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use super::{SpreadField, State, Strategy};

/// The minimum difference in task count between source and destination that justifies a move. With a difference of one,
/// a move would only swap the two counts.
const MIN_IMBALANCE: u64 = 2;

/// A service's task counts per zone, instance or other spread field.
pub(super) struct Spread<'a> {
    view: &'a State,
    /// The task counts for each of the service's spread strategies, up to its first strategy of another type.
    levels: Vec<Level<'a>>,
}

/// A cache of information about a cluster's instances. Services share it, so that the instances are not scanned for
/// each service.
#[derive(Default)]
pub(super) struct Hosts<'a> {
    spread_keys: BTreeMap<CacheKey, BTreeSet<SpreadKey<'a>>>,
    /// The latest connection time of any usable instance, keyed by whether the service uses Fargate.
    last_joined: BTreeMap<bool, Option<Timestamp>>,
}

/// A cache key: whether the service uses Fargate, its capacity provider, and the attribute that it spreads by (`None`
/// for instances).
type CacheKey = (bool, Option<String>, Option<String>);

/// The task counts for one spread strategy.
struct Level<'a> {
    field: &'a SpreadField,
    counts: BTreeMap<SpreadKey<'a>, u64>,
    /// Whether some zone, instance or other attribute value can accept tasks, but had no tasks at the time of counting.
    has_empty: bool,
}

/// The key by which tasks are counted: an attribute value (such as a zone) or an instance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SpreadKey<'a> {
    Value(Option<&'a str>),
    Instance(InstanceId),
}

// === impl Hosts ===

impl<'a> Hosts<'a> {
    /// Returns the latest connection time among the instances that can take the service's tasks.
    pub(super) fn last_joined(&mut self, view: &'a State, service: &'a Service) -> Option<Timestamp> {
        *self.last_joined.entry(fargate::is_fargate_service(&service.spec)).or_insert_with(|| {
            fargate::hosts_of(view, service)
                .filter(|host| host.takes_tasks())
                .map(|host| host.connected_at)
                .max()
        })
    }

    /// Returns the attribute values (such as zones) or instances over which one spread strategy can distribute tasks.
    /// Only instances of the capacity provider `pool` are considered.
    fn spread_keys(
        &mut self,
        view: &'a State,
        service: &'a Service,
        pool: Option<&str>,
        level: &Level<'a>,
    ) -> &BTreeSet<SpreadKey<'a>> {
        let attribute = match level.field {
            SpreadField::Instance => None,
            SpreadField::Attribute(name) => Some(name.to_string()),
        };
        let choice = (fargate::is_fargate_service(&service.spec), pool.map(str::to_owned), attribute);
        self.spread_keys.entry(choice).or_insert_with(|| {
            let instances = fargate::hosts_of(view, service).filter(|instance| instance.takes_tasks());
            instances
                .filter(|instance| is_in_pool(instance, pool))
                .map(|instance| level.key_of(instance))
                .collect()
        })
    }
}

// === impl Spread ===

impl<'a> Spread<'a> {
    /// Counts `tasks` for each spread strategy. A zone or instance without tasks counts as zero if it can accept tasks
    /// of the capacity provider `pool`.
    pub(super) fn measure(
        view: &'a State,
        service: &'a Service,
        hosts: &mut Hosts<'a>,
        pool: Option<&str>,
        tasks: &[&'a Task],
    ) -> Self {
        let fields =
            effective_strategies(&service.placement.strategy).iter().map_while(|strategy| match strategy {
                Strategy::Spread(field) => Some(field),
                Strategy::Binpack(_) | Strategy::Random => None,
            });
        let mut levels: Vec<Level<'a>> =
            fields.map(|field| Level { field, counts: BTreeMap::new(), has_empty: false }).collect();
        for level in &mut levels {
            for instance in tasks.iter().filter_map(|task| view.instance(task.instance)) {
                level.add(instance);
            }
            let places = hosts.spread_keys(view, service, pool, level);
            level.has_empty = places.iter().any(|place| !level.counts.contains_key(place));
        }
        Self { view, levels }
    }

    /// Returns whether the task counts are so even that no move could improve them.
    pub(super) fn is_even(&self) -> bool {
        self.levels.iter().all(|level| {
            let most = level.counts.values().max().copied().unwrap_or(0);
            let least = if level.has_empty { 0 } else { level.counts.values().min().copied().unwrap_or(0) };
            most - least < MIN_IMBALANCE
        })
    }

    /// Describes the imbalance that moving a task from `from` to `to` would reduce. Returns `None` if the move would
    /// not improve the spread.
    pub(super) fn gain(&self, from: InstanceId, to: InstanceId) -> Option<String> {
        for level in &self.levels {
            let here = level.key_by_id(self.view, from)?;
            let there = level.key_by_id(self.view, to)?;
            if here == there {
                continue;
            }

            let most = level.count(here);
            let least = level.count(there);
            if most >= least + MIN_IMBALANCE {
                return Some(level.text(here, there));
            }
            if most <= least {
                return None;
            }
            // If the two task counts differ by one, moving a task would only swap them, so the next spread strategy
            // decides.
        }
        None
    }

    /// Updates the counts for a task that moves from one instance to another.
    pub(super) fn shift(&mut self, from: InstanceId, to: InstanceId) {
        for level in &mut self.levels {
            let Some(here) = level.key_by_id(self.view, from) else { continue };
            let Some(there) = level.key_by_id(self.view, to) else { continue };
            if let Some(count) = level.counts.get_mut(&here) {
                *count = count.saturating_sub(1);
            }
            *level.counts.entry(there).or_default() += 1;
        }
    }
}

// === impl Level ===

impl<'a> Level<'a> {
    fn add(&mut self, instance: &'a ContainerInstance) {
        let place = self.key_of(instance);
        *self.counts.entry(place).or_default() += 1;
    }

    fn key_of(&self, instance: &'a ContainerInstance) -> SpreadKey<'a> {
        match self.field {
            SpreadField::Instance => SpreadKey::Instance(instance.id),
            SpreadField::Attribute(name) => SpreadKey::Value(instance.attribute(name)),
        }
    }

    fn key_by_id(&self, view: &'a State, id: InstanceId) -> Option<SpreadKey<'a>> {
        view.instance(id).map(|instance| self.key_of(instance))
    }

    fn count(&self, spread_key: SpreadKey<'_>) -> u64 {
        self.counts.get(&spread_key).copied().unwrap_or(0)
    }

    fn text(&self, here: SpreadKey<'_>, there: SpreadKey<'_>) -> String {
        let name = |spread_key: SpreadKey<'_>| match spread_key {
            SpreadKey::Value(value) => value.unwrap_or("none").to_owned(),
            SpreadKey::Instance(id) => id.to_string(),
        };
        let what = match self.field {
            SpreadField::Instance => "instance",
            SpreadField::Attribute(name) => name,
        };
        format!(
            "{what} {} has {} tasks, {} has {}",
            name(here),
            self.count(here),
            name(there),
            self.count(there)
        )
    }
}
