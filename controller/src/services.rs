//! The services of the API, one module each.
#![allow(
    refining_impl_trait,
    reason = "a simple handler returns `Reply`, where the generated trait allows any future"
)]

use std::sync::LazyLock;

use tonic::service::Routes;

use self::definition::{AwsService, Definition};
use crate::api::Api;
use crate::api::authorization::Operations;
use crate::job;
use crate::reconcile::Start;

mod access;
pub mod acm;
mod admin;
mod application_autoscaling;
mod audit;
mod autoscaling;
pub(crate) mod backup;
mod capacity;
mod cloudformation;
mod cloudtrail;
pub mod cloudwatch;
mod codedeploy;
mod conditions;
pub mod definition;
mod disks;
mod domains;
mod dry_run;
mod ec2;
pub mod ecr;
pub(crate) mod ecs;
mod elb;
pub(crate) mod elbv2;
mod events;
mod federation;
mod guardduty;
pub(crate) mod host;
mod iam;
mod ingress;
pub(crate) mod jobs;
mod kms;
mod login;
pub(crate) mod logs;
mod preflight;
mod projects;
mod quarantine;
mod rds;
mod reboots;
mod route53;
pub(crate) mod s3;
mod schedules;
mod scheduling;
mod secretsmanager;
mod servicediscovery;
mod setup;
mod sns;
mod ssm;
pub(crate) mod sts;
mod task_endpoint;
mod volume;
mod watch;

/// Every API service that the controller implements. `ListReconcilers` returns their reconcilers in this order.
pub(crate) static ALL: &[&Definition] = &[
    &ecs::definition::SERVICE,
    &elbv2::definition::SERVICE,
    &application_autoscaling::definition::SERVICE,
    &cloudwatch::definition::SERVICE,
    &autoscaling::definition::SERVICE,
    &scheduling::definition::SERVICE,
    &admin::definition::SERVICE,
    &acm::definition::SERVICE,
    &audit::definition::SERVICE,
    &backup::definition::SERVICE,
    &capacity::definition::SERVICE,
    &cloudformation::definition::SERVICE,
    &cloudtrail::definition::SERVICE,
    &codedeploy::definition::SERVICE,
    &ec2::definition::SERVICE,
    &ecr::definition::SERVICE,
    &events::definition::SERVICE,
    &elb::definition::SERVICE,
    &guardduty::definition::SERVICE,
    &host::definition::SERVICE,
    &iam::definition::SERVICE,
    &jobs::definition::SERVICE,
    &kms::definition::SERVICE,
    &logs::definition::SERVICE,
    &rds::definition::SERVICE,
    &route53::definition::SERVICE,
    &s3::definition::SERVICE,
    &schedules::definition::SERVICE,
    &secretsmanager::definition::SERVICE,
    &servicediscovery::definition::SERVICE,
    &sns::definition::SERVICE,
    &ssm::definition::SERVICE,
    &sts::definition::SERVICE,
    &task_endpoint::definition::SERVICE,
    &volume::definition::SERVICE,
];

/// The routes of all services and of `others` (agent sessions, peers), behind the middleware of `api`.
pub fn routes(api: &Api, others: Routes) -> Routes {
    let routes = ALL.iter().fold(others, |routes, service| (service.routes)(routes, api.handlers()));
    api.routes(routes, operations(), is_throttled)
}

/// Returns the permissions that the operations of all services require.
pub(crate) fn operations() -> &'static Operations {
    static OPERATIONS: LazyLock<Operations> = LazyLock::new(|| {
        let mut operations = Operations::default();
        for service in ALL {
            operations.package(service.package, service.permissions);
        }
        operations
    });
    &OPERATIONS
}

/// The service with this protobuf package.
pub(crate) fn of_package(package: &str) -> Option<&'static Definition> {
    ALL.iter().copied().find(|service| service.package == package)
}

/// The services that AWS clients can call.
pub(crate) fn aws() -> impl Iterator<Item = &'static AwsService> {
    ALL.iter().filter_map(|service| service.aws.as_ref())
}

/// The reconcilers of all services.
pub(crate) fn reconcilers() -> impl Iterator<Item = Start> {
    ALL.iter().flat_map(|service| service.reconcilers).copied()
}

/// The background jobs of all services.
pub(crate) fn jobs() -> impl Iterator<Item = job::Start> {
    // A release uses the definitions of the other services, so none of them can list its job.
    let releases: job::Start = job::start::<projects::worker::Releases>;
    ALL.iter().flat_map(|service| service.jobs).copied().chain([releases])
}

/// Whether a path, `/package.Service/Method`, belongs to a throttled service.
fn is_throttled(path: &str) -> bool {
    let has_path = |package| path.strip_prefix('/')?.strip_prefix(package)?.strip_prefix('.');
    ALL.iter().any(|service| service.is_throttled && has_path(service.package).is_some())
}

#[cfg(test)]
mod tests;
