//! Builds the IAM resources that the permission declarations of several services share.
//!
//! References are resolved by the same functions that the handlers use, so a policy sees one canonical ARN however the
//! request spells it. A resource that does not exist gets the ARN that it would have. A reference that the handler will
//! reject resolves to `*`.

use berth_proto::ecs::v1 as ecs;
use berth_state::ec2::view::vpc::default_vpc_id;
use berth_state::ecs::view::name;
use berth_state::iam::view::owner;
use berth_state::s3::view as s3;
use berth_state::state::{Installation, State};
use berth_types::access::role_name;
use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskId};
use berth_types::core::tag::Tag;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::iam::preset::{CLUSTER_TAG, OWNER_KEY};
use berth_validation::secretsmanager as secrets;
use berth_validation::ssm::parameter as parameters;

use super::{Needs, Resource};

/// The condition key with the ARN of the cluster.
pub(crate) const CLUSTER: &str = "ecs:cluster";

/// Formats an ARN with the region and account of the given state.
pub(crate) fn arn(service: &str, resource: impl std::fmt::Display, view: &State) -> String {
    let scope = view.scope();
    format!("arn:{}:{service}:{}:{}:{resource}", scope.partition, scope.region, scope.account)
}

/// Returns the IAM resource for an S3 bucket, with its bucket policy.
pub(crate) fn bucket(name: &str, deployment: &Installation) -> Resource {
    let account = deployment.scope().account.as_str();
    let resource = Resource::new(s3::arn(name, deployment)).key("s3:ResourceAccount", account);
    let Ok(found) = deployment.s3().bucket(name) else { return resource };
    resource.tags(&found.settings.tags).policy(found.policy.as_ref())
}

/// Returns the IAM resource for an S3 object, with its tags and the policy of its bucket.
pub(crate) fn object(bucket_name: &str, key: &str, deployment: &Installation) -> Resource {
    let arn = s3::arn(&format!("{bucket_name}/{key}"), deployment);
    let found = deployment.s3().bucket(bucket_name).and_then(|bucket| bucket.object(key));
    let tags = found.into_iter().flat_map(|object| &object.attributes.tags);
    tags.fold(Resource { arn, ..bucket(bucket_name, deployment) }, |resource, (name, value)| {
        resource.add_key(&format!("s3:ExistingObjectTag/{name}"), Some(value))
    })
}

/// Returns ECS tags as key-value pairs.
pub(crate) fn pairs(tags: &[ecs::Tag]) -> impl Iterator<Item = (&str, &str)> {
    tags.iter().map(|tag| (tag.key(), tag.value()))
}

fn stored(tags: &[Tag]) -> impl Iterator<Item = (&str, &str)> {
    tags.iter().map(|tag| (tag.key.as_str(), tag.value.as_str()))
}

/// Returns the IAM resource for the cluster that a request names, or for `default` if it names none.
pub(crate) fn cluster(reference: &str, view: &State) -> Resource {
    let Ok(name) = name::cluster(Some(reference), view) else { return Resource::any() };
    let tags = view.active_cluster(&name).into_iter().flat_map(|cluster| pairs(&cluster.spec.tags));
    in_cluster(view.scope().cluster(&name), &name, view).tags(tags)
}

/// Returns an IAM resource with the `ecs:cluster` condition key set.
pub(crate) fn in_cluster(arn: String, cluster: &ClusterName, view: &State) -> Resource {
    Resource::new(arn).key(CLUSTER, view.scope().cluster(cluster))
}

/// Resolves a service name or ARN in a request to its `ServiceKey`.
pub(crate) fn service_key(cluster: &str, reference: &str, view: &State) -> Option<ServiceKey> {
    name::service(reference, &name::cluster(Some(cluster), view).ok()?, view).ok()
}

pub(crate) fn service(cluster: &str, reference: &str, view: &State) -> Resource {
    service_key(cluster, reference, view).map(|key| service_of(&key, view)).unwrap_or_default()
}

pub(crate) fn service_of(key: &ServiceKey, view: &State) -> Resource {
    let tags = view.service(key).into_iter().flat_map(|service| pairs(&service.spec.tags));
    let arn = view.scope().service(key);
    in_cluster(arn.clone(), &key.cluster, view).key("ecs:service", arn).tags(tags)
}

/// Resolves a task id or ARN in a request to its cluster and id.
pub(crate) fn task_id(cluster: &str, reference: &str, view: &State) -> Option<(ClusterName, TaskId)> {
    let cluster = name::cluster(Some(cluster), view).ok()?;
    let id = name::task(reference, &cluster, view).ok()?;
    Some((cluster, id))
}

pub(crate) fn task(cluster: &str, reference: &str, view: &State) -> Resource {
    task_id(cluster, reference, view).map(|(cluster, id)| task_of(&cluster, id, view)).unwrap_or_default()
}

/// Returns the IAM resource for a task. A task ARN does not identify its service or task definition, so the resource
/// also has the condition keys `ecs:service` and `ecs:task-definition`.
pub(crate) fn task_of(cluster: &ClusterName, id: TaskId, view: &State) -> Resource {
    let scope = view.scope();
    let Some(task) = view.task(id) else { return in_cluster(scope.task(cluster, id), cluster, view) };
    let resource = in_cluster(scope.task(&task.cluster, id), &task.cluster, view)
        .key("ecs:task-definition", scope.task_definition(&task.definition))
        .tags(stored(&task.tags));
    match task.service() {
        Some(service) => resource.key("ecs:service", scope.service(&service)),
        None => resource,
    }
}

pub(crate) fn instance(cluster: &str, reference: &str, view: &State) -> Resource {
    let Ok(cluster) = name::cluster(Some(cluster), view) else { return Resource::any() };
    name::instance(reference, &cluster, view).map(|id| instance_of(&cluster, id, view)).unwrap_or_default()
}

pub(crate) fn instance_of(cluster: &ClusterName, id: InstanceId, view: &State) -> Resource {
    let found = view.instance(id);
    let tags = found.into_iter().flat_map(|instance| pairs(&instance.spec.tags));
    in_cluster(view.instance_arn(id, cluster), found.map_or(cluster, |it| &it.cluster), view).tags(tags)
}

/// Returns the IAM resource for a task definition, given as `family`, `family:revision` or an ARN.
pub(crate) fn definition(reference: &str, view: &State) -> Resource {
    if let Ok(Some(found)) = name::task_definition(reference, view) {
        return definition_of(found, view);
    }
    match name::definition_reference(reference, view) {
        Ok(name::DefinitionReference::Exactly(key)) => Resource::new(view.scope().task_definition(&key)),
        Ok(name::DefinitionReference::Latest(family)) => any_revision(family.as_str(), view),
        Err(_) => Resource::any(),
    }
}

pub(crate) fn definition_of(definition: &TaskDefinition, view: &State) -> Resource {
    Resource::new(view.scope().task_definition(&definition.key)).tags(stored(&definition.tags))
}

/// Returns the IAM resource `family:*`, for a task definition whose revision number is not known yet.
pub(crate) fn any_revision(family: &str, view: &State) -> Resource {
    Resource::new(arn("ecs", format_args!("task-definition/{family}:*"), view))
}

/// Returns the IAM resource for a role, given as a name or an ARN.
pub(crate) fn role(reference: &str, deployment: &Installation) -> Resource {
    let name = role_name(reference);
    match deployment.role(name) {
        Some(role) => Resource::new(deployment.role_arn(role)).tags(&role.tags),
        None => Resource::new(deployment.scope().role("/", name)),
    }
}

/// Returns the IAM resource for a secret, given as a name, an ARN or a partial ARN.
pub(crate) fn secret(reference: &str, view: &State) -> Resource {
    match secrets::find(reference, view) {
        Ok(found) => {
            let arn = secrets::arn(found, view.scope());
            owned(&arn, &found.name, found.tags.get(CLUSTER_TAG), view)
                .tags(&found.tags)
                .policy(found.policy.as_ref())
                .add_key("secretsmanager:SecretId", Some(arn))
        }
        Err(_) => {
            let in_arn = reference.split_once(":secret:").filter(|(start, _)| start.starts_with("arn:"));
            new_secret(in_arn.map_or(reference, |(_, name)| name), view)
        }
    }
}

/// Returns the IAM resource for an ECR repository, with its tags and its policy.
pub(crate) fn repository(name: &str, view: &State) -> Resource {
    let resource = Resource::new(berth_state::ecr::view::arn(name, view));
    match view.ecr().repositories.get(name) {
        Some(found) => resource.tags(&found.resource_tags).policy(found.policy.as_ref()),
        None => resource,
    }
}

/// Returns the IAM resource for a new secret, whose ARN's random suffix is not known yet.
pub(crate) fn new_secret(name: &str, view: &State) -> Resource {
    owned(&arn("secretsmanager", format_args!("secret:{name}-??????"), view), name, None, view)
}

/// Returns the IAM resource for a secret or parameter, with the cluster that owns it.
fn owned(arn: &str, name: &str, tag: Option<&String>, view: &State) -> Resource {
    match owner::of(name, tag.map(String::as_str), view) {
        Some(cluster) => Resource::new(arn).key(OWNER_KEY, cluster),
        None => Resource::new(arn),
    }
}

/// Returns the IAM resource for an SSM parameter, given as a name or an ARN with an optional version or label.
pub(crate) fn parameter(reference: &str, view: &State) -> Resource {
    let selected = || parameters::find(reference.rsplit_once(':')?.0, view);
    match parameters::find(reference, view).or_else(selected) {
        Some(found) => {
            owned(&view.scope().parameter(&found.name), &found.name, found.tags.get(CLUSTER_TAG), view)
                .tags(&found.tags)
        }
        None => {
            if let Some(name) = berth_types::ec2::image::public_name(reference) {
                return Resource::new(public_parameter(name, view));
            }
            let in_arn = reference.split_once(":parameter/").filter(|(start, _)| start.starts_with("arn:"));
            let name = in_arn.map_or(reference, |(_, name)| name);
            owned(&view.scope().parameter(name.split(':').next().unwrap_or(name)), name, None, view)
        }
    }
}

/// Returns the ARN of one of AWS's public SSM parameters. These ARNs have no account id.
pub(crate) fn public_parameter(name: &str, view: &State) -> String {
    format!("arn:{}:ssm:{}::parameter{name}", view.scope().partition, view.scope().region)
}

/// Returns the IAM resource for a log stream, or for the log group if `stream` is empty. As on AWS, the group's ARN
/// ends with `:log-stream:`.
pub(crate) fn log_stream(group: &str, stream: &str, view: &State) -> Resource {
    let tags = view.log_group(group).into_iter().flat_map(|group| &group.tags);
    Resource::new(format!("{}:log-stream:{stream}", view.scope().log_group(group))).tags(tags)
}

/// Returns the IAM resource for a security group. If `group` is `None`, the id in the ARN is `*`.
pub(crate) fn security_group(group: Option<&SecurityGroup>, view: &State) -> Resource {
    let id = group.map_or("*", |group| &group.id);
    let tags = group.into_iter().flat_map(|group| &group.tags);
    let resource = Resource::new(arn("ec2", format_args!("security-group/{id}"), view)).tags(tags);
    let Some(group) = group else { return resource };
    in_vpc(resource, group.vpc_id.as_deref(), view).add_key("ec2:SecurityGroupID", Some(id))
}

/// Adds the condition keys of an EC2 resource's VPC. `None` is the default VPC.
pub(crate) fn in_vpc(resource: Resource, id: Option<&str>, view: &State) -> Resource {
    let id = id.filter(|id| !id.is_empty()).map_or_else(|| default_vpc_id(view), str::to_owned);
    resource
        .add_key("ec2:Vpc", Some(arn("ec2", format_args!("vpc/{id}"), view)))
        .add_key("ec2:VpcID", Some(id))
}

// === impl Needs ===

impl Needs<'_> {
    /// Sets the condition key `ecs:cluster` for the whole request.
    pub(crate) fn in_cluster(&mut self, reference: &str) {
        let name = name::cluster(Some(reference), self.view).ok();
        self.optional_key(CLUSTER, name.map(|name| self.view.scope().cluster(&name)));
    }
}
