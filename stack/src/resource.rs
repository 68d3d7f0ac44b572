//! Resource types: how each is created, updated and deleted through the API.
//!
//! The engine records a step before it makes it, and repeats it after a transient failure or a change of leader. So every
//! method of [`Type`] must be safe to repeat. No method waits: it returns [`Progress::Waiting`], and is called again.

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
mod iam;
mod json;
mod lifecycle;
mod limits;
mod logs;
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

pub use cdk::review;
pub use order::implied_dependencies;

/// Every type, by service.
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
    iam::TYPES,
    logs::TYPES,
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

/// The resource that a step is about, and its stack.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The API, as the stack's principal.
    pub api: &'a dyn Api,
    /// The name of the stack.
    pub stack_name: &'a str,
    /// The ARN of the stack.
    pub stack_id: &'a str,
    /// The resource's name in the template.
    pub logical_id: &'a str,
    /// The type as the template spells it.
    pub type_name: &'a str,
    /// The partition in ARNs.
    pub partition: &'a str,
    /// The region.
    pub region: &'a str,
    /// The account.
    pub account: &'a str,
    /// 12 capital letters and digits that identify this physical resource, for generated names, client tokens and tags. It is
    /// recorded before the creation and never changes; a replacement has another.
    pub token: &'a str,
    /// Identifies this step of this operation, and is the same when it is repeated: a client token for updates and deletions.
    pub step_id: &'a str,
    /// The stack's tags.
    pub tags: &'a BTreeMap<String, String>,
    /// The stack's tags when the resource was last created or updated.
    pub old_tags: &'a BTreeMap<String, String>,
    /// Whether an earlier attempt at this step may have had an effect.
    pub is_repeated: bool,
    /// Whether the stack is rolling back.
    pub is_rollback: bool,
    /// In the creation of a replacement, the resource that it replaces. That one is deleted in the cleanup.
    pub replaces: Option<&'a Physical>,
    /// The resource's `UpdatePolicy`.
    pub update_policy: Option<&'a Value>,
    /// Whether a resource that already has the custom name is imported, unless it belongs to another stack.
    pub may_import: bool,
    /// The time since the step began.
    pub elapsed: Duration,
}

/// A resource that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Physical {
    /// Its `PhysicalResourceId`, and the value of `Ref` unless there is an attribute named `Ref`.
    pub id: String,
    /// The values of `Fn::GetAtt`, and under names that start with `_` whatever else the type has to remember. No secrets.
    pub attributes: BTreeMap<String, Value>,
}

/// Whether a step has finished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has.
    Done,
    /// Not yet, for this reason. A new reason becomes a stack event, so it must not contain a counter or a time.
    Waiting(String),
}

/// A resource of a template, before anything is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declared {
    /// Its name in the template.
    pub logical_id: String,
    /// Its type.
    pub type_name: String,
    /// Its properties. What depends on another resource remains a function: `{"Ref": ..}`, `{"Fn::GetAtt": [id, name]}`,
    /// or `{"Fn::Unknown": [ids]}` for any other function over the resources with these logical ids.
    pub properties: Properties,
}

/// A resource type.
#[async_trait]
pub trait Type: Send + Sync {
    /// The problems with a resource that can be found before it is created, such as unknown or missing properties.
    fn check(&self, api: &dyn Api, resource: &Declared) -> Vec<String>;

    /// Whether `Fn::GetAtt` may name this attribute.
    fn has_attribute(&self, name: &str) -> bool;

    /// Whether a change of this top-level property from `old` to `new` needs a new resource. In a change set, a value may be a function.
    fn is_replaced_by(&self, property: &str, old: Option<&Value>, new: Option<&Value>) -> bool;

    /// The property with a custom name, if two resources cannot have the same. Replacing one without a change of name is rejected.
    fn name_property(&self) -> Option<&str>;

    /// What the user should know about the resource, such as a property without effect. Shown in the event of its completion.
    fn note(&self, properties: &Properties) -> Option<String>;

    /// Creates the resource with one call, or finds it if [`Context::is_repeated`]. It must not adopt somebody else's resource.
    /// If this fails permanently, nothing exists.
    async fn create(&self, context: Context<'_>, properties: &Properties) -> Result<Physical, Failure>;

    /// Brings the resource from `old` to `new`, and may change `physical`. It follows [`Self::create`] with `old` as `None`, for
    /// what the first call cannot set. In a rollback, `old` is what a failed update may have applied in part. It is also called
    /// if only the stack's tags changed.
    async fn configure(
        &self,
        context: Context<'_>,
        physical: &mut Physical,
        old: Option<&Properties>,
        new: &Properties,
    ) -> Result<Progress, Failure>;

    /// Whether the resource is ready after [`Self::configure`]. Polled, and only reads; it may complete the attributes.
    async fn poll(
        &self,
        context: Context<'_>,
        physical: &mut Physical,
        properties: &Properties,
    ) -> Result<Progress, Failure>;

    /// Deletes the resource. Done once it is gone, also if it was gone before.
    async fn delete(
        &self,
        context: Context<'_>,
        physical: &Physical,
        properties: &Properties,
    ) -> Result<Progress, Failure>;
}

/// The type of this name, if it is supported. Nested stacks are the engine's own.
pub fn lookup(type_name: &str) -> Option<&'static dyn Type> {
    specs().find(|spec| spec.name == type_name).map(|spec| spec as &dyn Type)
}

/// The names of the types that [`lookup`] finds.
pub fn names() -> impl Iterator<Item = &'static str> {
    specs().map(|spec| spec.name)
}

fn specs() -> impl Iterator<Item = &'static spec::Spec> {
    TYPES.iter().copied().flatten()
}
