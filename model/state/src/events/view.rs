//! Finds buses, rules, connections and API destinations by name or ARN.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::events::v1 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::events::event::{arn, split_arn};
use berth_types::events::pattern::{Index, Pattern};
use berth_types::events::{ApiDestination, Connection, DEFAULT_BUS, Rule, RuleKey, Tables, TaggedResource};
use imbl::OrdMap;

use crate::state::State;

/// A cache of the pattern index of each event bus in a region. An index is built when it is first needed after a rule
/// has changed.
#[derive(Debug, Default)]
pub struct Indexes {
    rules: OrdMap<RuleKey, Arc<Rule>>,
    by_bus: BTreeMap<String, Index>,
}

// === impl Indexes ===

impl Indexes {
    /// Returns the pattern index of the rules that an event on `bus` can trigger.
    pub fn of(&mut self, bus: &str, view: &State) -> &Index {
        if !self.rules.ptr_eq(&view.events.rules) {
            *self = Self { rules: view.events.rules.clone(), by_bus: BTreeMap::new() };
        }
        self.by_bus.entry(bus.to_owned()).or_insert_with(|| {
            let parse = |rule: &Arc<Rule>| {
                Some((rule.key.name.clone(), Pattern::parse(rule.spec.pattern.as_deref()?).ok()?))
            };
            Index::new(
                view.events.rules_of(bus).filter(|rule| rule.is_listening()).filter_map(parse).collect(),
            )
        })
    }
}

// === impl State ===

impl State {
    /// Returns the region's EventBridge state, including the outbox.
    pub fn events(&self) -> &Tables {
        &self.events
    }
}

/// Returns a `ResourceNotFoundException` for the resource `what`.
pub(super) fn missing(what: impl std::fmt::Display) -> ApiError {
    ApiError::new(Exception::ResourceNotFound, format!("{what} does not exist."))
}

/// Returns the part of an ARN after `kind`, such as `rule/`, or `None` if it is not such an ARN in this region.
fn local_resource<'a>(kind: &str, text: &'a str, view: &State) -> Option<&'a str> {
    let (service, resource) = split_arn(text)?;
    resource.strip_prefix(kind).filter(|_| service == "events" && view.scope().check(text).is_ok())
}

/// Resolves a bus name or ARN to a bus name. An empty reference means the default bus. The bus need not exist.
pub fn bus_name<'a>(reference: &'a str, view: &State) -> &'a str {
    if reference.is_empty() {
        DEFAULT_BUS
    } else {
        local_resource("event-bus/", reference, view).unwrap_or(reference)
    }
}

/// Resolves a bus name or ARN to a bus name, or returns an error if the bus does not exist.
pub fn bus<'a>(reference: &'a str, view: &State) -> Result<&'a str, ApiError> {
    let name = bus_name(reference, view);
    if view.events.has_bus(name) { Ok(name) } else { Err(missing(format_args!("Event bus {name}"))) }
}

/// Returns the ARN of the named event bus.
pub fn bus_arn(name: &str, view: &State) -> String {
    arn(view.scope(), &format!("event-bus/{name}"))
}

/// Returns the key of the rule that a request names.
pub fn key(bus: &str, name: &str, view: &State) -> RuleKey {
    RuleKey::new(bus_name(bus, view), name)
}

/// Looks up a rule, or returns an error if the rule or its bus does not exist.
pub fn rule<'a>(key: &RuleKey, view: &'a State) -> Result<&'a Rule, ApiError> {
    bus(&key.bus, view)?;
    view.events.rules.get(key).map(AsRef::as_ref).ok_or_else(|| {
        let text = format!("Rule {} does not exist on EventBus {}.", key.name, key.bus);
        ApiError::new(Exception::ResourceNotFound, text)
    })
}

/// Returns the bus or rule that an ARN names. The resource need not exist.
pub fn tagged_resource(arn: &str, view: &State) -> Result<TaggedResource, ApiError> {
    if let Some(name) = local_resource("event-bus/", arn, view) {
        return Ok(TaggedResource::Bus(name.to_owned()));
    }
    let rest =
        local_resource("rule/", arn, view).ok_or_else(|| missing(format_args!("A bus or rule {arn}")))?;
    let (bus, name) = rest.rsplit_once('/').unwrap_or((DEFAULT_BUS, rest));
    Ok(TaggedResource::Rule(RuleKey::new(bus, name)))
}

/// Looks up a connection by name or ARN.
pub fn connection<'a>(reference: &str, view: &'a State) -> Result<&'a Connection, ApiError> {
    let (name, id) = name_and_id("connection/", reference, view);
    let found = view.events.connections.get(name).filter(|it| id.is_none_or(|id| id == it.id));
    found.map(AsRef::as_ref).ok_or_else(|| missing(format_args!("Connection {reference}")))
}

/// Looks up an API destination by name or ARN.
pub fn destination<'a>(reference: &str, view: &'a State) -> Result<&'a ApiDestination, ApiError> {
    let (name, id) = name_and_id("api-destination/", reference, view);
    let found = view.events.destinations.get(name).filter(|it| id.is_none_or(|id| id == it.id));
    found.map(AsRef::as_ref).ok_or_else(|| missing(format_args!("API destination {reference}")))
}

fn name_and_id<'a>(kind: &str, reference: &'a str, view: &State) -> (&'a str, Option<&'a str>) {
    let rest = local_resource(kind, reference, view).unwrap_or(reference);
    rest.split_once('/').map_or((rest, None), |(name, id)| (name, Some(id)))
}

/// Returns the combined delivery status of a rule's targets `ids`. The reported error is the newest among the targets
/// that are failing, or else the newest of any target.
pub fn deliveries<'a>(
    key: &RuleKey,
    ids: impl IntoIterator<Item = &'a String>,
    view: &State,
) -> pb::DeliveryStatus {
    let outbox = &view.events.outbox;
    let origins: Vec<_> = ids.into_iter().map(|id| key.origin(id)).collect();
    let statuses = || origins.iter().filter_map(|origin| outbox.status(origin));
    let signed = |count: u64| Some(i64::try_from(count).unwrap_or(i64::MAX));
    let problems = statuses().filter_map(|it| Some((it.is_failing, it.last_problem.as_ref()?)));
    let last = problems.max_by_key(|(is_failing, (at, _))| (*is_failing, *at)).map(|(_, last)| last);
    pb::DeliveryStatus {
        pending: signed(origins.iter().map(|origin| outbox.pending(origin) as u64).sum()),
        delivered: signed(statuses().map(|it| it.delivered).sum()),
        failed: signed(statuses().map(|it| it.failed).sum()),
        dropped: signed(statuses().map(|it| it.dropped).sum()),
        last_delivery_time: statuses().filter_map(|it| it.delivered_at).max().map(|at| at.to_message()),
        last_error_time: last.map(|(at, _)| at.to_message()),
        last_error_code: last.map(|(_, problem)| problem.code.clone()),
        last_error_message: last.map(|(_, problem)| problem.message.clone()),
        is_failing: Some(statuses().any(|it| it.is_failing)),
    }
}
