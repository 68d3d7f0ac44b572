//! Derives the listeners, attributes and target groups of a Classic Load Balancer from its settings.

use std::collections::BTreeMap;

use berth_proto::classic::v1 as pb;
use berth_proto::elb::v2 as elb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::wire::Wire;
use berth_types::elbv2::attribute::{DEREGISTRATION_DELAY, IDLE_TIMEOUT, TCP_IDLE_TIMEOUT};
use berth_types::elbv2::classic::{Classic, group_name};
use berth_types::elbv2::limits::TARGET_GROUPS;
use berth_types::elbv2::{
    Command as Change, Listener, LoadBalancer, Settings, Target, TargetGroup, is_http, tls_policy,
};

use super::super::{listener, log_groups, next_generation, put, tag, too_many};
use super::instance::Probe;
use super::{attribute, policy};
use crate::Admission;

/// A mutable copy of a Classic Load Balancer, which a request edits to produce its next version.
pub(super) struct Edit {
    pub(super) balancer: LoadBalancer,
    pub(super) description: pb::LoadBalancerDescription,
    pub(super) attributes: pb::LoadBalancerAttributes,
}

// === impl Edit ===

impl Edit {
    pub(super) fn of(balancer: &LoadBalancer) -> Self {
        let classic = balancer.classic.clone().unwrap_or_default();
        Self {
            balancer: next_generation(balancer),
            description: classic.description.to_owned_message(),
            attributes: classic.attributes.to_owned_message(),
        }
    }

    /// Returns one command that stores the edited settings and the listeners and target groups derived from them.
    pub(super) fn commit(self, view: &State, admission: &mut Admission) -> Result<Command, ApiError> {
        self.commands(view, admission).map(Command::Together)
    }

    /// Returns the commands that store the edit. Target groups are created before the load balancer refers to them, and
    /// deleted after it stops referring to them.
    pub(super) fn commands(
        mut self,
        view: &State,
        admission: &mut Admission,
    ) -> Result<Vec<Command>, ApiError> {
        self.balancer.settings.attributes = attribute::to_elbv2(&self.attributes);
        let (mut commands, mut listeners) = (Vec::new(), Vec::new());
        let mut group_count = view.elb().groups.len();
        for described in &self.description.listener_descriptions {
            let Some(given) = &described.listener else { continue };
            let port = listener::port(given.load_balancer_port)?;
            let group = self.group(port, given, &described.policy_names)?;
            listeners.push(self.listener(port, given, group.arn(view.scope())));
            match view.elb().groups.get(&group.name) {
                Some(known) => {
                    let group = TargetGroup { generation: known.generation, ..group };
                    commands.extend((group != **known).then(|| tag::put_group(group)));
                }
                None if group_count >= TARGET_GROUPS => {
                    return Err(too_many(Exception::TooManyTargetGroups, "target groups", TARGET_GROUPS));
                }
                None => {
                    group_count += 1;
                    commands.push(Command::Elb(Change::CreateGroup(Box::new(group))));
                }
            }
        }
        for new in &listeners {
            self.balancer.address =
                listener::address_for_port(new.port, &self.balancer, Some(admission), view)?;
        }
        let old = std::mem::replace(&mut self.balancer.listeners, listeners);
        let removed = old.iter().filter(|old| self.balancer.listeners.iter().all(|new| new.port != old.port));
        let removed =
            removed.map(|old| Command::Elb(Change::DeleteGroup(group_name(&self.balancer.name, old.port))));
        let removed: Vec<Command> = removed.collect();
        if !self.balancer.listeners.is_empty() {
            commands.extend(log_groups(&self.balancer, view, admission)?);
        }
        let classic =
            Classic { description: Wire::new(self.description), attributes: Wire::new(self.attributes) };
        commands.push(put(LoadBalancer { classic: Some(classic), ..self.balancer }));
        commands.extend(removed);
        Ok(commands)
    }

    fn listener(&self, port: u16, given: &pb::Listener, group: String) -> Listener {
        let protocol = protocol(given.protocol());
        let tuple = elb::TargetGroupTuple { target_group_arn: Some(group), weight: Some(1) };
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            forward_config: Some(elb::ForwardConfig {
                target_groups: vec![tuple],
                target_group_stickiness_config: None,
            }),
            ..elb::Action::default()
        };
        let certificate =
            |arn: &String| elb::Certificate { certificate_arn: Some(arn.clone()), is_default: None };
        let spec = elb::Listener {
            protocol: Some(protocol.to_owned()),
            default_actions: vec![forward],
            certificates: given.ssl_certificate_id.iter().map(certificate).collect(),
            ssl_policy: given.ssl_certificate_id.as_ref().map(|_| tls_policy::DEFAULT.to_owned()),
            ..elb::Listener::default()
        };
        let mut settings = Settings::default();
        if !is_http(protocol) {
            let idle_timeout = self.balancer.attributes().text(IDLE_TIMEOUT).to_owned();
            settings.attributes.insert(TCP_IDLE_TIMEOUT.to_owned(), idle_timeout);
        }
        Listener { id: port.into(), port, spec: Wire::new(spec), settings, ..Listener::default() }
    }

    fn group(&self, port: u16, given: &pb::Listener, policies: &[String]) -> Result<TargetGroup, ApiError> {
        let check = self.description.health_check.clone().unwrap_or_default();
        let probe = Probe::parse(check.target())?;
        let protocol = protocol(given.instance_protocol());
        let instance_port = listener::port(given.instance_port)?;
        let spec = elb::TargetGroup {
            protocol: Some(protocol.to_owned()),
            protocol_version: is_http(protocol).then(|| "HTTP1".to_owned()),
            port: given.instance_port,
            target_type: Some("instance".to_owned()),
            health_check_protocol: Some(if probe.path.is_some() { probe.protocol } else { "TCP".to_owned() }),
            health_check_port: Some(probe.port.to_string()),
            matcher: probe
                .path
                .as_ref()
                .map(|_| elb::Matcher { http_code: Some("200".to_owned()), grpc_code: None }),
            health_check_path: probe.path,
            health_check_interval_seconds: check.interval,
            health_check_timeout_seconds: check.timeout,
            healthy_threshold_count: check.healthy_threshold,
            unhealthy_threshold_count: check.unhealthy_threshold,
            ..elb::TargetGroup::default()
        };
        let mut attributes = policy::stickiness(&self.description, policies);
        attributes
            .insert(DEREGISTRATION_DELAY.to_owned(), attribute::draining_s(&self.attributes).to_string());
        let target = |instance: &pb::Instance| Target {
            id: instance.instance_id().to_owned(),
            port: instance_port,
            zone: String::new(),
        };
        Ok(TargetGroup {
            name: group_name(&self.balancer.name, port),
            id: self.balancer.id,
            spec: Wire::new(spec),
            settings: Settings { attributes, tags: BTreeMap::new() },
            targets: self.description.instances.iter().map(target).collect(),
            generation: 0,
        })
    }
}

/// Maps a Classic protocol name to its ELBv2 name, in which `SSL` is called `TLS`.
fn protocol(classic: &str) -> &str {
    if classic == "SSL" { "TLS" } else { classic }
}
