//! Formats and parses ARNs.
//!
//! Source: ECS developer guide, "Account settings", long ARN format (the only one issued since April 2021).

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::core::id::{
    ClusterName, DeploymentId, InstanceId, ServiceDeploymentId, ServiceKey, TaskDefinitionKey, TaskId,
};

/// The partition, region and account that appear in ARNs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The AWS partition; `aws` by default.
    pub partition: String,
    /// The region; `us-east-1` by default.
    pub region: String,
    /// The twelve-digit account id; `000000000000` by default.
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

    /// Returns the ARN of a cluster.
    pub fn cluster(&self, name: &ClusterName) -> String {
        self.arn(format_args!("cluster/{name}"))
    }

    /// Returns the ARN of a service, or of the managed daemon that owns the service.
    pub fn service(&self, key: &ServiceKey) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}/{}/{name}", key.cluster))
    }

    /// Returns the ARN of a task.
    pub fn task(&self, cluster: &ClusterName, id: TaskId) -> String {
        self.arn(format_args!("task/{cluster}/{id}"))
    }

    /// Returns the ARN of a task's container. Its last part is derived from the task id and the container name, so that
    /// every process computes the same ARN.
    pub fn container(&self, cluster: &ClusterName, task: TaskId, container: &str) -> String {
        let number = task.number() ^ fnv128(container.as_bytes());
        self.arn(format_args!("container/{cluster}/{task}/{}", uuid(number)))
    }

    /// Returns the ARN of a service deployment.
    pub fn service_deployment(&self, key: &ServiceKey, id: ServiceDeploymentId) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}-deployment/{}/{name}/{id}", key.cluster))
    }

    /// Returns the ARN of a service revision, which ends with the number of its deployment.
    pub fn service_revision(&self, key: &ServiceKey, id: DeploymentId) -> String {
        let (kind, name) = kind_and_name(key);
        self.arn(format_args!("{kind}-revision/{}/{name}/{}", key.cluster, id.number()))
    }

    /// Returns the ARN of a task set.
    pub fn task_set(&self, key: &ServiceKey, id: DeploymentId) -> String {
        self.arn(format_args!("task-set/{}/{}/{id}", key.cluster, key.name))
    }

    /// Returns the ARN of a container instance.
    pub fn container_instance(&self, cluster: &ClusterName, id: InstanceId) -> String {
        self.arn(format_args!("container-instance/{cluster}/{id}"))
    }

    /// Returns the ARN of a capacity provider.
    pub fn capacity_provider(&self, name: &str) -> String {
        self.arn(format_args!("capacity-provider/{name}"))
    }

    /// Returns the ARN of a gateway or a gateway route.
    pub fn gateway(&self, resource: impl Display) -> String {
        self.arn(resource)
    }

    /// Returns the ARN of an Elastic Load Balancing resource.
    pub fn elb(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:elasticloadbalancing:{region}:{account}:{resource}")
    }

    /// Returns the ARN of the installation's CA, in the format of AWS Private CA.
    pub fn certificate_authority(&self) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:acm-pca:{region}:{account}:certificate-authority/berth")
    }

    /// Returns the ARN of a Cloud Map namespace or service.
    pub fn discovery(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:servicediscovery:{region}:{account}:{resource}")
    }

    /// Returns the ARN of an Application Auto Scaling scalable target.
    pub fn scalable_target(&self, id: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:application-autoscaling:{region}:{account}:scalable-target/{id}")
    }

    /// Returns the ARN of a scaling policy or a scheduled action.
    pub fn autoscaling(&self, resource: impl Display) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:autoscaling:{region}:{account}:{resource}")
    }

    /// Returns the ARN of a CodeDeploy application or deployment group.
    pub fn codedeploy(&self, resource: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:codedeploy:{region}:{account}:{resource}")
    }

    /// Returns the ARN of an alarm.
    pub fn alarm(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:cloudwatch:{region}:{account}:alarm:{name}")
    }

    /// Returns the ARN of an alarm mute rule.
    pub fn alarm_mute_rule(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:cloudwatch:{region}:{account}:alarm-mute-rule:{name}")
    }

    /// Returns the ARN of a Systems Manager parameter.
    pub fn parameter(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:ssm:{region}:{account}:parameter/{}", name.trim_start_matches('/'))
    }

    /// Returns the ARN of a log group.
    pub fn log_group(&self, name: &str) -> String {
        let (partition, region, account) = (&self.partition, &self.region, &self.account);
        format!("arn:{partition}:logs:{region}:{account}:log-group:{name}")
    }

    /// Returns the ARN of a role. `path` starts and ends with a slash.
    pub fn role(&self, path: &str, name: &str) -> String {
        format!("arn:{}:iam::{}:role{path}{name}", self.partition, self.account)
    }

    /// Returns the ARN of an OIDC identity provider. `place` is its URL without the scheme.
    pub fn identity_provider(&self, place: &str) -> String {
        format!("arn:{}:iam::{}:oidc-provider/{place}", self.partition, self.account)
    }

    /// Checks that `reference` is a plain name, or an ARN of this region and account. An ARN of another region or
    /// account never refers to a local resource, even if one has the same name.
    pub fn check(&self, reference: &str) -> Result<(), ForeignArn> {
        match parts_of(reference) {
            Some((region, _)) if region != self.region => Err(ForeignArn::Region),
            Some((_, account)) if account != self.account => Err(ForeignArn::Account),
            _ => Ok(()),
        }
    }

    /// Returns the ARN of a task definition revision.
    pub fn task_definition(&self, key: &TaskDefinitionKey) -> String {
        match key.family.daemon() {
            Some(family) => self.arn(format_args!("daemon-task-definition/{family}:{}", key.revision)),
            None => self.arn(format_args!("task-definition/{key}")),
        }
    }
}

/// Returns the resource type (`service` or `daemon`) and the user-visible name of a service.
pub fn kind_and_name(key: &ServiceKey) -> (&'static str, &str) {
    key.name.daemon().map_or_else(|| ("service", key.name.as_str()), |name| ("daemon", name))
}

/// Formats a number as a UUID.
pub fn uuid(number: u128) -> String {
    Uuid::from_u128(number).to_string()
}

/// Returns the part of an ARN after the resource type `kind` (`cluster`, `service`, …), or `text` itself if it is a
/// short name.
///
/// `resource_part("service", "arn:aws:ecs:r:a:service/c/web")` is `Ok("c/web")`. An ARN of another resource type is an
/// error.
pub fn resource_part<'a>(kind: &str, text: &'a str) -> Result<&'a str, WrongResourceType> {
    if !text.starts_with("arn:") {
        return Ok(text);
    }
    text.splitn(6, ':')
        .nth(5)
        .and_then(|resource| resource.strip_prefix(kind))
        .and_then(|rest| rest.strip_prefix('/'))
        .ok_or(WrongResourceType)
}

/// Returns the region of an ARN, or `None` for a short name.
pub fn region_of(text: &str) -> Option<&str> {
    parts_of(text).map(|(region, _)| region)
}

/// Returns the region and account of an ARN. Either is empty if the ARN ends before it.
fn parts_of(text: &str) -> Option<(&str, &str)> {
    let mut parts = text.strip_prefix("arn:")?.split(':').skip(2);
    Some((parts.next().unwrap_or_default(), parts.next().unwrap_or_default()))
}

/// The error for an ARN of another region or account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignArn {
    #[error("Invalid Region in ARN")]
    Region,
    #[error("Invalid Account in ARN")]
    Account,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ARN is for a different resource type")]
pub struct WrongResourceType;

/// Computes the 128-bit FNV-1a hash, which is not cryptographic. It derives ids from container names, for example.
pub fn fnv128(bytes: &[u8]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    fnv128_from(BASIS, bytes)
}

/// Continues an FNV-1a hash with more bytes.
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
            ("cluster", "arn:aws:ecs:us-east-1:000000000000:service/c/web", Err(WrongResourceType)),
            ("cluster", "arn:aws:ecs", Err(WrongResourceType)),
        ];
        for (kind, text, expected) in rows {
            assert_eq!(resource_part(kind, text), expected, "{kind} {text}");
        }
    }

    #[test]
    fn arns_of_another_region_or_account_are_rejected() {
        let rows = [
            ("web", Ok(())),
            ("arn:aws:ecs:us-east-1:000000000000:service/c/web", Ok(())),
            ("arn:aws:ecs:eu-west-1:000000000000:service/c/web", Err(ForeignArn::Region)),
            ("arn:aws:ecs:us-east-1:999988887777:service/c/web", Err(ForeignArn::Account)),
            ("arn:aws:ecs:us-east-1::service/c/web", Err(ForeignArn::Account)),
            ("arn:aws:ecs", Err(ForeignArn::Region)),
        ];
        for (text, expected) in rows {
            assert_eq!(Scope::default().check(text), expected, "{text}");
        }
    }

    #[test]
    fn container_arns_are_stable_and_differ_by_name() {
        let scope = Scope::default();
        let cluster = ClusterName::new("c");
        let web = scope.container(&cluster, TaskId::new(7), "web");
        assert_ne!(web, scope.container(&cluster, TaskId::new(7), "log"));
        assert_eq!(web, scope.container(&cluster, TaskId::new(7), "web"));
    }
}
