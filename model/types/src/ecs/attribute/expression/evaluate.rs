//! Evaluates a predicate against a container instance.
//!
//! A subject is the property that a predicate tests. A missing subject equals nothing: it satisfies only `!=`,
//! `not_in`, `!~` and `not_exists`. A subject may have several values (the groups of the tasks on an instance). It then
//! satisfies a condition if any value does, and a negated condition if no value satisfies the positive form.

use super::value::{compare_versions, compare_words, version};
use super::{Comparison, Condition, Instance, Predicate, Subject, Value};
use crate::ecs::attribute::AVAILABILITY_ZONE;

// === impl Predicate ===

impl Predicate {
    pub(super) fn evaluate(&self, of: &dyn Instance) -> bool {
        let instance = of.instance();
        match &self.subject {
            Subject::AgentConnected => {
                self.matches_word(Some(if instance.has_agent() { "true" } else { "false" }))
            }
            Subject::Attribute(name) => match &self.condition {
                // An attribute can exist without a value.
                Condition::Exists => instance.has_attribute(name),
                Condition::NotExists => !instance.has_attribute(name),
                Condition::Compares(..)
                | Condition::In(_)
                | Condition::NotIn(_)
                | Condition::Matches(_)
                | Condition::NotMatches(_) => {
                    let alias = (name == AVAILABILITY_ZONE).then(|| of.zone_alias()).flatten();
                    let named = alias.as_deref().filter(|alias| self.has_literal(alias));
                    self.matches_word(named.or_else(|| instance.attribute(name)))
                }
            },
            Subject::Ec2InstanceId => self.matches_word(instance.spec.ec2_instance_id.as_deref()),
            Subject::AgentVersion => {
                let versions = instance.spec.version_info.as_ref();
                let known = versions.and_then(|versions| versions.agent_version.as_deref());
                self.matches_version(known.and_then(version).as_deref())
            }
            Subject::RegisteredAt => {
                let Condition::Compares(comparison, Value::Time(at)) = &self.condition else { return false };
                // Compare whole seconds, the precision at which times are written and displayed.
                let seconds = |unix_ms: i64| unix_ms.div_euclid(1000);
                let ours = seconds(instance.registered_at.unix_ms());
                comparison.is_satisfied_by(ours.cmp(&seconds(at.unix_ms())))
            }
            Subject::RunningTasksCount => {
                let Condition::Compares(comparison, Value::Count(count)) = &self.condition else {
                    return false;
                };
                comparison.is_satisfied_by(u64::from(instance.running_count).cmp(count))
            }
            Subject::TaskGroup => self.matches_groups(of),
        }
    }

    /// Returns whether the condition has this exact word as a literal operand.
    fn has_literal(&self, word: &str) -> bool {
        matches!(&self.condition, Condition::Compares(_, Value::Text(value)) if value == word)
            || matches!(&self.condition, Condition::In(all) | Condition::NotIn(all) if all.iter().any(|it| it == word))
    }

    fn matches_word(&self, word: Option<&str>) -> bool {
        match &self.condition {
            Condition::Exists => word.is_some(),
            Condition::NotExists => word.is_none(),
            Condition::Compares(comparison, Value::Text(value)) => match word {
                Some(word) => comparison.is_satisfied_by(compare_words(word, value)),
                None => *comparison == Comparison::NotEqual,
            },
            Condition::Compares(..) => false,
            Condition::In(values) => word.is_some_and(|word| values.iter().any(|value| value == word)),
            Condition::NotIn(values) => !word.is_some_and(|word| values.iter().any(|value| value == word)),
            Condition::Matches(pattern) => word.is_some_and(|word| pattern.matches(word)),
            Condition::NotMatches(pattern) => !word.is_some_and(|word| pattern.matches(word)),
        }
    }

    fn matches_version(&self, known: Option<&[u64]>) -> bool {
        match (&self.condition, known) {
            (Condition::Compares(comparison, Value::Version(value)), Some(known)) => {
                comparison.is_satisfied_by(compare_versions(known, value))
            }
            (Condition::Compares(comparison, _), None) => *comparison == Comparison::NotEqual,
            _ => false,
        }
    }

    fn matches_groups(&self, of: &dyn Instance) -> bool {
        match &self.condition {
            Condition::Exists => of.has_group(&|_| true),
            Condition::NotExists => !of.has_group(&|_| true),
            Condition::Compares(Comparison::Equal, Value::Text(value)) => {
                of.has_group(&|group| group == value)
            }
            Condition::Compares(Comparison::NotEqual, Value::Text(value)) => {
                !of.has_group(&|group| group == value)
            }
            Condition::Compares(..) => false,
            Condition::In(values) => of.has_group(&|group| values.iter().any(|value| value == group)),
            Condition::NotIn(values) => !of.has_group(&|group| values.iter().any(|value| value == group)),
            Condition::Matches(pattern) => of.has_group(&|group| pattern.matches(group)),
            Condition::NotMatches(pattern) => !of.has_group(&|group| pattern.matches(group)),
        }
    }
}
