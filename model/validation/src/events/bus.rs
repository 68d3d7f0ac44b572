//! Validates the requests for event buses, and for the tags of buses and rules.

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::events::{Bus, Command, DEFAULT_BUS, TaggedResource};

use super::{check_name, invalid, page_of, tags};
use crate::{Accepted, Admission};

/// Validates CreateEventBus.
pub fn create(
    request: &pb::CreateEventBusRequest,
    region: &State,
    admission: &mut Admission,
) -> Accepted<pb::CreateEventBusResponse> {
    check_name("Name", request.name(), 256)?;
    let bus = Bus {
        description: request.description.clone(),
        log_config: log_config(request.log_config.as_ref())?,
        tags: tags(&request.tags)?,
        created_at: Some(admission.now),
        updated_at: Some(admission.now),
    };
    let response = pb::CreateEventBusResponse {
        event_bus_arn: Some(view::bus_arn(request.name(), region)),
        description: request.description.clone(),
        log_config: request.log_config.clone(),
    };
    Ok((response, Command::CreateBus { name: request.name().to_owned(), bus }.into()))
}

/// Validates UpdateEventBus.
pub fn update(
    request: &pb::UpdateEventBusRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::UpdateEventBusResponse> {
    let name = view::bus(request.name(), region)?;
    let response = pb::UpdateEventBusResponse {
        arn: Some(view::bus_arn(name, region)),
        name: Some(name.to_owned()),
        description: request.description.clone(),
        log_config: request.log_config.clone(),
    };
    let (description, log_config) = (request.description.clone(), log_config(request.log_config.as_ref())?);
    Ok((response, Command::UpdateBus { name: name.to_owned(), description, log_config }.into()))
}

/// Validates DeleteEventBus. Deleting a bus that does not exist succeeds.
pub fn delete(
    request: &pb::DeleteEventBusRequest,
    region: &State,
    _: &mut Admission,
) -> Accepted<pb::DeleteEventBusResponse> {
    match view::bus_name(request.name(), region) {
        DEFAULT_BUS => Err(invalid("Cannot delete event bus default.")),
        name => Ok((pb::DeleteEventBusResponse {}, Command::DeleteBus(name.to_owned()).into())),
    }
}

/// Returns the result of DescribeEventBus.
pub fn describe(
    request: &pb::DescribeEventBusRequest,
    region: &State,
) -> Result<pb::DescribeEventBusResponse, ApiError> {
    let name = view::bus(request.name(), region)?;
    let pb::EventBus { name: shown, arn, description, creation_time, last_modified_time } =
        render(name, region);
    let log_config = region.events.buses.get(name).and_then(|bus| bus.log_config.as_ref());
    Ok(pb::DescribeEventBusResponse {
        name: shown,
        arn,
        description,
        log_config: log_config.map(Wire::to_owned_message),
        creation_time,
        last_modified_time,
        dropped_events: i64::try_from(region.events.inbox.dropped).ok().filter(|_| name == DEFAULT_BUS),
    })
}

/// Returns the result of ListEventBuses.
pub fn list(
    request: &pb::ListEventBusesRequest,
    region: &State,
) -> Result<pb::ListEventBusesResponse, ApiError> {
    let custom = region.events.buses.keys().map(String::as_str).filter(|name| *name != DEFAULT_BUS);
    let names = custom.chain([DEFAULT_BUS]).filter(|name| name.starts_with(request.name_prefix()));
    let page = page_of(names, (request.next_token.as_deref(), request.limit), |name| (*name).to_owned())?;
    let event_buses = page.items.into_iter().map(|name| render(name, region)).collect();
    Ok(pb::ListEventBusesResponse { event_buses, next_token: page.next_token })
}

/// Validates TagResource and UntagResource for a bus or a rule. `apply` enforces the limit on the resulting tags.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], region: &State) -> Accepted<()> {
    let resource = view::tagged_resource(arn, region)?;
    Ok(((), Command::Tag { resource, put: tags(put)?, remove: remove.to_vec() }.into()))
}

/// Returns the tags of a bus or a rule.
pub fn tags_of(arn: &str, region: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let stored = match view::tagged_resource(arn, region)? {
        TaggedResource::Bus(name) => region.events.buses.get(view::bus(&name, region)?).map(|bus| &bus.tags),
        TaggedResource::Rule(key) => Some(&view::rule(&key, region)?.tags),
    };
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    Ok(stored.into_iter().flatten().map(tag).collect())
}

fn log_config(config: Option<&pb::LogConfig>) -> Result<Option<Wire<pb::LogConfig>>, ApiError> {
    if config.is_some_and(|it| {
        !matches!(it.level(), "" | "OFF") || !matches!(it.include_detail(), "" | "NONE" | "FULL")
    }) {
        return Err(invalid(
            "Bus logging is not supported: LogConfig.Level must be OFF. Use a log group as a target.",
        ));
    }
    Ok(config.cloned().map(Wire::new))
}

fn render(name: &str, region: &State) -> pb::EventBus {
    let bus = region.events.buses.get(name);
    pb::EventBus {
        name: Some(name.to_owned()),
        arn: Some(view::bus_arn(name, region)),
        description: bus.and_then(|bus| bus.description.clone()),
        creation_time: bus.and_then(|bus| bus.created_at).map(Timestamp::to_message),
        last_modified_time: bus.and_then(|bus| bus.updated_at).map(Timestamp::to_message),
    }
}
