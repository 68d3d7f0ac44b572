//! The declaration of an API service: its names, protocol, routes, reconcilers and jobs.

use tonic::service::Routes;

use crate::api::authorization::Operations;
use crate::api::handlers::Handlers;
use crate::background;
use crate::reconcile::Start;

/// The definition of one service that the controller's API offers, such as ECS.
pub(crate) struct Definition {
    /// The service's protobuf package.
    pub(crate) package: &'static str,
    /// The names and protocols that AWS clients use for the service. `None` for a service that AWS does not have.
    pub(crate) aws: Option<AwsService>,
    /// Whether the service's calls count against the API's concurrency limit and the rate limit of the caller's access
    /// key.
    pub(crate) is_throttled: bool,
    /// Adds the service's gRPC servers to the routes.
    pub(crate) routes: fn(Routes, &Handlers) -> Routes,
    /// Declares the permissions that each of the service's operations requires.
    pub(crate) permissions: fn(&mut Operations),
    /// The reconcilers that the leader runs for the service.
    pub(crate) reconcilers: &'static [Start],
    /// The service's background jobs: work on the leader that does I/O.
    pub(crate) jobs: &'static [background::Start],
}

/// The names and protocols of an AWS service, as in the metadata of botocore's model.
#[derive(Debug, PartialEq, Eq)]
pub struct AwsService {
    /// The service name in the credential scope of a signature.
    pub signing_name: &'static str,
    /// The prefix of `X-Amz-Target`. Empty if the service uses neither JSON nor CBOR.
    pub target_prefix: &'static str,
    /// The `Version` of query requests. Empty if the service does not use the query protocol.
    pub query_version: &'static str,
    /// Whether unknown fields of a query request are rejected instead of ignored.
    pub is_strict: bool,
    /// Whether the region in a signature is ignored.
    pub is_global: bool,
}

/// Builds [`Definition::routes`] from generated gRPC server types.
macro_rules! routes {
    ($($($server:ident)::+),+ $(,)?) => {
        |routes, handlers| {
            let limit = $crate::limits::REQUEST_BYTES;
            routes$(.add_service($($server)::+::new(handlers.clone()).max_decoding_message_size(limit)))+
        }
    };
}
pub(super) use routes;
