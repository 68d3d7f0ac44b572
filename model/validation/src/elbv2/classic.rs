//! Validates the requests that create, describe, delete and tag Classic Load Balancers. Source of limits: ELB API
//! (2012-06-01).

use berth_proto::classic::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc::default_vpc_id;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, of_pairs};
use berth_types::core::wire::Wire;
use berth_types::elbv2::classic::TYPE;
use berth_types::elbv2::{self, HOSTED_ZONE, LoadBalancer};

use self::derive::Edit;
use super::{create_balancer, next_generation, paged, put};
use crate::{Accepted, Admission, ListResult, MaybeAccepted};

pub mod attribute;
mod derive;
pub mod instance;
pub mod listener;
pub mod network;
pub mod policy;

/// The maximum number of load balancers in one tagging request.
const MAX_TAGGED_BALANCERS: usize = 20;

/// Looks up a Classic Load Balancer by name, or returns a `LoadBalancerNotFound` error.
pub fn find<'a>(name: &str, view: &'a State) -> Result<&'a LoadBalancer, ApiError> {
    view.elb().classic(name).ok_or_else(|| {
        ApiError::new(
            Exception::LoadBalancerNotFound,
            format!("There is no ACTIVE Load Balancer named '{name}'"),
        )
    })
}

/// Validates the Classic CreateLoadBalancer, and returns the load balancer's DNS name. Repeating the request changes
/// nothing.
pub fn create(
    request: &pb::CreateLoadBalancerRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let (name, region) = (request.load_balancer_name(), &view.scope().region);
    let mut listeners = Vec::new();
    listener::add(&mut listeners, &request.listeners, view)?;
    let first = listeners.first().and_then(|first| first.listener.as_ref());
    let first = first.ok_or_else(|| ApiError::invalid("At least one listener must be specified"))?;
    if let Some(known) = view.elb().classic(name)
        && Edit::of(known).description.listener_descriptions == listeners
        && (known.spec.scheme() == "internal") == (request.scheme() == "internal")
    {
        return Ok((known.dns_name(region, &admission.domain), None));
    }
    if !request.subnets.is_empty() && !request.availability_zones.is_empty() {
        return Err(ApiError::invalid("Only one of Subnets and AvailabilityZones can be specified"));
    }
    let health_check = Some(instance::default_health_check(first.instance_port()));
    let mut edit = Edit {
        balancer: underlying(request, view, admission)?,
        description: pb::LoadBalancerDescription {
            listener_descriptions: listeners,
            availability_zones: network::with_zones(&[], &request.availability_zones)?,
            health_check,
            ..pb::LoadBalancerDescription::default()
        },
        attributes: attribute::defaults(),
    };
    edit.balancer.spec = Wire::new(elb::LoadBalancer {
        r#type: Some(TYPE.to_owned()),
        ..edit.balancer.spec.to_owned_message()
    });
    let dns_name = edit.balancer.dns_name(region, &admission.domain);
    Ok((dns_name, Some(edit.commit(view, admission)?)))
}

/// Builds the ELBv2 load balancer that implements a new Classic one, with the request's name, network settings and
/// tags.
fn underlying(
    request: &pb::CreateLoadBalancerRequest,
    view: &State,
    admission: &mut Admission,
) -> Result<LoadBalancer, ApiError> {
    let name = request.load_balancer_name();
    let tag = |tag: &pb::Tag| elb::Tag { key: tag.key.clone(), value: tag.value.clone() };
    let ordinary = elb::CreateLoadBalancerRequest {
        name: Some(name.to_owned()),
        subnets: request.subnets.clone(),
        security_groups: request.security_groups.clone(),
        scheme: request.scheme.clone(),
        tags: request.tags.iter().map(tag).collect(),
        ..elb::CreateLoadBalancerRequest::default()
    };
    if let (_, Some(Command::Elb(elbv2::Command::PutBalancer(balancer)))) =
        create_balancer(&ordinary, view, admission)?
    {
        return Ok(*balancer);
    }
    let text = format!("A load balancer of another type is already named '{name}'");
    Err(ApiError::new(Exception::DuplicateLoadBalancerName, text))
}

/// Returns the result of the Classic DescribeLoadBalancers.
pub fn describe(
    request: &pb::DescribeLoadBalancersRequest,
    view: &State,
    domain: &str,
) -> ListResult<pb::LoadBalancerDescription> {
    let found: Vec<&LoadBalancer> = if request.load_balancer_names.is_empty() {
        view.elb().balancers().filter(|balancer| balancer.classic.is_some()).collect()
    } else {
        request.load_balancer_names.iter().map(|name| find(name, view)).collect::<Result<_, _>>()?
    };
    let page =
        paged(found, (request.marker.as_deref(), request.page_size), |balancer| balancer.name.clone())?;
    let items = page.items.into_iter().map(|balancer| description(balancer, view, domain)).collect();
    Ok(berth_types::core::page::Page { items, next_token: page.next_token })
}

fn description(balancer: &LoadBalancer, view: &State, domain: &str) -> pb::LoadBalancerDescription {
    let stored = Edit::of(balancer).description;
    let dns_name = balancer.dns_name(&view.scope().region, domain);
    let first_group = balancer.spec.security_groups.first().and_then(|id| view.security_group(id));
    pb::LoadBalancerDescription {
        load_balancer_name: Some(balancer.name.clone()),
        canonical_hosted_zone_name: (balancer.spec.scheme() != "internal").then(|| dns_name.clone()),
        dns_name: Some(dns_name),
        canonical_hosted_zone_name_id: Some(HOSTED_ZONE.to_owned()),
        policies: Some(stored.policies.clone().unwrap_or_default()),
        availability_zones: network::zones(balancer),
        subnets: network::subnets(balancer),
        vpc_id: Some(balancer.spec.vpc_id.clone().unwrap_or_else(|| default_vpc_id(view))),
        instances: instance::all(balancer, view),
        source_security_group: first_group.map(|group| pb::SourceSecurityGroup {
            owner_alias: Some(view.scope().account.clone()),
            group_name: Some(group.name.clone()),
        }),
        security_groups: balancer.spec.security_groups.clone(),
        created_time: Some(balancer.created_at.to_message()),
        scheme: balancer.spec.scheme.clone(),
        ..stored
    }
}

/// Validates the Classic DeleteLoadBalancer. Deleting a load balancer that does not exist succeeds.
pub fn delete(
    request: &pb::DeleteLoadBalancerRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<()> {
    let Ok(balancer) = find(request.load_balancer_name(), view) else { return Ok(((), None)) };
    // Remove the listeners first, which also deletes their target groups. This step fails if a listener was added
    // concurrently, whereas deleting the load balancer alone would not detect that.
    let mut edit = Edit::of(balancer);
    edit.description.listener_descriptions.clear();
    let mut commands = edit.commands(view, admission)?;
    commands.push(Command::Elb(elbv2::Command::DeleteBalancer(balancer.name.clone())));
    Ok(((), Some(Command::Together(commands))))
}

/// Validates AddTags and RemoveTags for Classic Load Balancers.
pub fn change_tags(
    names: &[String],
    add: &[pb::Tag],
    remove: &[pb::TagKeyOnly],
    view: &State,
) -> Accepted<()> {
    let add = of_pairs(add.iter().map(|tag| (tag.key(), tag.value())))?;
    let remove: Vec<String> = remove.iter().map(|tag| tag.key().to_owned()).collect();
    let change = |balancer: &LoadBalancer| {
        let mut next = next_generation(balancer);
        next.settings.tags = tag::update(&balancer.settings.tags, add.clone(), &remove, |_| {
            ApiError::new(
                Exception::TooManyTags,
                format!("A load balancer can have at most {TAGS_PER_RESOURCE} tags"),
            )
        })?;
        Ok(put(next))
    };
    let commands = find_for_tagging(names, view)?.into_iter().map(change).collect::<Result<_, ApiError>>()?;
    Ok(((), Command::Together(commands)))
}

/// Returns the result of DescribeTags for Classic Load Balancers.
pub fn tags(names: &[String], view: &State) -> Result<Vec<pb::TagDescription>, ApiError> {
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    let describe = |balancer: &LoadBalancer| pb::TagDescription {
        load_balancer_name: Some(balancer.name.clone()),
        tags: balancer.settings.tags.iter().map(tag).collect(),
    };
    Ok(find_for_tagging(names, view)?.into_iter().map(describe).collect())
}

/// Looks up the load balancers that a tagging request names, without duplicates.
fn find_for_tagging<'a>(names: &[String], view: &'a State) -> Result<Vec<&'a LoadBalancer>, ApiError> {
    if !(1..=MAX_TAGGED_BALANCERS).contains(&names.len()) {
        return Err(ApiError::invalid(format!(
            "Between 1 and {MAX_TAGGED_BALANCERS} load balancer names must be specified"
        )));
    }
    let names: std::collections::BTreeSet<&String> = names.iter().collect();
    names.into_iter().map(|name| find(name, view)).collect()
}
