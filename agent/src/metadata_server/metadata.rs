//! Renders version 4 of the task metadata. Version 3 clients get the same document, and read only a subset of it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_proto::AwsName as _;
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ec2::ipv6;
use berth_types::ec2::network::{format_mac_address, host_name, mac_address_for};
use berth_types::ecs::task::step::{Health, Stage};
use futures::future::join_all;
use serde_json::{Value, json};

use super::json::time;
use super::server::Server;
use crate::controllers::request;
use crate::engine::TaskSnapshot;
use crate::logs::options;
use crate::network::GATEWAY;
use crate::runtime::Details;
use crate::task::container::pairs;
use crate::task::{Container, unix_ms};
use crate::{arn, pause};

/// The number of CPU units in one vCPU.
const UNITS_PER_VCPU: f64 = 1_024.0;

// === impl Server ===

impl Server {
    /// Returns the metadata document of a task.
    pub(super) async fn task(&self, task: &TaskSnapshot) -> Value {
        let containers = (0..task.containers.len()).map(|at| self.container(task, at));
        let mut containers = join_all(containers).await;
        containers.extend(self.pause(task).await);
        let (desired, report) = (&task.desired, &task.report);
        let definition = &desired.definition;
        let moment = |at: &Option<prost_types::Timestamp>| time(at.as_ref().map(unix_ms));
        let limits = json!({
            "CPU": definition.cpu_units.map(|units| f64::from(units) / UNITS_PER_VCPU),
            "Memory": definition.memory_mib,
        });
        let has_limits = definition.cpu_units.is_some() || definition.memory_mib.is_some();
        json!({
            "Cluster": arn::cluster(&desired.arn).unwrap_or_else(|| desired.cluster.clone()),
            "TaskARN": desired.arn,
            "Family": definition.message.family(),
            "Revision": definition.message.revision().to_string(),
            "DesiredStatus": if desired.stopped { "STOPPED" } else { "RUNNING" },
            "KnownStatus": report.last_status,
            "Limits": has_limits.then_some(limits),
            "PullStartedAt": moment(&report.pull_started_at),
            "PullStoppedAt": moment(&report.pull_stopped_at),
            "ExecutionStoppedAt": moment(&report.execution_stopped_at),
            "AvailabilityZone": Some(&self.parts.zone).filter(|zone| !zone.is_empty()),
            "LaunchType": desired.launch_type(),
            "ServiceName": desired.group.strip_prefix("service:"),
            "Group": Some(&desired.group).filter(|group| !group.is_empty()),
            "FaultInjectionEnabled": definition.message.enable_fault_injection(),
            "Containers": containers,
        })
    }

    /// Returns the metadata document of a task, with the tags of the task and of its container instance.
    pub(super) async fn task_with_tags(&self, task: &TaskSnapshot) -> Value {
        let mut document = self.task(task).await;
        match self.tags(task).await {
            Ok(tags) => {
                document["TaskTags"] = tags_of(&tags.task_tags);
                document["ContainerInstanceTags"] = tags_of(&tags.container_instance_tags);
            }
            Err(message) => {
                document["Errors"] = json!([{
                    "ErrorField": "TaskTags",
                    "ErrorCode": "ServerException",
                    "ErrorMessage": message,
                    "StatusCode": 503,
                    "ResourceARN": task.desired.arn,
                }]);
            }
        }
        document
    }

    async fn tags(&self, task: &TaskSnapshot) -> Result<wire::GetTaskTagsResponse, String> {
        let mut client = self.parts.controllers.client().ok_or("no controller is reachable")?;
        let question = wire::GetTaskTagsRequest {
            container_instance_id: self.parts.instance_id.clone(),
            task_id: task.desired.id.clone(),
        };
        let response = client.get_task_tags(request(question)).await;
        response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
    }

    /// Returns the metadata of the task's pause container, which holds the namespaces that its other containers share.
    async fn pause(&self, task: &TaskSnapshot) -> Option<Value> {
        let id = self.parts.pauses.runtime_id(&task.desired.id)?;
        let has_address = !task.report.address.is_empty();
        let (name, kind) =
            if has_address { (pause::NETWORK, "CNI_PAUSE") } else { (pause::NAMESPACE, "NAMESPACE_PAUSE") };
        let details = self.parts.runtime.describe(&id).await.ok().flatten().unwrap_or_default();
        Some(json!({
            "DockerId": id,
            "Name": name,
            "DockerName": details.name,
            "ImageID": details.image_id,
            "Labels": details.labels,
            "DesiredStatus": "RESOURCES_PROVISIONED",
            "KnownStatus": "RESOURCES_PROVISIONED",
            "Limits": { "CPU": 0, "Memory": 0 },
            "CreatedAt": details.created_at,
            "Type": kind,
            "Networks": self.interface(task),
        }))
    }

    /// Returns the `Networks` metadata that all containers of an `awsvpc` task share, or `None` if the task has no IP
    /// address.
    fn interface(&self, task: &TaskSnapshot) -> Option<Value> {
        let address: Ipv4Addr = task.report.address.parse().ok()?;
        let subnet =
            task.desired.interface.as_ref().filter(|interface| interface.address == task.report.address);
        let block = subnet.map(|interface| interface.subnet_cidr.clone());
        let block = block.or_else(|| self.parts.network.as_ref()?.block());
        let mut network = json!({
            "NetworkMode": "awsvpc",
            "IPv4Addresses": [address],
            "AttachmentIndex": 0,
            "MACAddress": format_mac_address(mac_address_for(address)),
            "IPv4SubnetCIDRBlock": block,
            "PrivateDNSName": host_name(address),
            "SubnetGatewayIpv4Address": format!("{GATEWAY}/32"),
        });
        if let Some(cidr) =
            task.desired.interface.as_ref().and_then(|interface| interface.ipv6_cidr.parse().ok())
        {
            network["IPv6Addresses"] = json!([ipv6::address(cidr, address)]);
            network["IPv6SubnetCIDRBlock"] = json!(format!("{cidr}"));
        }
        Some(json!([network]))
    }

    /// Returns the metadata document of the task's container at index `at`.
    pub(super) async fn container(&self, task: &TaskSnapshot, at: usize) -> Value {
        let container = &task.containers[at];
        let details = match &container.runtime_id {
            // If the container runtime fails to respond, omit the fields that only it can provide.
            Some(id) => self.parts.runtime.describe(id).await.ok().flatten(),
            None => None,
        };
        let mut document = render(task, at, container, details.unwrap_or_default());
        if let Some(interface) = self.interface(task) {
            document["Networks"] = interface;
        }
        document
    }
}

fn render(task: &TaskSnapshot, at: usize, container: &Container, details: Details) -> Value {
    let definition = &task.desired.definition.containers[at];
    let known = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let health = definition.health_check.as_ref().map(|_| {
        json!({
            "status": health_status(container.observed.health),
            "statusSince": details.health.as_ref().and_then(|health| health.since.clone()),
            "exitCode": details.health.as_ref().and_then(|health| health.exit_code),
            "output": details.health.as_ref().and_then(|health| health.output.clone()),
        })
    });
    let log = definition.log_configuration.as_ref();
    let is_waited_for = !task.desired.stopped && container.observed.stage != Stage::Stopped;
    json!({
        "DockerId": container.runtime_id,
        "Name": definition.name(),
        "DockerName": known(&details.name),
        "Image": definition.image(),
        "ImageID": known(&details.image_id),
        "Ports": (!container.network_bindings.is_empty()).then(|| ports(&container.network_bindings)),
        "Labels": (!details.labels.is_empty()).then_some(&details.labels),
        "DesiredStatus": if is_waited_for { "RUNNING" } else { "STOPPED" },
        "KnownStatus": known_status(container.observed.stage),
        "ExitCode": container.observed.exit_code.or(container.last_exit_code),
        "Limits": { "CPU": definition.cpu(), "Memory": definition.memory },
        "CreatedAt": known(&details.created_at),
        "StartedAt": time(container.observed.started_at_ms),
        "FinishedAt": time(container.observed.exited_at_ms.filter(|_| container.observed.stage == Stage::Stopped)),
        "Type": "NORMAL",
        "Health": health,
        "Volumes": (!details.mounts.is_empty()).then(|| mounts(&details.mounts)),
        "LogDriver": log.map(|log| log.log_driver().aws_name()),
        "LogOptions": log.map(|log| {
            log_options(log, (&task.desired.id, definition.name()), container.runtime_id.as_deref())
        }),
        "ContainerARN": arn::container(&task.desired.arn, definition.name()),
        "Networks": networks(&details),
        "RestartCount": definition.restart_policy.as_ref().filter(|policy| policy.enabled()).map(|_| container.restarts),
    })
}

/// Returns a container's log options as ECS reports them, with `awslogs-stream` in place of `awslogs-stream-prefix`.
/// Tracers and collectors include the stream name in their telemetry, and some fail without it.
fn log_options(
    log: &ecs::LogConfiguration,
    (task_id, container): (&str, &str),
    runtime_id: Option<&str>,
) -> BTreeMap<String, String> {
    let mut options = log.options.clone();
    if log.log_driver() == ecs::LogDriver::Awslogs {
        let stream = options::stream(task_id, container, &options).or_else(|| runtime_id.map(str::to_owned));
        options.remove("awslogs-stream-prefix");
        options.extend(stream.map(|stream| ("awslogs-stream".to_owned(), stream)));
    }
    options
}

fn ports(bindings: &[ecs::NetworkBinding]) -> Value {
    // In task metadata, unlike in its API, ECS lists each port of a range separately.
    let ports = |binding: &ecs::NetworkBinding| {
        let (protocol, host_ip) = (binding.protocol().aws_name(), binding.bind_ip.clone());
        pairs(binding).map(move |(inside, host)| {
            json!({ "ContainerPort": inside, "Protocol": protocol, "HostPort": host, "HostIp": host_ip })
        })
    };
    bindings.iter().flat_map(ports).collect()
}

fn mounts(mounts: &BTreeMap<String, String>) -> Value {
    mounts.iter().map(|(inside, source)| json!({ "Source": source, "Destination": inside })).collect()
}

fn networks(details: &Details) -> Value {
    let network = |(mode, network): (&String, &crate::runtime::Network)| {
        json!({
            "NetworkMode": mode,
            "IPv4Addresses": (!network.ipv4.is_empty()).then_some(&network.ipv4),
            "IPv6Addresses": (!network.ipv6.is_empty()).then_some(&network.ipv6),
            "MACAddress": Some(&network.mac).filter(|mac| !mac.is_empty()),
        })
    };
    details.networks.iter().map(network).collect()
}

fn tags_of(tags: &[ecs::Tag]) -> Value {
    tags.iter()
        .map(|tag| (tag.key().to_owned(), Value::from(tag.value())))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

fn known_status(stage: Stage) -> &'static str {
    match stage {
        Stage::Waiting => "NONE",
        Stage::Pulled => "PULLED",
        Stage::Created => "CREATED",
        Stage::Running => "RUNNING",
        Stage::Stopped => "STOPPED",
    }
}

fn health_status(health: Health) -> &'static str {
    match health {
        Health::Healthy => "HEALTHY",
        Health::Unhealthy => "UNHEALTHY",
        Health::Unknown => "UNKNOWN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_options_contain_the_stream_name_instead_of_its_prefix() {
        let reported = |driver: ecs::LogDriver, prefix: &str| {
            let options = [("awslogs-group", "/ecs/web"), ("awslogs-stream-prefix", prefix)];
            let options = options.into_iter().filter(|(_, value)| !value.is_empty());
            let log = ecs::LogConfiguration {
                log_driver: Some(driver.into()),
                options: options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                secret_options: Vec::new(),
            };
            log_options(&log, ("t1", "web"), Some("d0c")).get("awslogs-stream").cloned()
        };
        assert_eq!(reported(ecs::LogDriver::Awslogs, "s").as_deref(), Some("s/web/t1"));
        assert_eq!(reported(ecs::LogDriver::Awslogs, "").as_deref(), Some("d0c"));
        assert_eq!(reported(ecs::LogDriver::Syslog, "s"), None);
    }
}
