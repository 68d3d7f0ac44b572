//! Resource types: how each is created, updated and deleted through the API.
//!
//! The engine records a step before it runs it, and repeats it after a transient failure or a change of leader. So
//! every method of [`Type`] must be safe to repeat. No method waits: it returns [`Progress::Waiting`], and is called
//! again.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Map, Value};

use crate::api::{Api, Failure};

mod acm;
mod application_autoscaling;
mod autoscaling;
mod cdk;
mod cloudwatch;
mod codedeploy;
mod ec2;
mod ecr;
mod ecs;
mod elb;
mod elbv2;
mod events;
mod guardduty;
mod hardening;
mod iam;
mod json;
mod lifecycle;
mod limits;
mod logs;
mod no_effect;
mod order;
mod route53;
mod s3;
mod scheduler;
mod secretsmanager;
mod servicediscovery;
mod sns;
mod spec;
mod ssm;
mod step;
mod tag;
#[cfg(test)]
mod tests;

pub use cdk::check_across_resources;
pub use order::implied_dependencies;

/// All supported resource types, grouped by service.
const TYPES: &[&[spec::Spec]] = &[
    acm::TYPES,
    application_autoscaling::TYPES,
    autoscaling::TYPES,
    cdk::TYPES,
    cloudwatch::TYPES,
    codedeploy::TYPES,
    ec2::TYPES,
    ecr::TYPES,
    ecs::TYPES,
    elb::TYPES,
    elbv2::TYPES,
    events::TYPES,
    guardduty::TYPES,
    hardening::TYPES,
    iam::TYPES,
    logs::TYPES,
    no_effect::TYPES,
    route53::TYPES,
    s3::TYPES,
    scheduler::TYPES,
    secretsmanager::TYPES,
    servicediscovery::TYPES,
    sns::TYPES,
    ssm::TYPES,
];

/// The properties of a resource, with all functions and dynamic references resolved and `AWS::NoValue` removed.
pub type Properties = Map<String, Value>;

/// The context of one step of a stack operation: the resource that it acts on, and its stack.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The AWS API. Calls are made as the stack's principal.
    pub api: &'a dyn Api,
    pub stack_name: &'a str,
    /// The ARN of the stack.
    pub stack_id: &'a str,
    /// The resource's name in the template.
    pub logical_id: &'a str,
    /// The resource type name, as spelled in the template.
    pub type_name: &'a str,
    /// The AWS partition that is used in ARNs.
    pub partition: &'a str,
    pub region: &'a str,
    pub account: &'a str,
    /// 12 capital letters and digits that identify this physical resource, for generated names, client tokens and tags.
    /// The token is recorded before the resource is created and never changes; a replacement gets a new token.
    pub token: &'a str,
    /// Identifies this step of this operation, and stays the same when the step is retried. Used as the client token of
    /// updates and deletions.
    pub step_id: &'a str,
    /// The stack's tags.
    pub tags: &'a BTreeMap<String, String>,
    /// The stack's tags when the resource was last created or updated.
    pub old_tags: &'a BTreeMap<String, String>,
    /// Whether an earlier attempt at this step may have had an effect.
    pub is_retry: bool,
    /// Whether the stack is rolling back.
    pub is_rollback: bool,
    /// The old resource, if this step creates its replacement. The old resource is deleted later, in the cleanup phase.
    pub replaces: Option<&'a PhysicalResource>,
    /// The resource's `UpdatePolicy`.
    pub update_policy: Option<&'a Value>,
    /// Whether to import an existing resource that has the template's custom name, provided that it belongs to no other
    /// stack.
    pub may_import: bool,
    /// The time since the step began.
    pub elapsed: Duration,
}

/// The id and attributes of a resource that has been created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PhysicalResource {
    /// The `PhysicalResourceId`. It is also the value of `Ref`, unless there is an attribute named `Ref`.
    pub id: String,
    /// The values of `Fn::GetAtt`. Names that start with `_` hold the resource type's internal state. The only secret
    /// among them is an access key's `SecretAccessKey`.
    pub attributes: BTreeMap<String, Value>,
}

/// Whether a step has finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    Done,
    /// The step has not finished, for this reason. Each new reason becomes a stack event, so it must not contain a
    /// counter or a time.
    Waiting(String),
}

/// A resource of a template, before anything is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredResource {
    /// The resource's name in the template.
    pub logical_id: String,
    pub type_name: String,
    /// The resource's properties. A value that depends on another resource remains a function: `{"Ref": ..}`,
    /// `{"Fn::GetAtt": [id, name]}`, or `{"Fn::Unknown": [ids]}` for any other function over the resources with these
    /// logical ids.
    pub properties: Properties,
}

/// A resource type.
#[async_trait]
pub trait Type: Send + Sync {
    /// Returns the problems with a resource that can be found before it is created, such as unknown or missing
    /// properties.
    fn check(&self, api: &dyn Api, resource: &DeclaredResource) -> Vec<String>;

    /// Whether `Fn::GetAtt` may name this attribute.
    fn has_attribute(&self, name: &str) -> bool;

    /// Whether changing this top-level property from `old` to `new` requires replacing the resource. In a change set,
    /// either value may be an unevaluated intrinsic function.
    fn is_replaced_by(&self, property: &str, old: Option<&Value>, new: Option<&Value>) -> bool;

    /// Returns the property that holds the resource's custom name, if names must be unique. A replacement that keeps
    /// that name is rejected.
    fn name_property(&self) -> Option<&str>;

    /// Returns a note for the user, such as that a property has no effect. It is shown in the resource's completion
    /// event.
    fn note(&self, properties: &Properties) -> Option<String>;

    /// Creates the resource with one call. If [`Context::is_retry`] is set, it may find the result of an earlier
    /// attempt instead. It must not adopt a resource that it did not create. After a permanent failure, no resource
    /// exists.
    async fn create(
        &self,
        context: Context<'_>,
        properties: &Properties,
    ) -> Result<PhysicalResource, Failure>;

    /// Updates the resource from `old` to `new`, and may change `physical`. It also runs after [`Self::create`], with
    /// `old` as `None`, to apply settings that the create call cannot set. In a rollback, `old` holds the properties
    /// that the failed update may have partly applied. It is also called if only the stack's tags changed.
    async fn configure(
        &self,
        context: Context<'_>,
        physical: &mut PhysicalResource,
        old: Option<&Properties>,
        new: &Properties,
    ) -> Result<Progress, Failure>;

    /// Checks whether the resource is ready after [`Self::configure`]. It is called repeatedly and makes only read
    /// calls, but may fill in attributes.
    async fn poll(
        &self,
        context: Context<'_>,
        physical: &mut PhysicalResource,
        properties: &Properties,
    ) -> Result<Progress, Failure>;

    /// Deletes the resource. Returns [`Progress::Done`] once the resource does not exist, even if it was already
    /// deleted.
    async fn delete(
        &self,
        context: Context<'_>,
        physical: &PhysicalResource,
        properties: &Properties,
    ) -> Result<Progress, Failure>;
}

/// Looks up a supported resource type by name. Nested stacks are not included, because the engine implements them.
pub fn lookup(type_name: &str) -> Option<&'static dyn Type> {
    specs().find(|spec| spec.name == type_name).map(|spec| spec as &dyn Type)
}

/// Returns the names of the types that [`lookup`] finds.
pub fn names() -> impl Iterator<Item = &'static str> {
    specs().map(|spec| spec.name)
}

/// Corrects the case of property names. Public templates have such names as `enableExecuteCommand`.
pub(crate) fn respelled(type_name: &str, properties: &Value) -> Value {
    let Some((spec, given)) = specs().find(|spec| spec.name == type_name).zip(properties.as_object()) else {
        return properties.clone();
    };
    let lists =
        [spec.mutable, spec.immutable, spec.no_effect, spec.naming.map_or("", |naming| naming.property)];
    let members = given.iter().map(|(name, value)| {
        let mut known = lists.into_iter().flat_map(str::split_whitespace);
        let right = known.find(|known| known.eq_ignore_ascii_case(name) && !given.contains_key(*known));
        (right.unwrap_or(name).to_owned(), value.clone())
    });
    Value::Object(members.collect())
}

fn specs() -> impl Iterator<Item = &'static spec::Spec> {
    TYPES.iter().copied().flatten()
}
