//! The target group of one published port.

use berth_proto::admin::v1::ExposedPort;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use tonic::Status;

use super::super::steps::{Steps, given, is, rejected};
use super::name::{explicit, port_name, unique_name};
use super::{is_plain, service_tag};
use crate::api::error::invalid_settings;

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
    protocol: &'a str,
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
    steps: &Steps,
    listeners: &[elb::Listener],
    old: &[&elb::TargetGroup],
    new: &elb::TargetGroup,
) -> Result<(), Status> {
    let is_old =
        |share: &elb::TargetGroupTuple| old.iter().any(|one| one.target_group_arn == share.target_group_arn);
    for listener in listeners.iter().filter(|_| !old.is_empty()) {
        let request =
            elb::DescribeRulesRequest { listener_arn: listener.listener_arn.clone(), ..Default::default() };
        for mut rule in steps.call(request).await?.rules {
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
                steps
                    .call(elb::ModifyListenerRequest {
                        listener_arn,
                        default_actions: rule.actions,
                        ..Default::default()
                    })
                    .await?;
            } else {
                steps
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
        let _ = delete(steps, group).await;
    }
    Ok(())
}

// === impl Group ===

impl<'a> Group<'a> {
    pub(super) fn new(
        service: &str,
        port: &'a ExposedPort,
        definition: &'a ecs::RegisterTaskDefinitionRequest,
    ) -> Result<Self, Status> {
        let maps = |one: &&ecs::ContainerDefinition| {
            (port.container.is_empty() || port.container == one.name())
                && one.port_mappings.iter().any(|it| it.container_port() == port.container_port)
        };
        let container = definition.container_definitions.iter().find(maps).ok_or_else(|| {
            invalid_settings(format!(
                "task definition {} has no port mapping for port {}: add one to `portMappings`, or expose another port",
                definition.family(),
port.container_port
            ))
        })?;
        let protocol = if is_plain(port) { port.protocol.as_str() } else { "HTTP" };
        let target_type =
            if definition.network_mode() == ecs::NetworkMode::Awsvpc { "ip" } else { "instance" };
        let name = if port.name.is_empty() { port_name(service, port.port) } else { explicit(&port.name) };
        let names = [name.clone(), unique_name(&format!("{name}-v2"))];
        Ok(Self { port, names, container: container.name(), protocol, target_type })
    }

    /// Returns whether a target group has a name used for this port: one of `names`, or the name of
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
        is_plain(self.port)
            || self.port.health_check_path.is_empty()
            || group.health_check_path() == self.port.health_check_path
    }

    pub(super) async fn set_health_path(
        &self,
        steps: &Steps,
        group: &elb::TargetGroup,
    ) -> Result<(), Status> {
        if self.has_health_path(group) {
            return Ok(());
        }
        let alternate = find(steps, &unique_name(&format!("{}-b", group.target_group_name()))).await?;
        for one in alternate.iter().chain([group]) {
            let request = elb::ModifyTargetGroupRequest {
                target_group_arn: one.target_group_arn.clone(),
                health_check_path: Some(self.port.health_check_path.clone()),
                ..Default::default()
            };
            steps.call(request).await?;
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
            container_port: Some(self.port.container_port),
            ..before
                .iter()
                .find(|one| one.target_group_arn == group.target_group_arn)
                .cloned()
                .unwrap_or_default()
        }
    }

    /// Creates the target group, unless an earlier request left a suitable one. `own` has those of the port's load balancer.
    pub(super) async fn create(
        &self,
        steps: &Steps,
        own: &[elb::TargetGroup],
    ) -> Result<elb::TargetGroup, Status> {
        for name in &self.names {
            let found = find(steps, name).await?;
            // A name that the user chose can belong to anything.
            if let Some(found) = found.as_ref().filter(|it| !self.port.name.is_empty() && !own.contains(it)) {
                let resource_arns = vec![found.target_group_arn().to_owned()];
                let described =
                    steps.call(elb::DescribeTagsRequest { resource_arns }).await?.tag_descriptions;
                if !described.iter().any(|it| it.tags.contains(&service_tag(steps, self.port))) {
                    return Err(rejected(format!(
                        "a target group named {name} already exists: choose another name"
                    )));
                }
            }
            match found {
                Some(found) if self.is_compatible(&found) => return Ok(found),
                Some(found) if !found.load_balancer_arns.is_empty() => continue,
                Some(unused) => delete(steps, &unused).await?,
                None => {}
            }
            return self.create_as(steps, name).await;
        }
        Err(rejected(format!(
            "the target groups {} are in use with other settings",
            self.names.join(" and ")
        )))
    }

    async fn create_as(&self, steps: &Steps, name: &str) -> Result<elb::TargetGroup, Status> {
        let request = elb::CreateTargetGroupRequest {
            name: Some(name.to_owned()),
            protocol: Some(self.protocol.to_owned()),
            port: Some(self.port.container_port),
            target_type: Some(self.target_type.to_owned()),
            health_check_interval_seconds: Some(10),
            healthy_threshold_count: Some(2),
            matcher: (!is_plain(self.port))
                .then(|| elb::Matcher { http_code: Some("200-499".to_owned()), grpc_code: None }),
            health_check_path: given(&self.port.health_check_path).filter(|_| !is_plain(self.port)),
            vpc_id: given(&self.port.vpc_id),
            tags: [vec![service_tag(steps, self.port)], steps.cluster_tag()].concat(),
            ..Default::default()
        };
        let group = steps.call(request).await?.target_groups.pop().unwrap_or_default();
        if is_plain(self.port) {
            let key = Some("deregistration_delay.timeout_seconds".to_owned());
            let attributes = vec![elb::Attribute { key, value: Some(DEREGISTRATION_DELAY_S.to_owned()) }];
            let target_group_arn = group.target_group_arn.clone();
            steps.call(elb::ModifyTargetGroupAttributesRequest { target_group_arn, attributes }).await?;
        }
        Ok(group)
    }
}

async fn find(steps: &Steps, name: &str) -> Result<Option<elb::TargetGroup>, Status> {
    let request = elb::DescribeTargetGroupsRequest { names: vec![name.to_owned()], ..Default::default() };
    match steps.call(request).await {
        Err(failure) if is(&failure, "TargetGroupNotFound") => Ok(None),
        found => Ok(found?.target_groups.pop()),
    }
}

pub(super) async fn delete(steps: &Steps, group: &elb::TargetGroup) -> Result<(), Status> {
    steps
        .call(elb::DeleteTargetGroupRequest { target_group_arn: group.target_group_arn.clone() })
        .await
        .map(drop)
}
