//! The dependency graph of composite alarms. Every traversal visits an alarm once and does not recurse, however long
//! the chains are.

use std::collections::{BTreeMap, BTreeSet};

use super::evaluate::AlarmState;
use super::rule::Rule;
use super::{Alarm, AlarmInput, Tables, toposort};
use crate::core::arn::Scope;

// === impl Tables ===

impl Tables {
    /// Returns whether the alarm `wanted` is one of the alarms `names`, or a direct or indirect dependency of one of
    /// them.
    pub fn reaches(&self, names: &[&str], wanted: &str, scope: &Scope) -> bool {
        let mut open: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut seen = BTreeSet::new();
        while let Some(name) = open.pop() {
            if name == wanted {
                return true;
            }
            let unseen = self.alarm(&name).filter(|alarm| seen.insert(alarm.name.as_str()));
            if let Some(rule) = unseen.and_then(|alarm| rule(alarm, scope)) {
                open.extend(rule.alarms().into_iter().map(str::to_owned));
            }
        }
        false
    }

    /// Returns the state that each composite alarm should have. Alarms that depend on a cycle are omitted.
    pub fn composite_states(&self, scope: &Scope) -> BTreeMap<&str, AlarmState> {
        let rules: Vec<_> =
            self.alarms().filter_map(|alarm| Some((alarm.name.as_str(), rule(alarm, scope)?))).collect();
        let graph: Vec<_> = rules.iter().map(|(name, rule)| (*name, rule.alarms())).collect();
        let mut states: BTreeMap<&str, AlarmState> = BTreeMap::new();
        for index in toposort::sort(&graph) {
            let (name, rule) = &rules[index];
            let state =
                |name: &str| states.get(name).copied().or_else(|| Some(self.alarm(name)?.standing.state));
            let state = if rule.evaluate(&state) { AlarmState::Alarm } else { AlarmState::Ok };
            states.insert(*name, state);
        }
        states
    }
}

fn rule(alarm: &Alarm, scope: &Scope) -> Option<Rule> {
    match &alarm.subject {
        AlarmInput::Alarms(text) => Rule::parse(text, scope).ok(),
        AlarmInput::Figures(_) => None,
    }
}
