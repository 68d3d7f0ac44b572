//! Request validation, which turns a request into a command or into the exception that AWS would throw. Each service has
//! a module.
//!
//! Validation is pure. It takes a request, the view and an [`Admission`], and returns a command (for writes) or
//! references into the view (for reads). Handlers propose the command or render the references; they decide nothing.
//!
//! Writes return an [`Accepted`]: the subject of the response, and the command to propose. A command that carries a
//! generation (UpdateService) or a revision (RegisterTaskDefinition) is rejected if a concurrent request was applied
//! first. On [`berth_state::command::Rejection::Stale`] and [`berth_state::command::Rejection::RevisionTaken`], the handler
//! validates the same request again on a newer view.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::View;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Ids;
use berth_types::core::page;
use berth_types::core::time::Timestamp;
use berth_types::elbv2::address::Pool;

pub mod access;
pub mod acm;
pub mod application_autoscaling;
pub mod archive;
pub mod autoscaling;
pub mod backup;
pub mod cloudwatch;
pub mod codedeploy;
pub mod condition;
pub(crate) mod draft;
pub mod ec2;
pub mod ecr;
pub mod ecs;
pub mod elbv2;
pub mod events;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod guardduty;
pub mod host;
pub mod iam;
pub mod ingress;
pub mod logs;
pub mod placeholder;
pub mod placement;
pub mod reboot;
pub mod route53;
pub mod s3;
pub mod schedules;
pub mod secretsmanager;
pub mod servicediscovery;
pub mod sns;
pub mod ssm;
pub mod volume;

/// The context for validating a request: all inputs other than the request and the replicated state.
#[derive(Clone, Debug)]
pub struct Admission {
    /// When the request arrived.
    pub now: Timestamp,
    /// The generator of ids for the resources that the request creates.
    pub ids: Ids,
    /// The principal that sent the request.
    pub principal: String,
    /// W3C trace context of the call.
    pub traceparent: Option<String>,
    /// The pool of virtual IPs for load balancers.
    pub pool: Pool,
    /// The wildcard DNS domain whose names all resolve to hosts that run a proxy.
    pub domain: String,
    /// Whether an ACME server is configured to issue certificates.
    pub has_issuer: bool,
    /// The state that all regions share, at the same revision as the region's state.
    pub installation: View,
}

/// The result of validating a write: the resource that the response describes, and the command to propose.
pub type Accepted<T> = Result<(T, Command), ApiError>;

/// Like [`Accepted`], but the command is `None` if the request changes nothing.
pub type MaybeAccepted<T> = Result<(T, Option<Command>), ApiError>;

/// The result of a describe request: the resources that were found, and a `MISSING` failure for each that was not.
pub type DescribeResult<'a, T> = Result<(Vec<&'a T>, Vec<pb::Failure>), ApiError>;

/// The result of a list request: one page of items.
pub type ListResult<T> = Result<page::Page<T>, ApiError>;

/// Creates an entry for the `failures` list, in which ECS responses report the items that did not succeed.
pub(crate) fn failure(arn: String, reason: impl Into<String>, detail: Option<&str>) -> pb::Failure {
    pb::Failure { arn: Some(arn), reason: Some(reason.into()), detail: detail.map(str::to_owned) }
}

/// Creates the error for an ECS feature that Berth lacks. Rejecting the request is better than silently ignoring the
/// feature.
pub(crate) fn unsupported(what: &str) -> ApiError {
    ApiError::new(Exception::UnsupportedFeature, format!("{what} is not supported yet."))
}

/// Returns a required string field, or an error such as `Cluster can not be blank.` if it is missing or empty.
pub(crate) fn required_text<'a>(what: &str, text: Option<&'a str>) -> Result<&'a str, ApiError> {
    text.filter(|text| !text.is_empty()).ok_or_else(|| ApiError::invalid(format!("{what} can not be blank.")))
}

/// Rejects a list that is empty or longer than `limit`, with an error such as `Tasks cannot be empty.`
pub fn check_names(what: &str, names: &[String], limit: usize) -> Result<(), ApiError> {
    if names.is_empty() {
        return Err(ApiError::invalid(format!("{what} cannot be empty.")));
    }
    if names.len() > limit {
        return Err(ApiError::invalid(format!("{what} cannot have more than {limit} elements.")));
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests;

// For `tests/world.rs`, which the tests of the scheduler include too.
#[cfg(test)]
extern crate self as berth_validation;
