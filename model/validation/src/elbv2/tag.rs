//! Validates the requests for the tags of load balancers, listeners, rules, target groups and trust stores.

use berth_proto::elb::v2 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, of_pairs};
use berth_types::elbv2::{self, Settings, TargetGroup};

use super::{Tags, listener, next_generation, put, rule, target_group, trust_store};
use crate::Accepted;

/// The maximum number of resources in one tagging request. Source: ELB API, `DescribeTags.ResourceArns`.
const RESOURCES: usize = 20;

/// Validates the tags of a request, and returns them as a map from key to value.
pub(super) fn parse(tags: &[pb::Tag]) -> Result<Tags, ApiError> {
    of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())))
}

/// Validates AddTags or RemoveTags for one resource. An added tag replaces an existing tag with the same key.
pub fn change(arn: &str, put_tags: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let tags = tag::update(&settings(arn, view)?.tags, parse(put_tags)?, remove, |_| {
        let text = format!("A resource can have at most {TAGS_PER_RESOURCE} tags");
        ApiError::new(Exception::TooManyTags, text)
    })?;
    let tables = view.elb();
    if let Some(store) = tables.trust_store(arn, view.scope()) {
        let mut next = store.clone();
        next.settings.tags = tags;
        return Ok(((), trust_store::put(next)));
    }
    if let Some(group) = tables.group(arn, view.scope()) {
        let settings = Settings { tags, ..group.settings.clone() };
        return Ok(((), put_group(TargetGroup { settings, ..group.clone() })));
    }
    if let Some((balancer, known)) = tables.listener(arn, view.scope()) {
        let next = listener::changed(balancer, known.id, |listener| listener.settings.tags = tags);
        return Ok(((), put(next)));
    }
    if let Some((balancer, known, priority)) = tables.rule(arn, view.scope()) {
        let next = listener::changed(balancer, known.id, |listener| match priority {
            Some(priority) => {
                listener.rules.entry(priority).and_modify(|rule| rule.settings.tags = tags);
            }
            None => listener.settings.tags = tags,
        });
        return Ok(((), put(next)));
    }
    let mut next = next_generation(super::balancer(arn, view)?);
    next.settings.tags = tags;
    Ok(((), put(next)))
}

/// Returns the command that stores a changed target group and increments its generation.
pub(super) fn put_group(group: TargetGroup) -> Command {
    let next = TargetGroup { generation: group.generation + 1, ..group };
    Command::Elb(elbv2::Command::PutGroup(Box::new(next)))
}

/// Returns the result of DescribeTags.
pub fn describe(arns: &[String], view: &State) -> Result<Vec<pb::TagDescription>, ApiError> {
    check_resources(arns)?;
    let one = |arn: &String| {
        let tag =
            |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
        let tags = settings(arn, view)?.tags.iter().map(tag).collect();
        Ok(pb::TagDescription { resource_arn: Some(arn.clone()), tags })
    };
    arns.iter().map(one).collect()
}

/// Rejects a tagging request that names no resource, too many resources, or a resource that does not exist.
pub fn check(arns: &[String], view: &State) -> Result<(), ApiError> {
    check_resources(arns)?;
    arns.iter().try_for_each(|arn| settings(arn, view).map(drop))
}

fn check_resources(arns: &[String]) -> Result<(), ApiError> {
    if (1..=RESOURCES).contains(&arns.len()) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("Between 1 and {RESOURCES} resource ARNs must be specified")))
}

/// Returns the attributes and tags of the resource with this ARN. A default rule has the tags of its listener.
fn settings<'a>(arn: &str, view: &'a State) -> Result<&'a Settings, ApiError> {
    let resource = arn.splitn(6, ':').nth(5).unwrap_or_default();
    match resource.split('/').next().unwrap_or_default() {
        "targetgroup" => target_group::find(arn, view).map(|group| &group.settings),
        "listener" => listener::find(arn, view).map(|(_, listener)| &listener.settings),
        "truststore" => trust_store::find(arn, view).map(|store| &store.settings),
        "listener-rule" => rule::settings(arn, view),
        "loadbalancer" => super::balancer(arn, view).map(|balancer| &balancer.settings),
        _ => Err(ApiError::invalid(format!("'{arn}' is not a valid ARN of a taggable resource"))),
    }
}
