//! The service definition of Cloud Map.

use berth_proto::discovery::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.discovery.v1",
    aws: Some(AwsService {
        signing_name: "servicediscovery",
        target_prefix: "Route53AutoNaming_v20170314",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: false,
    routes: routes![
        pb::instances_server::InstancesServer,
        pb::namespaces_server::NamespacesServer,
        pb::services_server::ServicesServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};

request_scope! {
    region:
    CreateHttpNamespaceRequest,
    CreatePrivateDnsNamespaceRequest,
    CreatePublicDnsNamespaceRequest,
    GetNamespaceRequest,
    ListNamespacesRequest,
    UpdateHttpNamespaceRequest,
    UpdatePrivateDnsNamespaceRequest,
    UpdatePublicDnsNamespaceRequest,
    DeleteNamespaceRequest,
    GetOperationRequest,
    ListOperationsRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    CreateServiceRequest,
    GetServiceRequest,
    ListServicesRequest,
    UpdateServiceRequest,
    DeleteServiceRequest,
    GetServiceAttributesRequest,
    UpdateServiceAttributesRequest,
    DeleteServiceAttributesRequest,
    RegisterInstanceRequest,
    DeregisterInstanceRequest,
    GetInstanceRequest,
    ListInstancesRequest,
    GetInstancesHealthStatusRequest,
    UpdateInstanceCustomHealthStatusRequest,
    DiscoverInstancesRequest,
    DiscoverInstancesRevisionRequest,
}
