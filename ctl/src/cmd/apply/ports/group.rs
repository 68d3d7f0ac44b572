//! The target group of one published port.

use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;

use super::super::deployed;
use super::super::manifest::{ExposedPort, Transport};
use super::port_name;
use crate::cmd::service::unique_name;
use crate::context::Session;
use crate::failure::Failure;
use crate::owner;

/// How long open TCP connections may delay stopping a task. With ELB's default of 300 s, one idle client would keep a
/// database down for that long.
const DEREGISTRATION_DELAY_S: &str = "10";

/// The target group that a port needs.
pub(super) struct Group<'a> {
    pub(super) port: &'a ExposedPort,
    /// The target group's two possible names. A group's protocol and target type are immutable, so changing them
    /// creates a new group under the other name.
    names: [String; 2],
    container: &'a str,
    protocol: &'static str,
    target_type: &'static str,
}

pub(super) fn forward(group: &elb::TargetGroup) -> elb::Action {
    elb::Action {
        r#type: Some("forward".to_owned()),
        target_group_arn: group.target_group_arn.clone(),
        ..Default::default()
    }
}

/// Points the listener rules that forward only to old target groups at the new group, and deletes the old groups.
pub(super) async fn replace(
    session: &Session,
    listeners: &[elb::Listener],
    old: &[&elb::TargetGroup],
    new: &elb::TargetGroup,
) -> Result<(), Failure> {
    let is_old =
        |share: &elb::TargetGroupTuple| old.iter().any(|one| one.target_group_arn == share.target_group_arn);
    for listener in listeners.iter().filter(|_| !old.is_empty()) {
        let request =
            elb::DescribeRulesRequest { listener_arn: listener.listener_arn.clone(), ..Default::default() };
        for mut rule in session.client.call(request).await?.rules {
            let last = rule.actions.last_mut();
            let Some(action) =
                last.filter(|it| it.forward_config.iter().any(|to| to.target_groups.iter().all(is_old)))
            else {
                continue;
            };
            *action = elb::Action { order: action.order, ..forward(new) };
            for login in rule.actions.iter_mut().filter_map(|it| it.authenticate_oidc_config.as_mut()) {
                login.use_existing_client_secret = Some(true);
            }
            if rule.is_default() {
                let listener_arn = listener.listener_arn.clone();
                session
                    .client
                    .call(elb::ModifyListenerRequest {
                        listener_arn,
                        default_actions: rule.actions,
                        ..Default::default()
                    })
                    .await?;
            } else {
                session
                    .client
                    .call(elb::ModifyRuleRequest {
                        rule_arn: rule.rule_arn,
                        actions: rule.actions,
                        ..Default::default()
                    })
                    .await?;
            }
        }
    }
    for group in old {
        // Ignore a failed deletion: another load balancer may still use the target group.
        let _ = delete(session, group).await;
    }
    Ok(())
}

// === impl Group ===

impl<'a> Group<'a> {
    pub(super) fn new(
        service: &str,
        port: &'a ExposedPort,
        definition: &'a ecs::TaskDefinition,
    ) -> Result<Self, Failure> {
        let maps = |one: &&ecs::ContainerDefinition| {
            one.port_mappings.iter().any(|it| it.container_port() == i32::from(port.port))
        };
        let container = definition.container_definitions.iter().find(maps).ok_or_else(|| {
            Failure::usage(format!(
                "task definition {} has no port mapping for port {}",
                definition.family(),
                port.port
            ))
            .hint("add one to `portMappings`, or expose another port")
        })?;
        let protocol = match port.transport {
            Transport::Tcp if port.is_plain => "TCP",
            Transport::Tcp => "HTTP",
            Transport::Udp => "UDP",
            Transport::Both => "TCP_UDP",
        };
        let target_type =
            if definition.network_mode() == ecs::NetworkMode::Awsvpc { "ip" } else { "instance" };
        let name = port_name(service, port.at.into());
        let names = [name.clone(), unique_name(&format!("{name}-v2"))];
        Ok(Self { port, names, container: container.name(), protocol, target_type })
    }

    /// Returns whether a target group has a name used for this port: a name that `berth apply` gives, or the name of
    /// the alternate target group for canary deployments.
    pub(super) fn is_named(&self, group: &elb::TargetGroup) -> bool {
        let found = group.target_group_name();
        self.names.iter().any(|name| found == name || found == unique_name(&format!("{name}-b")))
    }

    /// Returns whether a target group has the required protocol and target type. Its port does not matter, because each
    /// task is registered with its own port.
    pub(super) fn is_compatible(&self, group: &elb::TargetGroup) -> bool {
        group.protocol() == self.protocol && group.target_type() == self.target_type
    }

    pub(super) fn has_health_path(&self, group: &elb::TargetGroup) -> bool {
        self.port.is_plain
            || self.port.health_path.is_empty()
            || group.health_check_path() == self.port.health_path
    }

    pub(super) async fn set_health_path(
        &self,
        session: &Session,
        group: &elb::TargetGroup,
    ) -> Result<(), Failure> {
        if self.has_health_path(group) {
            return Ok(());
        }
        let alternate = find(session, &unique_name(&format!("{}-b", group.target_group_name()))).await?;
        for one in alternate.iter().chain([group]) {
            let request = elb::ModifyTargetGroupRequest {
                target_group_arn: one.target_group_arn.clone(),
                health_check_path: Some(self.port.health_path.clone()),
                ..Default::default()
            };
            session.client.call(request).await?;
        }
        Ok(())
    }

    /// Returns the service's `loadBalancers` entry for a target group. If the previous entries (`before`) include that
    /// group, its alternate target group is preserved.
    pub(super) fn attachment(
        &self,
        group: &elb::TargetGroup,
        before: &[ecs::LoadBalancer],
    ) -> ecs::LoadBalancer {
        ecs::LoadBalancer {
            target_group_arn: group.target_group_arn.clone(),
            container_name: Some(self.container.to_owned()),
            container_port: Some(self.port.port.into()),
            ..before
                .iter()
                .find(|one| one.target_group_arn == group.target_group_arn)
                .cloned()
                .unwrap_or_default()
        }
    }

    /// Creates the target group, unless an earlier `berth apply` left a suitable one.
    pub(super) async fn create(&self, session: &Session) -> Result<elb::TargetGroup, Failure> {
        for name in &self.names {
            match find(session, name).await? {
                Some(found) if self.is_compatible(&found) => return Ok(found),
                Some(found) if !found.load_balancer_arns.is_empty() => continue,
                Some(unused) => delete(session, &unused).await?,
                None => {}
            }
            return self.create_as(session, name).await;
        }
        Err(Failure::rejected(format!(
            "the target groups {} are in use with other settings",
            self.names.join(" and ")
        )))
    }

    async fn create_as(&self, session: &Session, name: &str) -> Result<elb::TargetGroup, Failure> {
        let request = elb::CreateTargetGroupRequest {
            name: Some(name.to_owned()),
            protocol: Some(self.protocol.to_owned()),
            port: Some(self.port.port.into()),
            target_type: Some(self.target_type.to_owned()),
            health_check_interval_seconds: Some(10),
            healthy_threshold_count: Some(2),
            matcher: (!self.port.is_plain)
                .then(|| elb::Matcher { http_code: Some("200-499".to_owned()), grpc_code: None }),
            tags: owner::elb(session),
            ..Default::default()
        };
        let group = session.client.call(request).await?.target_groups.pop().unwrap_or_default();
        if self.port.is_plain {
            let key = Some("deregistration_delay.timeout_seconds".to_owned());
            let attributes = vec![elb::Attribute { key, value: Some(DEREGISTRATION_DELAY_S.to_owned()) }];
            let target_group_arn = group.target_group_arn.clone();
            session
                .client
                .call(elb::ModifyTargetGroupAttributesRequest { target_group_arn, attributes })
                .await?;
        }
        Ok(group)
    }
}

async fn find(session: &Session, name: &str) -> Result<Option<elb::TargetGroup>, Failure> {
    let request = elb::DescribeTargetGroupsRequest { names: vec![name.to_owned()], ..Default::default() };
    Ok(deployed::find(session, request).await?.and_then(|mut found| found.target_groups.pop()))
}

async fn delete(session: &Session, group: &elb::TargetGroup) -> Result<(), Failure> {
    session
        .client
        .call(elb::DeleteTargetGroupRequest { target_group_arn: group.target_group_arn.clone() })
        .await
        .map(drop)
}
