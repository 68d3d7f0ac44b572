//! Explains why a task could not be placed, in ECS's wording.
//!
//! ECS gives one reason per instance, and tools and people match on these texts. The amounts that ECS leaves out
//! (needed and available) go into the details.

use std::collections::BTreeMap;

use berth_proto::convention::phrase;
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::REJECTION_GROUPS;
use berth_types::ecs::placement::rejection::{Failure, InstanceRejection, PlacementFailure, Reason};
use berth_types::ecs::quota::{Budget, QuotaExcess};
use berth_types::ecs::resource::Requirements;

/// The reasons why each instance of the cluster rejected a task that could not be placed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections {
    rejected: Vec<InstanceRejection>,
    /// The capacity provider whose instances were considered. `None` if the whole cluster was.
    provider: Option<String>,
    /// The cluster's quota and usage, including the tasks placed earlier in the plan.
    budget: Box<Budget>,
    excess: Option<QuotaExcess>,
}

// === impl Rejections ===

impl Rejections {
    /// Wraps the reasons why each registered instance rejected the task.
    pub(crate) fn new(rejected: Vec<InstanceRejection>) -> Self {
        let excess = rejected
            .iter()
            .flat_map(|rejection| &rejection.reasons)
            .find_map(|reason| if let Reason::Quota(excess) = reason { Some(*excess) } else { None });
        Self { rejected, excess, ..Self::default() }
    }

    /// Records the cluster's budget, which also applies if there are no instances.
    pub(super) fn with_budget(self, budget: Budget, needs: &Requirements) -> Self {
        Self { budget: Box::new(budget), excess: budget.excess(needs), ..self }
    }

    pub(crate) fn budget(&self) -> Budget {
        *self.budget
    }

    /// Returns the quota that the task would exceed. If there is one, more instances would not help.
    pub fn quota(&self) -> Option<QuotaExcess> {
        self.excess
    }

    /// Records that only the instances of this capacity provider were considered.
    pub(super) fn with_provider(self, provider: Option<&str>) -> Self {
        Self { provider: provider.map(str::to_owned), ..self }
    }

    /// Returns a description of the searched instances for use in messages: `cluster`, or `capacity provider NAME`.
    pub fn scope(&self) -> String {
        self.provider
            .as_ref()
            .map_or_else(|| "cluster".to_owned(), |name| format!("capacity provider {name}"))
    }

    /// Returns a sentence that describes the closest matching instance, or says that there are no instances.
    pub(crate) fn cause(&self) -> String {
        match self.closest() {
            None => format!("{} were found in your {}.", phrase::NO_INSTANCES, self.scope()),
            Some(closest) => {
                let instance = closest.instance;
                let mut text =
                    format!("The closest matching (container-instance {instance}) {}.", closest.event_text());
                // ECS's wording alone would point to a constraint that the user never wrote.
                for reason in &closest.reasons {
                    if let Reason::MemberOf(needed) = reason
                        && needed.ends_with(berth_state::ec2::view::subnet::DELETED)
                    {
                        text.push_str(&format!(" The task needs a {needed}."));
                    }
                }
                text
            }
        }
    }

    /// Iterates over each instance's rejection reasons, ordered by instance id.
    pub fn iter(&self) -> impl Iterator<Item = &InstanceRejection> {
        self.rejected.iter()
    }

    /// Returns the rejection reasons of the instance that came closest to fitting the task.
    pub fn closest(&self) -> Option<&InstanceRejection> {
        self.rejected.iter().min_by_key(|rejection| rejection.distance())
    }

    /// Returns the text of the service event for this placement failure. Source: ECS service event messages.
    pub fn event(&self, service: &str) -> String {
        if let Some(excess) = self.excess {
            return excess.event(service);
        }

        let mut closest = self.closest().into_iter().flat_map(|closest| &closest.reasons);
        if let Some(reason) = closest.find(|reason| matches!(reason, Reason::Volume(..))) {
            return format!("(service {service}) is waiting for a volume: {}.", reason.detail());
        }

        let why = if self.rejected.is_empty() { format!("Reason: {}", self.cause()) } else { self.cause() };
        format!(
            "(service {service}) {EVENT} {why} For more information, see the Troubleshooting section of the Amazon ECS \
             Developer Guide."
        )
    }

    /// Returns the stop reason for a task that timed out in the queue.
    pub fn timeout_reason(&self) -> String {
        if let Some(excess) = self.excess {
            return format!("The task timed out in the queue: {}.", excess.detail());
        }

        let why = match self.closest() {
            None => self.cause(),
            Some(closest) if closest.reasons.is_empty() => {
                format!(
                    "The container-instance {} is reserved for a task ahead of it in the queue.",
                    closest.instance
                )
            }
            Some(closest) => {
                let instance = closest.instance;
                let text = closest.event_text();
                let detail = closest.detail();
                format!("The closest matching (container-instance {instance}) {text}: {detail}.")
            }
        };
        format!("The task timed out in the queue: no container instance met all of its requirements. {why}")
    }

    /// Returns the `failures` of the API response: one for each ACTIVE instance.
    pub fn failures(&self) -> Vec<Failure> {
        if let Some(excess) = self.excess {
            let reason = excess.resource.failure_code().to_owned();
            return vec![Failure { instance: None, reason, detail: excess.detail() }];
        }

        let active = self.rejected.iter().filter(|rejection| rejection.is_active());
        let failures: Vec<Failure> = active.map(InstanceRejection::failure).collect();
        if failures.is_empty() {
            let detail = format!("No ACTIVE container instances were found in the {}.", self.scope());
            return vec![Failure { instance: None, reason: "NO ACTIVE INSTANCES".to_owned(), detail }];
        }
        failures
    }

    /// Counts the instances by their combination of rejection reasons, most frequent first. Each instance is counted
    /// once.
    pub fn groups(&self) -> Vec<(String, u32)> {
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        for rejection in self.rejected.iter().filter(|rejection| !rejection.reasons.is_empty()) {
            let mut labels: Vec<String> = rejection.reasons.iter().map(Reason::label).collect();
            labels.dedup();
            *counts.entry(labels.join(", ")).or_default() += 1;
        }

        let mut groups: Vec<(String, u32)> = counts.into_iter().collect();
        groups.sort_by_key(|(_, instances)| std::cmp::Reverse(*instances));
        groups
    }

    /// Returns the summary that is stored with a service when `unplaced` of its tasks could not be placed.
    pub fn recorded(&self, at: Timestamp, unplaced: u32) -> PlacementFailure {
        let mut groups = self.groups();
        groups.truncate(REJECTION_GROUPS);
        let closest = self.closest().map(|closest| (closest.instance, closest.detail()));
        PlacementFailure { at, unplaced, groups, closest }
    }

    /// Returns a one-line summary with the number of instances for each rejection reason.
    pub fn summary(&self) -> String {
        if let Some(excess) = self.excess {
            return format!("cannot be placed: {}", excess.detail());
        }
        let Some(closest) = self.closest() else {
            return format!("the {} has no container instances", self.scope());
        };
        let groups = PlacementFailure::text(&self.groups());
        format!("cannot be placed: {groups}; closest {}: {}", closest.instance, closest.detail())
    }
}

/// The fixed opening of a service event about a placement failure.
const EVENT: &str = "was unable to place a task because no container instance met all of its requirements.";

/// Returns an event's text without the instance id, so that events that differ only in the instance can be
/// deduplicated.
pub(crate) fn dedup_key(event: &str) -> String {
    const BEFORE: &str = "(container-instance ";
    match event.split_once(BEFORE) {
        Some((head, tail)) => {
            let tail = tail.split_once(')').map_or(tail, |(_, rest)| rest);
            format!("{head}{tail}")
        }
        None => event.to_owned(),
    }
}
