//! The Cloud Map handlers. This file has the operations on namespaces, asynchronous operations and tags.

use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::namespaces_server::Namespaces;
use berth_types::servicediscovery::Kind;
use berth_validation::servicediscovery::{self as validate, NamespaceUpdate, NewNamespace};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::api::tagging::tag_handlers;

pub(crate) mod definition;
mod instance;
mod name;
mod permissions;

impl Namespaces for Handlers {
    fn create_http_namespace(
        &self,
        request: Request<pb::CreateHttpNamespaceRequest>,
    ) -> Reply<'_, pb::CreateHttpNamespaceResponse> {
        let create = |request: &pb::CreateHttpNamespaceRequest, view: &_, admission: &mut _| {
            let new = NewNamespace {
                kind: Kind::Http,
                name: request.name(),
                request_id: request.creator_request_id(),
                description: request.description(),
                tags: &request.tags,
                properties: None,
            };
            validate::create(&new, view, admission)
        };
        self.decide(request, create, |done| {
            Ok(pb::CreateHttpNamespaceResponse { operation_id: Some(done.subject) })
        })
    }

    fn create_private_dns_namespace(
        &self,
        request: Request<pb::CreatePrivateDnsNamespaceRequest>,
    ) -> Reply<'_, pb::CreatePrivateDnsNamespaceResponse> {
        let create = |request: &pb::CreatePrivateDnsNamespaceRequest, view: &_, admission: &mut _| {
            let new = NewNamespace {
                kind: Kind::Private,
                name: request.name(),
                request_id: request.creator_request_id(),
                description: request.description(),
                tags: &request.tags,
                properties: request.properties.as_ref(),
            };
            validate::check_vpc(request.vpc(), view)?;
            validate::create(&new, view, admission)
        };
        self.decide(request, create, |done| {
            Ok(pb::CreatePrivateDnsNamespaceResponse { operation_id: Some(done.subject) })
        })
    }

    fn create_public_dns_namespace(
        &self,
        request: Request<pb::CreatePublicDnsNamespaceRequest>,
    ) -> Reply<'_, pb::CreatePublicDnsNamespaceResponse> {
        let create = |request: &pb::CreatePublicDnsNamespaceRequest, view: &_, admission: &mut _| {
            let new = NewNamespace {
                kind: Kind::Public,
                name: request.name(),
                request_id: request.creator_request_id(),
                description: request.description(),
                tags: &request.tags,
                properties: request.properties.as_ref(),
            };
            validate::create(&new, view, admission)
        };
        self.decide(request, create, |done| {
            Ok(pb::CreatePublicDnsNamespaceResponse { operation_id: Some(done.subject) })
        })
    }

    fn get_namespace(
        &self,
        request: Request<pb::GetNamespaceRequest>,
    ) -> Reply<'_, pb::GetNamespaceResponse> {
        self.read(request, |request, view| {
            Ok(pb::GetNamespaceResponse { namespace: Some(validate::get(request, view)?) })
        })
    }

    fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Reply<'_, pb::ListNamespacesResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListNamespacesResponse { namespaces: page.items, next_token: page.next_token })
        })
    }

    fn update_http_namespace(
        &self,
        request: Request<pb::UpdateHttpNamespaceRequest>,
    ) -> Reply<'_, pb::UpdateHttpNamespaceResponse> {
        let update = |request: &pb::UpdateHttpNamespaceRequest, view: &_, admission: &mut _| {
            let change = request.namespace.as_ref();
            let change = NamespaceUpdate {
                kind: Kind::Http,
                id: request.id(),
                description: change.and_then(|change| change.description.as_deref()),
                properties: None,
            };
            validate::update(&change, view, admission)
        };
        self.change(request, update, |id, _| Ok(pb::UpdateHttpNamespaceResponse { operation_id: Some(id) }))
    }

    fn update_private_dns_namespace(
        &self,
        request: Request<pb::UpdatePrivateDnsNamespaceRequest>,
    ) -> Reply<'_, pb::UpdatePrivateDnsNamespaceResponse> {
        let update = |request: &pb::UpdatePrivateDnsNamespaceRequest, view: &_, admission: &mut _| {
            validate::update(
                &update_of(Kind::Private, request.id(), request.namespace.as_ref()),
                view,
                admission,
            )
        };
        self.change(request, update, |id, _| {
            Ok(pb::UpdatePrivateDnsNamespaceResponse { operation_id: Some(id) })
        })
    }

    fn update_public_dns_namespace(
        &self,
        request: Request<pb::UpdatePublicDnsNamespaceRequest>,
    ) -> Reply<'_, pb::UpdatePublicDnsNamespaceResponse> {
        let update = |request: &pb::UpdatePublicDnsNamespaceRequest, view: &_, admission: &mut _| {
            validate::update(
                &update_of(Kind::Public, request.id(), request.namespace.as_ref()),
                view,
                admission,
            )
        };
        self.change(request, update, |id, _| {
            Ok(pb::UpdatePublicDnsNamespaceResponse { operation_id: Some(id) })
        })
    }

    fn delete_namespace(
        &self,
        request: Request<pb::DeleteNamespaceRequest>,
    ) -> Reply<'_, pb::DeleteNamespaceResponse> {
        self.change(request, validate::delete, |id, _| {
            Ok(pb::DeleteNamespaceResponse { operation_id: Some(id) })
        })
    }

    async fn get_operation(
        &self,
        request: Request<pb::GetOperationRequest>,
    ) -> RpcResult<pb::GetOperationResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, view| {
            Ok(pb::GetOperationResponse { operation: Some(validate::get_operation(request, view, now)?) })
        });
        response.await
    }

    async fn list_operations(
        &self,
        request: Request<pb::ListOperationsRequest>,
    ) -> RpcResult<pb::ListOperationsResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, view| {
            let page = validate::list_operations(request, view, now)?;
            Ok(pb::ListOperationsResponse { operations: page.items, next_token: page.next_token })
        });
        response.await
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}

fn update_of<'a>(kind: Kind, id: &'a str, change: Option<&'a pb::DnsNamespaceChange>) -> NamespaceUpdate<'a> {
    NamespaceUpdate {
        kind,
        id,
        description: change.and_then(|change| change.description.as_deref()),
        properties: change.and_then(|change| change.properties.as_ref()),
    }
}
