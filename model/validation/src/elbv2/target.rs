//! Validates the manual registration of targets, and reports the health of all targets of a target group.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::collections::BTreeMap;
use std::sync::Arc;

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;
use berth_state::elbv2::view::target::{registered, target_endpoints};
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::elbv2::health::Verdict;
use berth_types::elbv2::limits::TARGETS_PER_GROUP;
use berth_types::elbv2::{Target, TargetGroup, TaskTargetStatus};
use wire::TargetHealth as Seen;

use super::tag::put_group;
use super::{target_group, too_many};
use crate::Accepted;

/// Validates RegisterTargets. Registering a target again is not an error.
pub fn register(request: &pb::RegisterTargetsRequest, view: &State) -> Accepted<()> {
    let group = target_group::find(request.target_group_arn(), view)?;
    let mut targets = group.targets.clone();
    for given in &request.targets {
        let target = target(given, group)?;
        targets.retain(|known| (&known.id, known.port) != (&target.id, target.port));
        targets.push(target);
    }
    targets.sort_unstable();
    if targets.len() > TARGETS_PER_GROUP {
        return Err(too_many(Exception::TooManyTargets, "targets per target group", TARGETS_PER_GROUP));
    }
    let next = TargetGroup { targets, ..group.clone() };
    let is_given = |target: &Target| request.targets.iter().any(|given| canonical(given.id()) == target.id);
    let mut lost = registered(view, &next).filter(|(target, address)| address.is_none() && is_given(target));
    if let Some((target, _)) = lost.next() {
        return Err(ApiError::new(
            Exception::InvalidTarget,
            format!(
                "The following targets are not in a running state and cannot be registered: '{}'",
                target.id
            ),
        ));
    }
    drop(lost);
    Ok(((), put_group(next)))
}

/// Validates DeregisterTargets. An unknown target is ignored. A request to deregister a service's task is rejected,
/// because such a task leaves the group only when it stops.
pub fn deregister(request: &pb::DeregisterTargetsRequest, view: &State) -> Accepted<()> {
    let group = target_group::find(request.target_group_arn(), view)?;
    let mut targets = group.targets.clone();
    let of_tasks = group_members(group, view);
    for given in &request.targets {
        let target = target(given, group)?;
        let before = targets.len();
        targets.retain(|known| (&known.id, known.port) != (&target.id, target.port));
        let is_it = |known: &GroupMember<'_>| known.matches(&target.id, Some(target.port));
        if let Some(task) = of_tasks.iter().filter(|_| before == targets.len()).find(|known| is_it(known)) {
            let service = task.task.and_then(Task::service).map(|key| key.name.to_string());
            let text = format!(
                "Target '{}:{}' is a task of service '{}': it is deregistered when the task stops",
                target.id,
                target.port,
                service.unwrap_or_default()
            );
            return Err(ApiError::new(Exception::OperationNotPermitted, text));
        }
    }
    Ok(((), put_group(TargetGroup { targets, ..group.clone() })))
}

/// Parses a target from a request. Its port defaults to the target group's port.
fn target(given: &pb::TargetDescription, group: &TargetGroup) -> Result<Target, ApiError> {
    let port = given.port.unwrap_or_else(|| group.spec.port());
    let port = u16::try_from(port).ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| ApiError::invalid("The port of a target must be from 1 to 65535"))?;
    let id = canonical(given.id());
    if group.is_ipv6() && !id.parse().is_ok_and(is_ipv6_target) {
        let text = format!("The IP address '{id}' is not a valid IPv6 address of a target");
        return Err(ApiError::new(Exception::InvalidTarget, text));
    }
    if group.spec.target_type() == "ip" && !group.is_ipv6() && id.parse::<Ipv4Addr>().is_err() {
        let text = format!("The IP address '{id}' is not a valid IPv4 address");
        return Err(ApiError::new(Exception::InvalidTarget, text));
    }
    Ok(Target { id, port, zone: given.availability_zone().to_owned() })
}

/// Returns a target's id as it is stored: an IPv6 address has many spellings.
fn canonical(id: &str) -> String {
    id.parse::<Ipv6Addr>().map_or_else(|_| id.to_owned(), |address| address.to_string())
}

fn is_ipv6_target(address: Ipv6Addr) -> bool {
    super::address_type::is_host_address(address.into())
}

/// A member of a target group: a service's task, or a manually registered target.
struct GroupMember<'a> {
    /// The target's id in the API: an IP address or an instance id.
    id: String,
    port: u16,
    zone: Option<String>,
    address: Option<SocketAddr>,
    /// The task behind the target, or `None` for a manually registered target.
    task: Option<&'a Task>,
    /// Whether the target is draining: it receives no new requests, but earlier ones may still be in flight.
    is_draining: bool,
}

// === impl GroupMember ===

impl GroupMember<'_> {
    fn matches(&self, id: &str, port: Option<u16>) -> bool {
        self.id == id && port.is_none_or(|port| self.port == port)
    }
}

/// Returns all members of a target group, including the tasks that are draining.
fn group_members<'a>(group: &TargetGroup, view: &'a State) -> Vec<GroupMember<'a>> {
    let arn = group.arn(view.scope());
    let is_of_hosts = group.spec.target_type() == "instance";
    let mut all = Vec::new();
    for service in candidate_services(group, view) {
        for task in view.tasks_of(&service.key).filter(|task| task.is_running() || task.is_draining_traffic())
        {
            let host = view.instance(task.instance);
            let host_name = || {
                let host = host.filter(|_| is_of_hosts)?;
                Some(host.spec.ec2_instance_id.clone().unwrap_or_else(|| host.id.to_string()))
            };
            let places = target_endpoints(view, service, task).into_iter().filter(|(group, _)| *group == arn);
            all.extend(places.map(|(_, address)| GroupMember {
                id: host_name().unwrap_or_else(|| address.ip().to_string()),
                port: address.port(),
                zone: host.map(|host| host.zone().to_owned()),
                address: Some(address),
                task: Some(task),
                is_draining: task.desired == DesiredStatus::Stopped,
            }));
        }
    }
    all.extend(registered(view, group).map(|(target, address)| GroupMember {
        id: target.id.clone(),
        port: target.port,
        zone: Some(target.zone.clone()).filter(|zone| !zone.is_empty()),
        address,
        task: None,
        is_draining: false,
    }));
    all
}

/// Returns the services whose tasks may be in `group`. Skipping the other services keeps the cost of a call independent
/// of the size of the fleet.
pub(super) fn candidate_services<'a>(
    group: &TargetGroup,
    view: &'a State,
) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
    // Services name a Classic Load Balancer instead of its target group.
    let all = group.is_classic().then(|| view.services()).into_iter().flatten();
    let indexed =
        view.index.services_by_target_group.get(&group.arn(view.scope())).filter(|_| !group.is_classic());
    all.chain(indexed.into_iter().flatten().filter_map(|key| view.service(key)))
        .filter(|service| service.is_balanced())
}

/// Returns the entry for a manually deregistered target at `address`, to which a proxy still has requests in flight.
fn draining_member<'a>(address: &str, group: &TargetGroup, view: &State) -> Option<GroupMember<'a>> {
    let address: SocketAddr = address.parse().ok()?;
    let host = view.instances().find(|host| {
        let own = host.address.or_else(|| host.network.map(|place| place.address));
        group.spec.target_type() == "instance" && own.map(IpAddr::V4) == Some(address.ip())
    });
    let id = host.map(|host| host.spec.ec2_instance_id.clone().unwrap_or_else(|| host.id.to_string()));
    Some(GroupMember {
        id: id.unwrap_or_else(|| address.ip().to_string()),
        port: address.port(),
        zone: None,
        address: Some(address),
        task: None,
        is_draining: true,
    })
}

/// Returns the result of DescribeTargetHealth, using the proxies' latest reports. A requested target that is not in the
/// group is reported as not registered.
pub fn health(
    request: &pb::DescribeTargetHealthRequest,
    view: &State,
    proxies: &[wire::Report],
) -> Result<Vec<pb::TargetHealthDescription>, ApiError> {
    let group = target_group::find(request.target_group_arn(), view)?;
    Ok(health_in(group, &request.targets, view, proxies))
}

/// Returns the health of the `wanted` targets of a target group, or of all its targets if `wanted` is empty.
pub(super) fn health_in(
    group: &TargetGroup,
    wanted: &[pb::TargetDescription],
    view: &State,
    proxies: &[wire::Report],
) -> Vec<pb::TargetHealthDescription> {
    let arn = group.arn(view.scope());
    let is_used = view.elb().balancers_using(&arn).next().is_some();
    let mut seen: BTreeMap<&str, Vec<&wire::TargetReport>> = BTreeMap::new();
    for target in proxies.iter().flat_map(|report| &report.targets).filter(|one| one.target_group == arn) {
        seen.entry(&target.address).or_default().push(target);
    }
    let mut known = group_members(group, view);
    for (address, reports) in &seen {
        let is_known = known.iter().any(|one| one.address.is_some_and(|own| own.to_string() == **address));
        if !is_known && reports.iter().any(|report| report.health() == Seen::Draining) {
            known.extend(draining_member(address, group, view));
        }
    }
    let describe = |one: &GroupMember<'_>| {
        let address = one.address.map(|address| address.to_string()).unwrap_or_default();
        let seen = seen.get(address.as_str()).map(Vec::as_slice).unwrap_or_default();
        let stored = view.elb().health(&group.name).zip(one.address);
        let verdict = stored.and_then(|(health, at)| health.verdict(at, one.task.map(|task| task.id)));
        let health = match verdict {
            _ if !is_used => Health::UNUSED,
            // The controllers have stored no health result for the target yet, so most proxies send it no traffic.
            // Report it as `initial`.
            None if stored.is_some() && !seen.is_empty() && !one.is_draining => Health::initial(),
            _ => health_of(one, verdict, seen),
        };
        description(one, group, health)
    };
    if wanted.is_empty() {
        return known.iter().map(describe).collect();
    }
    let requested = |given: &pb::TargetDescription| {
        let port = given.port.and_then(|port| u16::try_from(port).ok());
        let found = known.iter().find(|one| one.matches(&canonical(given.id()), port));
        found.map(describe).unwrap_or_else(|| {
            let port = port.or_else(|| u16::try_from(group.spec.port()).ok()).unwrap_or(0);
            let id = given.id().to_owned();
            let absent = GroupMember { id, port, zone: None, address: None, task: None, is_draining: false };
            description(&absent, group, Health::NOT_REGISTERED)
        })
    };
    wanted.iter().map(requested).collect()
}

/// The health of a target, as the API reports it. Source of the wording: ELB API, `TargetHealth`, and the ELB user
/// guide.
struct Health {
    state: &'static str,
    reason: Option<&'static str>,
    description: String,
}

// === impl Health ===

impl Health {
    const HEALTHY: Self = Self { state: "healthy", reason: None, description: String::new() };
    const UNUSED: Self =
        Self { state: "unused", reason: Some("Target.NotInUse"), description: String::new() };
    const NOT_REGISTERED: Self =
        Self { state: "unused", reason: Some("Target.NotRegistered"), description: String::new() };

    fn new(state: &'static str, reason: &'static str, description: &str) -> Self {
        Self { state, reason: Some(reason), description: description.to_owned() }
    }

    fn initial() -> Self {
        Self::new("initial", "Elb.InitialHealthChecking", "Initial health checks in progress")
    }

    fn unhealthy(detail: &str) -> Self {
        let reason = match detail {
            berth_proto::convention::CHECK_TIMED_OUT => "Target.Timeout",
            codes if berth_proto::convention::unexpected_status::parse(codes).is_some() => {
                "Target.ResponseCodeMismatch"
            }
            _ => "Target.FailedHealthChecks",
        };
        Self::new("unhealthy", reason, if detail.is_empty() { "Health checks failed" } else { detail })
    }
}

/// Determines a target's health from the result in the replicated state. If none is stored, uses the proxies' reports.
/// If there are no reports either, uses the status recorded on the task.
fn health_of(one: &GroupMember<'_>, verdict: Option<&Verdict>, seen: &[&wire::TargetReport]) -> Health {
    if one.is_draining {
        let reason = "Target.DeregistrationInProgress";
        return Health::new("draining", reason, "Target deregistration is in progress");
    }
    if let Some(verdict) = verdict {
        return verdict.failure.as_deref().map_or(Health::HEALTHY, Health::unhealthy);
    }
    if let Some(ill) = seen.iter().find(|report| report.health() == Seen::Unhealthy) {
        return Health::unhealthy(&ill.detail);
    }
    let standing = one.task.and_then(|task| task.standing);
    match (seen, standing) {
        ([], Some(TaskTargetStatus::Healthy)) => Health::HEALTHY,
        ([], Some(TaskTargetStatus::Unhealthy)) => Health::unhealthy(""),
        ([], _) => Health::initial(),
        (all, _) if all.iter().all(|report| report.health() == Seen::Healthy) => Health::HEALTHY,
        _ => Health::initial(),
    }
}

fn description(one: &GroupMember<'_>, group: &TargetGroup, health: Health) -> pb::TargetHealthDescription {
    let port = group.spec.health_check_port();
    pb::TargetHealthDescription {
        target: Some(pb::TargetDescription {
            id: Some(one.id.clone()),
            port: Some(one.port.into()),
            availability_zone: one.zone.clone(),
        }),
        health_check_port: Some(if port.parse::<u16>().is_ok() {
            port.to_owned()
        } else {
            one.port.to_string()
        }),
        target_health: Some(pb::TargetHealth {
            state: Some(health.state.to_owned()),
            reason: health.reason.map(str::to_owned),
            description: Some(health.description).filter(|text| !text.is_empty()),
        }),
    }
}
