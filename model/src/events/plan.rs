//! Upgrades the rule of `berth notify`, so that webhooks from before outages were recorded hear of them too.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Command as Change, DEFAULT_BUS, NOTIFY_NAME, RuleKey, RuleSpec};
use crate::command::Command;
use crate::ecs::service::ServiceAction;
use crate::state::State;

/// The description that `berth notify` gives its rule. A rule with another one belongs to the operator.
const MANAGED: &str = "Managed by `berth notify`.";

/// Returns the command that replaces the crash loop event in the rule's pattern by the outage events, which cover it.
/// With both, one outage would send two messages. The rest of the pattern is kept.
pub fn upgrade_notify_rule(view: &State) -> Option<Command> {
    let key = RuleKey::new(DEFAULT_BUS, NOTIFY_NAME);
    let rule =
        view.events.rules.get(&key).filter(|rule| rule.spec.description.as_deref() == Some(MANAGED))?;
    let mut pattern: Value = serde_json::from_str(rule.spec.pattern.as_deref()?).ok()?;
    let names = pattern.pointer_mut("/detail/eventName")?.as_array_mut()?;
    let old =
        names.iter().position(|name| name.as_str() == Some(ServiceAction::TaskStartImpaired.as_str()))?;
    names.remove(old);
    for action in
        [ServiceAction::Down, ServiceAction::Recovered, ServiceAction::OutageClosed, ServiceAction::Degraded]
    {
        let name = Value::from(action.as_str());
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let spec = RuleSpec { pattern: Some(pattern.to_string()), ..rule.spec.clone() };
    Some(Change::PutRule { key, spec, tags: BTreeMap::new() }.into())
}
