//! Applies EventBridge commands. Existence and limits are checked here, so the order of the Raft log decides between
//! concurrent requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, Generation};
use berth_types::core::tag;
use berth_types::events::inbox::{CustomEvent, EventPayload};
use berth_types::events::limits::{BUSES, CONNECTIONS, RULES, TARGETS};
use berth_types::events::{Bus, Command, DEFAULT_BUS, Rule, RuleKey, RuleSpec, RuleTarget, TaggedResource};

use super::view;
use crate::apply::{APPLIED, Context, UNCHANGED};
use crate::change::Change;
use crate::command::{Rejection, Reply};

mod delivery;
pub(crate) mod ecs;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let now = context.now;
    match command {
        Command::CreateBus { name, bus } => create_bus(context, name, bus),
        Command::UpdateBus { name, description, log_config } => edit_bus(context, name, |bus| {
            (bus.description, bus.log_config) = (description.clone(), log_config.clone());
            bus.updated_at = bus.updated_at.map(|_| now);
            Ok(())
        }),
        Command::DeleteBus(name) => {
            if context.state.events.rules_of(name).next().is_some() {
                return Err(invalid(format!("Event bus {name} cannot be deleted, because it has rules.")));
            }
            context.state.events.buses.remove(name).map_or(UNCHANGED, |_| APPLIED)
        }
        Command::PutRule { key, spec, tags } => put_rule(context, key, spec, tags),
        Command::EnableRule { key, is_enabled } => {
            let spec = RuleSpec { is_enabled: *is_enabled, ..view::rule(key, context.state)?.spec.clone() };
            put_rule(context, key, &spec, &BTreeMap::new())
        }
        Command::DeleteRule(key) => delete_rule(context, key),
        Command::PutTargets { key, targets } => put_targets(context, key, targets),
        Command::RemoveTargets { key, ids } => remove_targets(context, key, ids),
        Command::Tag { resource, put, remove } => retag(context, resource, put, remove),
        Command::PutConnection(new) => {
            let all = &mut context.state.events.connections;
            check_next(new.generation, all.get(&new.name).map(|it| it.generation), all.len())?;
            all.insert(new.name.clone(), Arc::new((**new).clone()));
            APPLIED
        }
        Command::PutDestination(new) => {
            let all = &mut context.state.events.destinations;
            check_next(new.generation, all.get(&new.name).map(|it| it.generation), all.len())?;
            all.insert(new.name.clone(), Arc::new((**new).clone()));
            APPLIED
        }
        Command::DeleteConnection(name) => {
            context.state.events.connections.remove(name).map_or(UNCHANGED, |_| APPLIED)
        }
        Command::DeleteDestination(name) => {
            context.state.events.destinations.remove(name).map_or(UNCHANGED, |_| APPLIED)
        }
        Command::PutEvents(events) => put_events(context, events),
        Command::Route { events, through } => delivery::route(context, events, *through),
        Command::Settle(attempts) => delivery::record_attempts(context, attempts),
    }
}

fn invalid(message: String) -> Rejection {
    ApiError::new(Exception::Validation, message).into()
}

fn exceeded(message: String) -> Rejection {
    ApiError::new(Exception::LimitExceeded, message).into()
}

/// Adds a line about a rule to the cluster history. Rules belong to no ECS cluster, so the line appears under the
/// default cluster.
fn record_history(context: &mut Context<'_>, key: &RuleKey, text: &str) {
    context.record_event(
        &ClusterName::new("default"),
        None,
        "rule",
        key.to_string(),
        format!("rule {key} {text}"),
    );
}

fn check_next(generation: Generation, known: Option<Generation>, count: usize) -> Result<(), Rejection> {
    let current = known.unwrap_or(0);
    if generation != current + 1 {
        return Err(Rejection::Stale { seen: generation.saturating_sub(1), current });
    }
    if known.is_none() && count >= CONNECTIONS {
        return Err(exceeded(format!(
            "A region can have {CONNECTIONS} connections and as many API destinations."
        )));
    }
    Ok(())
}

fn create_bus(context: &mut Context<'_>, name: &str, bus: &Bus) -> Reply {
    let tables = &mut context.state.events;
    if tables.has_bus(name) {
        return Err(ApiError::new(
            Exception::ResourceAlreadyExists,
            format!("Event bus {name} already exists."),
        )
        .into());
    }
    if tables.buses.keys().filter(|name| *name != DEFAULT_BUS).count() >= BUSES {
        return Err(exceeded(format!("A region can have at most {BUSES} event buses.")));
    }
    tables.buses.insert(name.to_owned(), Arc::new(bus.clone()));
    APPLIED
}

fn edit_bus(
    context: &mut Context<'_>,
    name: &str,
    change: impl FnOnce(&mut Bus) -> Result<(), ApiError>,
) -> Reply {
    view::bus(name, context.state)?;
    let buses = &mut context.state.events.buses;
    let mut bus = buses.get(name).map(|bus| Bus::clone(bus)).unwrap_or_default();
    change(&mut bus)?;
    if name == DEFAULT_BUS && bus == Bus::default() {
        buses.remove(name);
    } else {
        buses.insert(name.to_owned(), Arc::new(bus));
    }
    APPLIED
}

fn retag(
    context: &mut Context<'_>,
    resource: &TaggedResource,
    put: &BTreeMap<String, String>,
    remove: &[String],
) -> Reply {
    let update = |tags: &BTreeMap<String, String>| {
        tag::update(tags, put.clone(), remove, |count| {
            let text = format!("A resource can have {} tags, not {count}.", tag::TAGS_PER_RESOURCE);
            ApiError::new(Exception::Validation, text)
        })
    };
    match resource {
        TaggedResource::Bus(name) => {
            edit_bus(context, name, |bus| update(&bus.tags).map(|tags| bus.tags = tags))
        }
        TaggedResource::Rule(key) => {
            let known = view::rule(key, context.state)?;
            let rule = Rule { tags: update(&known.tags)?, ..known.clone() };
            store(context, rule)
        }
    }
}

fn put_rule(
    context: &mut Context<'_>,
    key: &RuleKey,
    spec: &RuleSpec,
    tags: &BTreeMap<String, String>,
) -> Reply {
    view::bus(&key.bus, context.state)?;
    let Some(known) = context.state.events.rules.get(key).cloned() else {
        if context.state.events.rules.len() >= RULES {
            return Err(exceeded(format!("A region can have at most {RULES} rules.")));
        }
        let (key, spec, tags) = (key.clone(), spec.clone(), tags.clone());
        return store(
            context,
            Rule { key, spec, scheduled_since: context.now, targets: BTreeMap::new(), tags },
        );
    };
    let old = &known.spec;
    if old == spec {
        return UNCHANGED;
    }
    if (&old.schedule, &old.pattern) != (&spec.schedule, &spec.pattern) {
        let was: Vec<&str> =
            [&old.schedule, &old.pattern].into_iter().flatten().map(String::as_str).collect();
        let targets: Vec<String> = known.targets.values().map(summary).collect();
        let text = format!(
            "was replaced. It was {}, with the targets [{}]",
            truncate_line(&was.join(" and ")),
            targets.join("; ")
        );
        record_history(context, key, &text);
    }
    let restarts = old.schedule != spec.schedule || (spec.is_enabled && !old.is_enabled);
    let scheduled_since = if restarts { context.now } else { known.scheduled_since };
    store(context, Rule { spec: spec.clone(), scheduled_since, ..Rule::clone(&known) })
}

fn delete_rule(context: &mut Context<'_>, key: &RuleKey) -> Reply {
    let Some(rule) = context.state.events.rules.get(key) else { return UNCHANGED };
    if !rule.targets.is_empty() {
        return Err(invalid("Rule can't be deleted since it has targets.".to_owned()));
    }
    let tables = &mut context.state.events;
    tables.rules.remove(key);
    if tables.rules.is_empty() {
        // Reset the count of dropped events, so that the EventBridge tables can become empty and be left out of
        // snapshots.
        tables.inbox.dropped = 0;
    }
    context.changed(Change::Job(berth_types::schedules::JobKey::Rule(key.name.clone())));
    APPLIED
}

fn put_targets(context: &mut Context<'_>, key: &RuleKey, targets: &BTreeMap<String, RuleTarget>) -> Reply {
    let mut rule = view::rule(key, context.state)?.clone();
    let replace = |(id, new): (&String, &RuleTarget)| {
        let old = rule.targets.insert(id.clone(), new.clone()).filter(|old| old.target != new.target)?;
        Some((id.clone(), format!("had its target {id} replaced. It was {}", summary(&old))))
    };
    let replaced: Vec<_> = targets.iter().filter_map(replace).collect();
    if rule.targets.len() > TARGETS {
        return Err(exceeded(format!("A rule can have at most {TARGETS} targets.")));
    }
    for (id, text) in replaced {
        record_history(context, key, &text);
        // Reset the rate limit on history entries, so that if the updated target fails again, the user sees the failure
        // at once.
        context.state.events.outbox.status_mut(&key.origin(&id)).noted_at = None;
    }
    store(context, rule)
}

fn remove_targets(context: &mut Context<'_>, key: &RuleKey, ids: &[String]) -> Reply {
    let mut rule = view::rule(key, context.state)?.clone();
    for id in ids {
        let Some(old) = rule.targets.remove(id) else { continue };
        let pending = delivery::purge_target(context, &key.origin(id));
        let text = format!(
            "had its target {id} removed, with {pending} pending deliveries. It was {}",
            summary(&old)
        );
        record_history(context, key, &text);
    }
    store(context, rule)
}

fn store(context: &mut Context<'_>, rule: Rule) -> Reply {
    let (tables, is_scheduled) = (&mut context.state.events, rule.spec.schedule.is_some());
    let job = berth_types::schedules::JobKey::Rule(rule.key.name.clone());
    let old = tables.rules.insert(rule.key.clone(), Arc::new(rule));
    let listening = tables.rules_of(DEFAULT_BUS).filter(|rule| rule.is_listening());
    tables.subscribed = listening.fold(0, |kinds, rule| kinds | rule.spec.kinds);
    if is_scheduled || old.is_some_and(|old| old.spec.schedule.is_some()) {
        context.changed(Change::Job(job));
    }
    APPLIED
}

fn put_events(context: &mut Context<'_>, events: &[CustomEvent]) -> Reply {
    let inbox = &mut context.state.events.inbox;
    if !inbox.has_room(events) {
        return Err(ApiError::new(
            Exception::Throttling,
            "Too many events wait to be matched against rules.",
        )
        .into());
    }
    for event in events {
        inbox.push(context.revision, context.now, EventPayload::Custom(event.clone()));
    }
    APPLIED
}

/// Describes a rule's target for the history, without its input, which may contain secrets.
fn summary(target: &RuleTarget) -> String {
    let mut text = truncate_line(target.spec.arn());
    if let Some(ecs) = &target.spec.ecs_parameters {
        text += &format!(" with task definition {}", truncate_line(ecs.task_definition_arn()));
    }
    if let Some(role) = &target.target.role_arn {
        text += &format!(" as {}", truncate_line(role));
    }
    text
}

/// Shortens `text` to one line of at most 256 characters.
fn truncate_line(text: &str) -> String {
    text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").chars().take(256).collect()
}
