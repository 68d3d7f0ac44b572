//! ARNs: how a resource is named to the outside, and how a name that came from there is read.
//!
//! Source: ECS developer guide, "Account settings", long ARN format (the only one issued since April 2021).

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::core::id::{
    ClusterName, DeploymentId, InstanceId, ServiceDeploymentId, ServiceKey, TaskDefinitionKey, TaskId,
};

/// What stands in every ARN of this deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// `aws` unless configured otherwise.
    pub partition: String,
    /// `us-east-1` unless configured otherwise.
    pub region: String,
    /// Twelve digits; `000000000000` unless configured otherwise.
    pub account: String,
}

impl Default for Scope {
    fn default() -> Self {
        Self { partition: "aws".into(), region: "us-east-1".into(), account: "000000000000".into() }
    }
}

// === impl Scope ===

impl Scope {
    fn arn(&self, resource: impl Display) -> String {
        format!("arn:{}:ecs:{}:{}:{resource}", self.partition, self.region, self.account)
    }

    /// ARN of a cluster.
    pub fn cluster(&self, name: &ClusterName) -> String {
        self.arn(format_args!("cluster/{name}"))
    }

    /// ARN of a service, or of the managed daemon that owns it.
    pub fn service(&self, key: &ServiceKey) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}/{}/{name}", key.cluster))
    }

    /// ARN of a task.
    pub fn task(&self, cluster: &ClusterName, id: TaskId) -> String {
        self.arn(format_args!("task/{cluster}/{id}"))
    }

    /// ARN of a container of a task. The last part is derived from the task and the container's name, so that it is
    /// the same whoever computes it.
    pub fn container(&self, cluster: &ClusterName, task: TaskId, container: &str) -> String {
        let number = task.number() ^ fnv128(container.as_bytes());
        self.arn(format_args!("container/{cluster}/{task}/{}", uuid(number)))
    }

    /// ARN of a service deployment.
    pub fn service_deployment(&self, key: &ServiceKey, id: ServiceDeploymentId) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}-deployment/{}/{name}/{id}", key.cluster))
    }

    /// ARN of a service revision, which has the number of its deployment.
    pub fn service_revision(&self, key: &ServiceKey, id: DeploymentId) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}-revision/{}/{name}/{}", key.cluster, id.number()))
    }

    /// ARN of a task set.
    pub fn task_set(&self, key: &ServiceKey, id: DeploymentId) -> String {
        self.arn(format_args!("task-set/{}/{}/{id}", key.cluster, key.name))
    }

    /// ARN of a container instance.
    pub fn container_instance(&self, cluster: &ClusterName, id: InstanceId) -> String {
        self.arn(format_args!("container-instance/{cluster}/{id}"))
    }

    /// ARN of a capacity provider.
    pub fn capacity_provider(&self, name: &str) -> String {
        self.arn(format_args!("capacity-provider/{name}"))
    }

    /// ARN of a gateway, or of a route of one.
    pub fn gateway(&self, resource: impl Display) -> String {
        self.arn(resource)
    }

    /// ARN of something of the load balancers.
    pub fn elb(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:elasticloadbalancing:{region}:{account}:{resource}")
    }

    /// ARN of the authority that issues the certificates of this deployment, as AWS has them for private ones.
    pub fn authority(&self) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:acm-pca:{region}:{account}:certificate-authority/berth")
    }

    /// ARN of a namespace of Cloud Map, or of a name in one.
    pub fn discovery(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:servicediscovery:{region}:{account}:{resource}")
    }

    /// ARN of a service that scales by itself.
    pub fn scalable_target(&self, id: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:application-autoscaling:{region}:{account}:scalable-target/{id}")
    }

    /// ARN of a policy or a scheduled action of such a service.
    pub fn autoscaling(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:autoscaling:{region}:{account}:{resource}")
    }

    /// ARN of an application of CodeDeploy, or of a group of one.
    pub fn codedeploy(&self, resource: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:codedeploy:{region}:{account}:{resource}")
    }

    /// ARN of an alarm.
    pub fn alarm(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:cloudwatch:{region}:{account}:alarm:{name}")
    }

    /// ARN of a rule that mutes alarms.
    pub fn alarm_mute_rule(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:cloudwatch:{region}:{account}:alarm-mute-rule:{name}")
    }

    /// ARN of a parameter of the Systems Manager.
    pub fn parameter(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:ssm:{region}:{account}:parameter/{}", name.trim_start_matches('/'))
    }

    /// ARN of a log group.
    pub fn log_group(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:logs:{region}:{account}:log-group:{name}")
    }

    /// ARN of a role, whose path begins and ends with a slash.
    pub fn role(&self, path: &str, name: &str) -> String {
        format!("arn:{}:iam::{}:role{path}{name}", self.partition, self.account)
    }

    /// ARN of an identity provider, by its URL without the scheme.
    pub fn identity_provider(&self, place: &str) -> String {
        format!("arn:{}:iam::{}:oidc-provider/{place}", self.partition, self.account)
    }

    /// Whether a reference can mean something of this region and account: a name does, an ARN has to say so. What has its
    /// name here is something else.
    pub fn check(&self, reference: &str) -> Result<(), Elsewhere> {
        match parts_of(reference) {
            Some((region, _)) if region != self.region => Err(Elsewhere::Region),
            Some((_, account)) if account != self.account => Err(Elsewhere::Account),
            _ => Ok(()),
        }
    }

    /// ARN of a revision of a task definition.
    pub fn task_definition(&self, key: &TaskDefinitionKey) -> String {
        match key.family.daemon() {
            Some(family) => self.arn(format_args!("daemon-task-definition/{family}:{}", key.revision)),
            None => self.arn(format_args!("task-definition/{key}")),
        }
    }
}

/// `service` or `daemon`, and the name that users know.
pub(crate) fn kind_and_name(key: &ServiceKey) -> (&'static str, &str) {
    key.name.daemon().map_or_else(|| ("service", key.name.as_str()), |name| ("daemon", name))
}

/// A number in the shape of a UUID.
pub fn uuid(number: u128) -> String {
    let hex = format!("{number:032x}");
    let (a, b, c, d, e) = (&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]);
    format!("{a}-{b}-{c}-{d}-{e}")
}

/// The resource part of an ARN of this kind (`cluster`, `service`, …), or the text itself when it is a short name.
///
/// `short_name("service", "arn:aws:ecs:r:a:service/c/web")` is `Ok("c/web")`. An ARN of another kind is an error.
pub fn resource_part<'a>(kind: &str, text: &'a str) -> Result<&'a str, NotThisKind> {
    if !text.starts_with("arn:") {
        return Ok(text);
    }
    text.splitn(6, ':')
        .nth(5)
        .and_then(|resource| resource.strip_prefix(kind))
        .and_then(|rest| rest.strip_prefix('/'))
        .ok_or(NotThisKind)
}

/// The last segment of a name that may be an ARN: `web` of `service/c/web`.
pub fn short_name<'a>(kind: &str, text: &'a str) -> Result<&'a str, NotThisKind> {
    resource_part(kind, text).map(|part| part.rsplit('/').next().unwrap_or(part))
}

/// The region that an ARN names; none for a short name.
pub fn region_of(text: &str) -> Option<&str> {
    parts_of(text).map(|(region, _)| region)
}

/// The region and the account that an ARN names, empty where it ends before them.
fn parts_of(text: &str) -> Option<(&str, &str)> {
    let mut parts = text.strip_prefix("arn:")?.split(':').skip(2);
    Some((parts.next().unwrap_or_default(), parts.next().unwrap_or_default()))
}

/// The ARN is of something that is not here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Elsewhere {
    /// It is in another region.
    #[error("Invalid Region in ARN")]
    Region,
    /// It is somebody else's.
    #[error("Invalid Account in ARN")]
    Account,
}

/// The text is an ARN of another kind of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ARN is for a different resource type")]
pub struct NotThisKind;

/// FNV-1a over 128 bits: spreads container names over ids without a cryptographic need.
pub fn fnv128(bytes: &[u8]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    fnv128_from(BASIS, bytes)
}

/// Continues a hash with more bytes.
pub(crate) fn fnv128_from(hash: u128, bytes: &[u8]) -> u128 {
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    bytes.iter().fold(hash, |hash, byte| (hash ^ u128::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_short_names_and_arns() {
        let rows = [
            ("service", "web", Ok("web")),
            ("service", "arn:aws:ecs:us-east-1:000000000000:service/c/web", Ok("c/web")),
            ("task-definition", "arn:aws:ecs:us-east-1:000000000000:task-definition/web:3", Ok("web:3")),
            ("cluster", "arn:aws:ecs:us-east-1:000000000000:service/c/web", Err(NotThisKind)),
            ("cluster", "arn:aws:ecs", Err(NotThisKind)),
        ];
        for (kind, text, expected) in rows {
            assert_eq!(resource_part(kind, text), expected, "{kind} {text}");
        }
    }

    #[test]
    fn an_arn_is_of_the_region_and_the_account_that_it_names() {
        let rows = [
            ("web", Ok(())),
            ("arn:aws:ecs:us-east-1:000000000000:service/c/web", Ok(())),
            ("arn:aws:ecs:eu-west-1:000000000000:service/c/web", Err(Elsewhere::Region)),
            ("arn:aws:ecs:us-east-1:999988887777:service/c/web", Err(Elsewhere::Account)),
            ("arn:aws:ecs:us-east-1::service/c/web", Err(Elsewhere::Account)),
            ("arn:aws:ecs", Err(Elsewhere::Region)),
        ];
        for (text, expected) in rows {
            assert_eq!(Scope::default().check(text), expected, "{text}");
        }
    }

    #[test]
    fn container_arns_differ_by_name_and_stay_the_same() {
        let scope = Scope::default();
        let cluster = ClusterName::new("c");
        let web = scope.container(&cluster, TaskId::new(7), "web");
        assert_ne!(web, scope.container(&cluster, TaskId::new(7), "log"));
        assert_eq!(web, scope.container(&cluster, TaskId::new(7), "web"));
    }
}
