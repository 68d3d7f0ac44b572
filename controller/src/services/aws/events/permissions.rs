//! The IAM permissions that each EventBridge operation requires.

use berth_proto::events::v1 as pb;
use berth_state::events::view;
use berth_state::state::State;
use berth_types::events::event::{arn, split_arn};
use berth_types::events::{RuleKey, TaggedResource};
use serde_json::Value;

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

const SERVICE: &str = "events.amazonaws.com";

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("events");
    operations.any_resource(&[
        "ListApiDestinations",
        "ListConnections",
        "ListEventBuses",
        "ListRuleNamesByTarget",
        "ListRules",
        "TestEventPattern",
    ]);
    declare!(operations, CreateEventBusRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(bus(request.name(), needs.view));
    });
    declare!(
        operations,
        DescribeEventBusRequest | UpdateEventBusRequest | DeleteEventBusRequest,
        |request, needs| {
            needs.on(bus(request.name(), needs.view));
        }
    );
    declare!(operations, PutEventsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.entries, |it| {
            bus(it.event_bus_name(), view)
                .key("events:source", it.source())
                .key("events:detail-type", it.detail_type())
                .add_key("events:eventBusInvocation", Some(false))
        });
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    rules(operations);
    webhooks(operations);
}

/// Returns the IAM resource, with tags, of the event bus with this name or ARN.
pub(super) fn bus(reference: &str, view: &State) -> Resource {
    let name = view::bus_name(reference, view);
    let tags = view.events().buses.get(name).into_iter().flat_map(|bus| &bus.tags);
    Resource::new(view::bus_arn(name, view)).tags(tags)
}

fn rules(operations: &mut Operations) {
    declare!(operations, PutRuleRequest, |request, needs| {
        request_tags(&request.tags, needs);
        pattern_keys(request.event_pattern(), needs);
        needs.on(rule(request.event_bus_name(), request.name(), needs.view));
        if !request.role_arn().is_empty() {
            needs.pass_role(request.role_arn(), SERVICE);
        }
    });
    declare!(
        operations,
        DescribeRuleRequest | EnableRuleRequest | DisableRuleRequest | DeleteRuleRequest,
        |request, needs| {
            needs.on(rule(request.event_bus_name(), request.name(), needs.view));
        }
    );
    declare!(operations, RemoveTargetsRequest | ListTargetsByRuleRequest, |request, needs| {
        needs.on(rule(request.event_bus_name(), request.rule(), needs.view));
    });
    declare!(operations, PutTargetsRequest, |request, needs| {
        needs.keys("events:TargetArn", request.targets.iter().map(pb::Target::arn));
        needs.on(rule(request.event_bus_name(), request.rule(), needs.view));
        request.targets.iter().for_each(|it| target(it, needs));
    });
}

fn webhooks(operations: &mut Operations) {
    declare!(
        operations,
        CreateConnectionRequest
            | UpdateConnectionRequest
            | DescribeConnectionRequest
            | DeleteConnectionRequest,
        |request, needs| {
            needs.on(connection(request.name(), needs.view));
        }
    );
    declare!(operations, DescribeApiDestinationRequest | DeleteApiDestinationRequest, |request, needs| {
        needs.on(destination(request.name(), needs.view));
    });
    // The caller chooses the endpoint that receives the connection's credentials, so it also needs access to the
    // connection.
    declare!(operations, CreateApiDestinationRequest | UpdateApiDestinationRequest, |request, needs| {
        needs.on(destination(request.name(), needs.view));
        let known = view::destination(request.name(), needs.view).map(|it| it.connection_arn.as_str());
        needs.on(connection(
            request.connection_arn.as_deref().unwrap_or_else(|| known.unwrap_or_default()),
            needs.view,
        ));
    });
}

/// Declares the permissions needed to add a target. A target runs under its role. If it has no role, the caller must be
/// allowed to perform the target's action.
fn target(target: &pb::Target, needs: &mut Needs<'_>) {
    if !target.role_arn().is_empty() {
        return needs.pass_role(target.role_arn(), SERVICE);
    }
    let (arn, view) = (target.arn(), needs.view);
    match split_arn(arn) {
        Some(("logs", _)) => {
            let group = berth_validation::logs::name_of(arn, view).unwrap_or(arn);
            needs.also("logs:PutLogEvents", resources::log_stream(group, "*", view));
        }
        Some(("sns", _)) => needs.also("sns:Publish", Resource::new(arn)),
        Some(("events", resource)) if resource.starts_with("event-bus/") => {
            needs.also("events:PutEvents", bus(arn, &needs.deployment.region_of_reference(arn, view)));
        }
        Some(("events", _)) => needs.also("events:InvokeApiDestination", destination(arn, view)),
        // Other kinds of target need no permission check here, because the handler rejects them if they have no role.
        _ => {}
    }
}

/// Sets the condition keys of an event pattern's fields. Each is absent unless the pattern lists exact strings.
fn pattern_keys(pattern: &str, needs: &mut Needs<'_>) {
    let pattern: Value = serde_json::from_str(pattern).unwrap_or_default();
    let texts = |pointer: &str| {
        let values = pattern.pointer(pointer).and_then(Value::as_array);
        values.and_then(|all| all.iter().map(Value::as_str).collect::<Option<Vec<_>>>()).unwrap_or_default()
    };
    needs.keys("events:source", texts("/source"));
    needs.keys("events:detail-type", texts("/detail-type"));
    needs.add_key("events:detail.service", texts("/detail/service"));
    needs.add_key("events:detail.eventTypeCode", texts("/detail/eventTypeCode"));
    needs.add_key("events:detail.userIdentity.principalId", texts("/detail/userIdentity/principalId"));
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}

fn rule(bus: &str, name: &str, view: &State) -> Resource {
    rule_of(&view::key(bus, name, view), view)
}

fn rule_of(key: &RuleKey, view: &State) -> Resource {
    let tags = view.events().rules.get(key).into_iter().flat_map(|rule| &rule.tags);
    Resource::new(key.arn(view.scope()))
        .tags(tags)
        .add_key("events:creatorAccount", Some(&view.scope().account))
}

fn tagged(arn: &str, view: &State) -> Resource {
    match view::tagged_resource(arn, view) {
        Ok(TaggedResource::Bus(name)) => bus(&name, view),
        Ok(TaggedResource::Rule(key)) => rule_of(&key, view),
        Err(_) => Resource::any(),
    }
}

fn connection(reference: &str, view: &State) -> Resource {
    let found = view::connection(reference, view).map(|it| it.arn(view.scope()));
    Resource::new(found.unwrap_or_else(|_| arn(view.scope(), &format!("connection/{reference}/*"))))
}

/// Returns the IAM resource of the API destination with this name or ARN.
pub(super) fn destination(reference: &str, view: &State) -> Resource {
    let found = view::destination(reference, view).map(|it| it.arn(view.scope()));
    Resource::new(found.unwrap_or_else(|_| match split_arn(reference) {
        Some(_) => reference.to_owned(),
        None => arn(view.scope(), &format!("api-destination/{reference}/*")),
    }))
}
