//! The record of why a task was placed on its instance. It is stored with the task, so that the placement can still be
//! explained after the instances have changed.

use serde::{Deserialize, Serialize};

use super::{PackField, SpreadField, Strategy};
use crate::core::id::ClusterName;

/// The record of how an instance was chosen for a task, as of the time of placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The method by which the instance was chosen.
    pub how: DecisionMethod,
    /// The zone of the chosen instance. Empty if it has none.
    pub zone: String,
    /// The chosen instance's cluster, if that differs from the task's cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lender: Option<ClusterName>,
    /// The number of instances considered: the cluster's instances that are not deregistered.
    pub asked: u32,
    /// The number of considered instances that could run the task.
    pub fitting: u32,
    /// The reasons why instances were excluded, each with its number of instances, most frequent first. An instance
    /// counts only under its first reason. At most [`crate::ecs::limits::DECISION_FILTERS`] entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filtered: Vec<(String, u32)>,
    /// Each strategy's value for the chosen instance, in strategy order: the task count for `spread`, the free amount
    /// for `binpack`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<(Strategy, u64)>,
}

/// The method by which a task's instance was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecisionMethod {
    /// The placement strategies ranked the eligible instances.
    Ranked,
    /// The `StartTask` request named the instance.
    Named,
    /// The task belongs to a DAEMON service, which runs a task on every instance.
    Daemon,
}

// === impl Decision ===

impl Decision {
    /// Creates the placement decision for a task whose instance was fixed in advance, not chosen by ranking.
    pub fn predetermined(how: DecisionMethod, zone: &str) -> Self {
        let (filtered, terms) = (Vec::new(), Vec::new());
        Self { how, zone: zone.to_owned(), lender: None, asked: 1, fitting: 1, filtered, terms }
    }

    /// Returns a one-sentence explanation of the decision.
    pub fn text(&self) -> String {
        match self.how {
            DecisionMethod::Named => return "The instance was specified in the request.".to_owned(),
            DecisionMethod::Daemon => return "A DAEMON service runs a task on every instance.".to_owned(),
            DecisionMethod::Ranked => {}
        }
        let mut text = format!("{} of {} instances were eligible", self.fitting, self.asked);
        if !self.filtered.is_empty() {
            let others: Vec<String> =
                self.filtered.iter().map(|(reason, count)| format!("{count}: {reason}")).collect();
            text.push_str(&format!(" (excluded: {})", others.join("; ")));
        }
        let terms: Vec<String> =
            self.terms.iter().map(|(strategy, value)| self.term(strategy, *value)).collect();
        if self.fitting > 1 && !terms.is_empty() {
            text.push_str(&format!("; chosen by {}", terms.join(", then ")));
        }
        if let Some(lender) = &self.lender {
            text.push_str(&format!(
                "; its own cluster has no capacity, so it uses an instance of cluster {lender}"
            ));
        }
        text.push('.');
        text
    }

    /// Describes an instance's score under one placement strategy, such as
    /// `spread:attribute:ecs.availability-zone (2 tasks in b)`.
    fn term(&self, strategy: &Strategy, value: u64) -> String {
        let tasks = if value == 1 { "task" } else { "tasks" };
        match strategy {
            Strategy::Spread(SpreadField::Instance) => format!("{strategy} ({value} {tasks} on it)"),
            Strategy::Spread(SpreadField::Attribute(name))
                if name == crate::ecs::attribute::AVAILABILITY_ZONE =>
            {
                let zone = if self.zone.is_empty() { "no zone" } else { &self.zone };
                format!("{strategy} ({value} {tasks} in {zone})")
            }
            Strategy::Spread(SpreadField::Attribute(_)) => {
                format!("{strategy} ({value} {tasks} with the same value)")
            }
            Strategy::Binpack(PackField::Cpu) => format!("{strategy} ({value} units free on it)"),
            Strategy::Binpack(PackField::Memory) => format!("{strategy} ({value} MiB free on it)"),
            Strategy::Random => strategy.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_is_explained_in_one_sentence() {
        let zones = SpreadField::Attribute(crate::ecs::attribute::AVAILABILITY_ZONE.into());
        let chosen = Decision {
            how: DecisionMethod::Ranked,
            zone: "b".into(),
            lender: None,
            asked: 10,
            fitting: 7,
            filtered: vec![("memory".into(), 2), ("agent not connected".into(), 1)],
            terms: vec![(Strategy::Spread(zones), 2), (Strategy::Spread(SpreadField::Instance), 1)],
        };
        assert_eq!(
            chosen.text(),
            "7 of 10 instances were eligible (excluded: 2: memory; 1: agent not connected); chosen by \
             spread:attribute:ecs.availability-zone (2 tasks in b), then spread:instanceId (1 task on it)."
        );
        let packed = Decision { terms: vec![(Strategy::Binpack(PackField::Memory), 512)], ..chosen.clone() };
        assert!(
            packed.text().ends_with("chosen by binpack:memory (512 MiB free on it)."),
            "{}",
            packed.text()
        );
        let only = Decision { asked: 1, fitting: 1, filtered: Vec::new(), ..chosen };
        assert_eq!(only.text(), "1 of 1 instances were eligible.");
        let lent = Decision { lender: Some(ClusterName::new("pool")), ..only };
        assert!(lent.text().ends_with("has no capacity, so it uses an instance of cluster pool."));
        assert!(Decision::predetermined(DecisionMethod::Daemon, "a").text().contains("DAEMON"));
        assert!(Decision::predetermined(DecisionMethod::Named, "").text().contains("specified"));
    }
}
