//! The services of the API, one module each: those of AWS in `aws`, and Berth's own in `berth`.
#![allow(
    refining_impl_trait,
    reason = "a simple handler returns `Reply`, where the generated trait allows any future"
)]

use std::sync::LazyLock;

use tonic::service::Routes;

use self::definition::{AwsService, Definition};
use crate::api::Api;
use crate::api::authorization::Operations;
use crate::background;
use crate::reconcile::Start;

pub mod aws;
pub(crate) mod berth;
pub mod definition;

/// Every API service that the controller implements. `ListReconcilers` returns their reconcilers in this order.
pub(crate) static ALL: &[&Definition] = &[
    &aws::ecs::definition::SERVICE,
    &aws::elbv2::definition::SERVICE,
    &aws::application_autoscaling::definition::SERVICE,
    &aws::cloudwatch::definition::SERVICE,
    &aws::autoscaling::definition::SERVICE,
    &berth::placement::definition::SERVICE,
    &berth::admin::definition::SERVICE,
    &aws::acm::definition::SERVICE,
    &berth::audit::definition::SERVICE,
    &berth::backup::definition::SERVICE,
    &berth::capacity::definition::SERVICE,
    &aws::cloudformation::definition::SERVICE,
    &aws::cloudtrail::definition::SERVICE,
    &aws::codedeploy::definition::SERVICE,
    &aws::ec2::definition::SERVICE,
    &aws::ecr::definition::SERVICE,
    &aws::events::definition::SERVICE,
    &aws::elb::definition::SERVICE,
    &aws::guardduty::definition::SERVICE,
    &berth::host::definition::SERVICE,
    &aws::iam::definition::SERVICE,
    &berth::jobs::definition::SERVICE,
    &aws::kms::definition::SERVICE,
    &aws::logs::definition::SERVICE,
    &aws::rds::definition::SERVICE,
    &aws::route53::definition::SERVICE,
    &aws::s3::definition::SERVICE,
    &aws::schedules::definition::SERVICE,
    &aws::secretsmanager::definition::SERVICE,
    &aws::servicediscovery::definition::SERVICE,
    &aws::sns::definition::SERVICE,
    &aws::ssm::definition::SERVICE,
    &aws::sts::definition::SERVICE,
    &berth::task_endpoint::definition::SERVICE,
    &berth::volume::definition::SERVICE,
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
pub(crate) fn jobs() -> impl Iterator<Item = background::Start> {
    // A release uses the definitions of the other services, so none of them can list its job.
    let releases: background::Start = background::start::<berth::projects::worker::Releases>;
    ALL.iter().flat_map(|service| service.jobs).copied().chain([releases])
}

/// Whether a path, `/package.Service/Method`, belongs to a throttled service.
fn is_throttled(path: &str) -> bool {
    let has_path = |package| path.strip_prefix('/')?.strip_prefix(package)?.strip_prefix('.');
    ALL.iter().any(|service| service.is_throttled && has_path(service.package).is_some())
}

#[cfg(test)]
mod tests;
