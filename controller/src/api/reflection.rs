//! gRPC reflection. Its index of the schema takes several MiB, so it is built for the first call.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::Request;
use berth_proto::DESCRIPTOR_SET;
use tonic::service::Routes;
use tonic_reflection::server::Builder;
use tower::{ServiceExt as _, service_fn};

/// The versions of the reflection protocol. Some clients, including Python's, support only v1alpha.
const VERSIONS: [&str; 2] = ["v1", "v1alpha"];

static SERVICES: LazyLock<Router> = LazyLock::new(|| {
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let current = builder().build_v1().expect("the schema was encoded at build time");
    let alpha = builder().build_v1alpha().expect("the schema was encoded at build time");
    Routes::new(current).add_service(alpha).into_axum_router()
});

/// Adds the routes of gRPC reflection v1 and v1alpha.
pub(super) fn add_to(router: Router) -> Router {
    VERSIONS.iter().fold(router, |router, version| {
        let path = format!("/grpc.reflection.{version}.ServerReflection/{{*rest}}");
        router.route_service(&path, service_fn(|request: Request| SERVICES.clone().oneshot(request)))
    })
}
