//! `berth service create --port 8080 --expose 80`: creates a dedicated load balancer for a new service.

use berth_proto::ecs::v1::{
    CreateServiceRequest, DescribeTaskDefinitionRequest, LoadBalancer as Behind, NetworkMode, TaskDefinition,
};
use berth_proto::elb::v2::{
    Action, CreateListenerRequest, CreateLoadBalancerRequest, CreateTargetGroupRequest,
    DescribeListenersRequest, DescribeLoadBalancersRequest, LoadBalancer, Matcher,
};
use clap::Args;

use crate::cmd::load_balancer::delete;
use crate::context::Session;
use crate::failure::Failure;
use crate::owner;
use crate::view::load_balancer::address;

/// The default health check grace period of an exposed service. `berth up` has the same default.
pub(in crate::cmd) const GRACE_PERIOD_SECONDS: i32 = 120;

/// The options that put a new service behind a load balancer
#[derive(Debug, Args)]
pub(in crate::cmd) struct Expose {
    /// Create a load balancer that listens on this port on every proxy host
    #[arg(long, value_name = "PORT", requires = "port", value_parser = clap::value_parser!(u16).range(1..))]
    expose: Option<u16>,
    /// Container port that receives the requests
    #[arg(long, value_name = "PORT", requires = "expose", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Health check path; any response except a server error counts as healthy
    #[arg(long, value_name = "PATH", requires = "expose", default_value = "/")]
    health_path: String,
}

/// The load balancer of an exposed service.
pub(in crate::cmd) struct Exposed {
    balancer: LoadBalancer,
    is_new: bool,
    /// The URL at which the service is reachable.
    pub(in crate::cmd) address: String,
}

// === impl Expose ===

impl Expose {
    /// Creates the load balancer, its target group and its listener, and adds them to `request`. Returns `None` without
    /// `--expose`.
    pub(in crate::cmd) async fn prepare(
        &self,
        session: &Session,
        request: &mut CreateServiceRequest,
    ) -> Result<Option<Exposed>, Failure> {
        let (Some(port), Some(expose)) = (self.port, self.expose) else { return Ok(None) };
        let requested = DescribeTaskDefinitionRequest {
            task_definition: request.task_definition.clone(),
            ..DescribeTaskDefinitionRequest::default()
        };
        let definition = session.client.call(requested).await?.task_definition.unwrap_or_default();
        let container = container(&definition, port)?;
        let has_address = definition.network_mode() == NetworkMode::Awsvpc;
        let name = name(request.service_name());
        let protocol = "HTTP";
        let group = CreateTargetGroupRequest {
            name: Some(name.clone()),
            protocol: Some(protocol.to_owned()),
            port: Some(port.into()),
            target_type: Some(if has_address { "ip" } else { "instance" }.to_owned()),
            health_check_path: Some(self.health_path.clone()),
            health_check_interval_seconds: Some(10),
            healthy_threshold_count: Some(2),
            matcher: Some(Matcher { http_code: Some("200-499".to_owned()), grpc_code: None }),
            tags: owner::elb(session),
            ..CreateTargetGroupRequest::default()
        };
        let made = session.client.call(group).await?.target_groups;
        let group = made.into_iter().next().and_then(|group| group.target_group_arn);
        let balancer = CreateLoadBalancerRequest {
            name: Some(name),
            tags: owner::elb(session),
            ..CreateLoadBalancerRequest::default()
        };
        let balancer = crate::cmd::load_balancer::dualstack::create(session, balancer).await?;
        let forward = Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: group.clone(),
            ..Action::default()
        };
        let arn = balancer.load_balancer_arn.clone();
        let requested = DescribeListenersRequest { load_balancer_arn: arn.clone(), ..Default::default() };
        // A load balancer that already has listeners existed before, so `undo` must not delete it.
        let is_new = session.client.call(requested).await?.listeners.is_empty();
        let made = Exposed { balancer, is_new, address: String::new() };
        let listener = CreateListenerRequest {
            load_balancer_arn: arn.clone(),
            protocol: Some(protocol.to_owned()),
            port: Some(expose.into()),
            default_actions: vec![forward],
            tags: owner::elb(session),
            ..CreateListenerRequest::default()
        };
        if let Err(failure) = session.client.call(listener).await {
            // Creating the listener failed, most likely because the port is already in use. Undo what was created so
            // far.
            made.roll_back(session).await;
            return Err(failure);
        }
        request.health_check_grace_period_seconds.get_or_insert(GRACE_PERIOD_SECONDS);
        request.load_balancers.push(Behind {
            target_group_arn: group,
            container_name: Some(container),
            container_port: Some(port.into()),
            ..Behind::default()
        });
        // Describe the load balancer again: adding the listener may have given it a virtual IP.
        let requested = DescribeLoadBalancersRequest {
            load_balancer_arns: arn.into_iter().collect(),
            ..DescribeLoadBalancersRequest::default()
        };
        let found = session.client.call(requested).await?.load_balancers;
        let port = if expose == 80 { String::new() } else { format!(":{expose}") };
        let host = found.first().map(address).unwrap_or_default();
        let address = format!("http://{host}{port}/");
        Ok(Some(Exposed { address, ..made }))
    }
}

// === impl Exposed ===

impl Exposed {
    /// Deletes the load balancer after the service could not be created, unless the load balancer existed before.
    pub(super) async fn roll_back(&self, session: &Session) {
        if self.is_new {
            let _ = delete(&session.client, &self.balancer).await;
        }
    }
}

/// Returns the name of the container that has a port mapping for `port`.
fn container(definition: &TaskDefinition, port: u16) -> Result<String, Failure> {
    let listens = definition.container_definitions.iter().find(|container| {
        container.port_mappings.iter().any(|mapping| mapping.container_port == Some(port.into()))
    });
    listens.map(|container| container.name().to_owned()).ok_or_else(|| {
        let family = definition.family();
        Failure::usage(format!("no container of task definition {family} has a port mapping for port {port}"))
            .hint("add one to `portMappings`, or name another port")
    })
}

/// The maximum length of a load balancer's name.
const NAME_LENGTH: usize = 32;

/// Converts a service name to a valid load balancer name: letters, digits and hyphens, with no hyphen at either end.
fn name(service: &str) -> String {
    if service.len() > NAME_LENGTH {
        return unique_name(service);
    }
    plain(service).trim_matches('-').to_owned()
}

fn plain(text: &str) -> String {
    text.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect()
}

/// Converts any text to a valid load balancer name. A text that is too long or invalid gets a hash suffix, so that
/// different texts get different names.
pub(in crate::cmd) fn unique_name(text: &str) -> String {
    let plain = plain(text);
    if plain == text && text.len() <= NAME_LENGTH && text.trim_matches('-') == text {
        return plain;
    }
    let sum = berth_process::backup::checksum(text.as_bytes());
    let begin: String = plain.trim_start_matches('-').chars().take(NAME_LENGTH - 9).collect();
    format!("{begin}-{}", &sum[..8]).trim_start_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_balancer_is_named_after_its_service() {
        assert_eq!(name("web_api"), "web-api");
        let long = |end: &str| name(&format!("{}{end}", "a".repeat(40)));
        assert!(long("b").len() <= 32 && long("b") != long("c"), "another service has another");
    }
}
