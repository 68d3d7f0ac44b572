//! Upgrades the rule of `berth notify`, so that its webhooks hear of conditions. The CLI writes a rule that controllers
//! of every version can serve.

use std::collections::BTreeMap;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::events::inbox::Kind;
use berth_types::events::{
    CONDITION_EVENTS, CONDITION_TYPE, Command as Change, DEFAULT_BUS, NOTIFY_NAME, RuleKey, RuleSpec,
};
use serde_json::Value;

/// The description that `berth notify` gives its rule. A rule with another one belongs to the operator.
const MANAGED: &str = "Managed by `berth notify`.";

/// The events that conditions cover. With both, one failure would send two messages.
const COVERED: &str = "LOST RUN_FAILED SERVICE_TASK_START_IMPAIRED SERVICE_DOWN SERVICE_RECOVERED SERVICE_OUTAGE_CLOSED \
    SERVICE_DEGRADED BACKUP_FAILED BACKUP_OVERDUE VERIFICATION_FAILED REBOOT_FAILED INGRESS_FAILED INGRESS_RECOVERED";

/// Returns the command that replaces the covered events in the rule's pattern. The rest of the pattern is kept.
pub fn upgrade_notify_rule(view: &State) -> Option<Command> {
    let key = RuleKey::new(DEFAULT_BUS, NOTIFY_NAME);
    let rule =
        view.events.rules.get(&key).filter(|rule| rule.spec.description.as_deref() == Some(MANAGED))?;
    let mut pattern: Value = serde_json::from_str(rule.spec.pattern.as_deref()?).ok()?;
    let names = pattern.pointer_mut("/detail/eventName")?.as_array_mut()?;
    if names.extract_if(.., |name| COVERED.split(' ').any(|covered| name == covered)).count() == 0 {
        return None;
    }
    for (path, added) in [
        ("/detail/eventName", &CONDITION_EVENTS[..]),
        ("/detail/eventName", &["VOLUME_RECOVERED", "RECOVERY_FAILED"]),
        ("/detail-type", &[CONDITION_TYPE, "Backup State Change"]),
        ("/source", &["berth"]),
    ] {
        if let Some(list) = pattern.pointer_mut(path).and_then(Value::as_array_mut) {
            list.retain(|value| !added.iter().any(|name| value == name));
            list.extend(added.iter().map(|name| Value::from(*name)));
        }
    }
    let kinds = rule.spec.kinds | Kind::Notice.bit();
    let spec = RuleSpec { pattern: Some(pattern.to_string()), kinds, ..rule.spec.clone() };
    Some(Change::PutRule { key, spec, tags: BTreeMap::new() }.into())
}
