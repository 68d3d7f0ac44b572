//! The IAM permissions that each Cloud Map operation requires.

use berth_proto::discovery::v1 as pb;
use berth_state::state::State;
use berth_types::servicediscovery::CloudMapService;
use berth_validation::servicediscovery::{self as validate, instance, name};

use crate::api::authorization::{Needs, Operations, Resource, declare};

const NAMESPACE_ARN: &str = "servicediscovery:NamespaceArn";

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("servicediscovery");
    operations.any_resource(&["ListNamespaces", "ListServices", "GetOperation", "ListOperations"]);
    declare!(
        operations,
        CreateHttpNamespaceRequest | CreatePrivateDnsNamespaceRequest | CreatePublicDnsNamespaceRequest,
        |request, needs| request_tags(&request.tags, needs)
    );
    declare!(
        operations,
        GetNamespaceRequest
            | UpdateHttpNamespaceRequest
            | UpdatePrivateDnsNamespaceRequest
            | UpdatePublicDnsNamespaceRequest
            | DeleteNamespaceRequest,
        |request, needs| needs.on(namespace(request.id(), needs.view))
    );
    services(operations);
    declare!(operations, TagResourceRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
}

fn services(operations: &mut Operations) {
    declare!(operations, CreateServiceRequest, |request, needs| {
        let of_config = request.dns_config.as_ref().map(pb::DnsConfig::namespace_id);
        let reference = Some(request.namespace_id()).filter(|id| !id.is_empty()).or(of_config);
        request_tags(&request.tags, needs);
        needs.on(namespace(reference.unwrap_or_default(), needs.view));
    });
    declare!(
        operations,
        GetServiceRequest | UpdateServiceRequest | DeleteServiceRequest,
        |request, needs| {
            needs.on(service(name::find(request.id(), needs.view).ok(), needs.view));
        }
    );
    declare!(
        operations,
        GetServiceAttributesRequest
            | UpdateServiceAttributesRequest
            | DeleteServiceAttributesRequest
            | RegisterInstanceRequest
            | DeregisterInstanceRequest
            | GetInstanceRequest
            | ListInstancesRequest
            | GetInstancesHealthStatusRequest
            | UpdateInstanceCustomHealthStatusRequest,
        |request, needs| needs.on(service(name::find(request.service_id(), needs.view).ok(), needs.view))
    );
    declare!(operations, DiscoverInstancesRequest | DiscoverInstancesRevisionRequest, |request, needs| {
        needs.key("servicediscovery:NamespaceName", request.namespace_name());
        needs.key("servicediscovery:ServiceName", request.service_name());
        let found = instance::by_names(request.namespace_name(), request.service_name(), needs.view);
        needs.on(service(found.ok(), needs.view));
    });
}

fn namespace(reference: &str, view: &State) -> Resource {
    let Ok(found) = validate::find(reference, view) else { return Resource::any() };
    let arn = found.arn(view.scope());
    Resource::new(&arn).key(NAMESPACE_ARN, arn).tags(&found.tags)
}

fn service(found: Option<&CloudMapService>, view: &State) -> Resource {
    let Some(found) = found else { return Resource::any() };
    let (arn, namespace) = (found.arn(view.scope()), namespace(&found.namespace, view).arn);
    Resource::new(&arn)
        .key("servicediscovery:ServiceArn", arn)
        .key(NAMESPACE_ARN, namespace)
        .add_key("servicediscovery:ServiceCreatedByAccount", Some(&view.scope().account))
        .tags(&found.tags)
}

fn tagged(arn: &str, view: &State) -> Resource {
    name::find(arn, view).map_or_else(|_| namespace(arn, view), |found| service(Some(found), view))
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}
