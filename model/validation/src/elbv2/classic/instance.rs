//! Validates the requests for the instances behind a Classic Load Balancer, and for their health check.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use berth_proto::classic::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_proto::traffic::v1 as wire;
use berth_state::state::State;
use berth_types::core::error::{ApiError, ElbError, Exception};
use berth_types::elbv2::limits::TARGETS_PER_GROUP;
use berth_types::elbv2::{LoadBalancer, is_http};

use super::super::target::health_in;
use super::super::too_many;
use super::derive::Edit;
use super::find;
use crate::{Accepted, Admission};

/// The allowed health check intervals, in seconds. Source for this and the following limits: ELB API, `HealthCheck`.
const INTERVAL_S: RangeInclusive<i32> = 5..=300;
const TIMEOUT_S: RangeInclusive<i32> = 2..=60;
const THRESHOLD: RangeInclusive<i32> = 2..=10;
const TARGET_LENGTH: usize = 1_024;

/// The target of a health check, such as `HTTP:8080/ready` or `TCP:5432`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Probe {
    pub(super) protocol: String,
    pub(super) port: u16,
    /// The request path of an HTTP or HTTPS health check. `None` for other protocols.
    pub(super) path: Option<String>,
}

/// Validates ConfigureHealthCheck, and returns the health check as it will be stored.
pub fn configure_health_check(
    request: &pb::ConfigureHealthCheckRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::HealthCheck> {
    let mut edit = Edit::of(find(request.load_balancer_name(), view)?);
    let check = request.health_check.clone().unwrap_or_default();
    Probe::parse(check.target())?;
    for (what, value, range) in [
        ("Interval", check.interval(), INTERVAL_S),
        ("Timeout", check.timeout(), TIMEOUT_S),
        ("HealthyThreshold", check.healthy_threshold(), THRESHOLD),
        ("UnhealthyThreshold", check.unhealthy_threshold(), THRESHOLD),
    ] {
        if !range.contains(&value) {
            return Err(ApiError::invalid(format!(
                "{what} must be between {} and {}, is {value}",
                range.start(),
                range.end()
            )));
        }
    }
    if check.timeout() >= check.interval() {
        return Err(ApiError::invalid("HealthCheck timeout must be less than interval"));
    }
    edit.description.health_check = Some(check.clone());
    Ok((check, edit.commit(view, admission)?))
}

/// Validates RegisterInstancesWithLoadBalancer and DeregisterInstancesFromLoadBalancer. The hosts of a service's tasks
/// need no registration, and stay behind the load balancer for as long as the tasks run.
pub fn change(
    name: &str,
    (add, remove): (&[pb::Instance], &[pb::Instance]),
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let mut edit = Edit::of(find(name, view)?);
    let hosts = view
        .instances()
        .flat_map(|host| host.spec.ec2_instance_id.clone().into_iter().chain([host.id.to_string()]));
    let hosts: BTreeSet<String> = hosts.collect();
    if let Some(unknown) = add.iter().find(|instance| !hosts.contains(instance.instance_id())) {
        let text =
            format!("The instance '{}' is not a container instance of this region", unknown.instance_id());
        return Err(ApiError::new(ElbError::InvalidInstance.into(), text));
    }
    let wanted = edit.description.instances.iter().chain(add).filter(|instance| !remove.contains(instance));
    let ids: BTreeSet<String> = wanted.map(|instance| instance.instance_id().to_owned()).collect();
    if ids.len() > TARGETS_PER_GROUP {
        return Err(too_many(Exception::TooManyTargets, "instances per load balancer", TARGETS_PER_GROUP));
    }
    edit.description.instances = ids.into_iter().map(|id| pb::Instance { instance_id: Some(id) }).collect();
    Ok(((), edit.commit(view, admission)?))
}

/// Returns the instances behind a Classic Load Balancer: the registered instances, and the hosts of its services'
/// tasks.
pub fn all(balancer: &LoadBalancer, view: &State) -> Vec<pb::Instance> {
    targets(balancer, view, &[]).into_keys().map(|id| pb::Instance { instance_id: Some(id) }).collect()
}

/// Returns the result of DescribeInstanceHealth. An instance is in service if it is healthy behind every listener that
/// forwards to it.
pub fn health(
    request: &pb::DescribeInstanceHealthRequest,
    view: &State,
    proxies: &[wire::Report],
) -> Result<Vec<pb::InstanceState>, ApiError> {
    let targets = targets(find(request.load_balancer_name(), view)?, view, proxies);
    if request.instances.is_empty() {
        return Ok(targets.iter().map(|(id, health)| state(id, health)).collect());
    }
    let one = |instance: &pb::Instance| {
        let id = instance.instance_id();
        targets.get(id).map(|health| state(id, health)).ok_or_else(|| {
            ApiError::new(
                ElbError::InvalidInstance.into(),
                format!("The instance '{id}' is not registered with the load balancer"),
            )
        })
    };
    request.instances.iter().map(one).collect()
}

/// Returns the health check of a new Classic Load Balancer. Source: ELB user guide, "Health checks for the instances".
pub(super) fn default_health_check(instance_port: i32) -> pb::HealthCheck {
    pb::HealthCheck {
        target: Some(format!("TCP:{instance_port}")),
        interval: Some(30),
        timeout: Some(5),
        unhealthy_threshold: Some(2),
        healthy_threshold: Some(10),
    }
}

/// Returns each instance's health in every target group of the load balancer that contains the instance.
fn targets(
    balancer: &LoadBalancer,
    view: &State,
    proxies: &[wire::Report],
) -> BTreeMap<String, Vec<elb::TargetHealth>> {
    let registered = balancer.classic.iter().flat_map(|classic| &classic.description.instances);
    let mut targets: BTreeMap<String, Vec<elb::TargetHealth>> =
        registered.map(|instance| (instance.instance_id().to_owned(), Vec::new())).collect();
    for group in balancer.groups().filter_map(|arn| view.elb().group(arn, view.scope())) {
        for described in health_in(group, &[], view, proxies) {
            let id = described.target.and_then(|target| target.id).unwrap_or_default();
            targets.entry(id).or_default().extend(described.target_health);
        }
    }
    targets
}

fn state(id: &str, health: &[elb::TargetHealth]) -> pb::InstanceState {
    let (state, reason, description) = match health.iter().find(|health| health.state() != "healthy") {
        None if health.is_empty() => ("OutOfService", "ELB", "The load balancer has no listener."),
        None => ("InService", "N/A", "N/A"),
        Some(other) if other.state() == "unhealthy" => ("OutOfService", "Instance", other.description()),
        Some(other) if other.state() == "draining" => {
            ("InService", "N/A", "Instance deregistration currently in progress.")
        }
        Some(_) => ("OutOfService", "ELB", "Instance registration is still in progress."),
    };
    pb::InstanceState {
        instance_id: Some(id.to_owned()),
        state: Some(state.to_owned()),
        reason_code: Some(reason.to_owned()),
        description: Some(description.to_owned()),
    }
}

// === impl Probe ===

impl Probe {
    pub(super) fn parse(target: &str) -> Result<Self, ApiError> {
        let parse = || {
            let (protocol, rest) = target.split_once(':')?;
            let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let protocol = protocol.to_ascii_uppercase();
            let is_valid = (is_http(&protocol) || ["TCP", "SSL"].contains(&protocol.as_str()))
                && is_http(&protocol) != path.is_empty()
                && target.len() <= TARGET_LENGTH
                && path.bytes().all(|byte| byte.is_ascii_graphic());
            let port = port.parse().ok().filter(|port| is_valid && *port > 0)?;
            Some(Self { protocol, port, path: (!path.is_empty()).then(|| path.to_owned()) })
        };
        parse().ok_or_else(|| {
            ApiError::invalid(format!("The health check target '{target}' must be TCP:PORT, SSL:PORT, HTTP:PORT/PATH or HTTPS:PORT/PATH"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_health_check_target_has_a_path_only_for_http() {
        let path = Some("/a/b?c=d:e".to_owned());
        assert_eq!(
            Probe::parse("http:8080/a/b?c=d:e"),
            Ok(Probe { protocol: "HTTP".into(), port: 8080, path })
        );
        assert_eq!(Probe::parse("SSL:443"), Ok(Probe { protocol: "SSL".into(), port: 443, path: None }));
        for wrong in [
            "",
            "80",
            "TCP:",
            "TCP:0",
            "TCP:65536",
            "TCP:80/",
            "HTTP:80",
            "HTTP:/",
            "HTTP:80/a b",
            "HTTP:80/é",
            "UDP:53",
        ] {
            assert!(Probe::parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
