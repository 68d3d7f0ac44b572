//! The Cloud Map handlers. This file has the operations on namespaces, asynchronous operations and tags.

use berth_model::servicediscovery::Kind;
use berth_model::servicediscovery::validate::{self, NamespaceUpdate, NewNamespace};
use berth_proto::discovery::v1 as pb;
use berth_proto::discovery::v1::namespaces_server::Namespaces;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};
use crate::api::tagging::tag_handlers;

pub(super) mod definition;
mod instance;
mod name;
mod permissions;

impl Namespaces for Handlers {
    async fn create_http_namespace(
        &self,
        request: Request<pb::CreateHttpNamespaceRequest>,
    ) -> Answer<pb::CreateHttpNamespaceResponse> {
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
        let answer = self.decide(request, create, |done| {
            Ok(pb::CreateHttpNamespaceResponse { operation_id: Some(done.subject) })
        });
        answer.await
    }

    async fn create_private_dns_namespace(
        &self,
        request: Request<pb::CreatePrivateDnsNamespaceRequest>,
    ) -> Answer<pb::CreatePrivateDnsNamespaceResponse> {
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
        let answer = self.decide(request, create, |done| {
            Ok(pb::CreatePrivateDnsNamespaceResponse { operation_id: Some(done.subject) })
        });
        answer.await
    }

    async fn create_public_dns_namespace(
        &self,
        request: Request<pb::CreatePublicDnsNamespaceRequest>,
    ) -> Answer<pb::CreatePublicDnsNamespaceResponse> {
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
        let answer = self.decide(request, create, |done| {
            Ok(pb::CreatePublicDnsNamespaceResponse { operation_id: Some(done.subject) })
        });
        answer.await
    }

    async fn get_namespace(
        &self,
        request: Request<pb::GetNamespaceRequest>,
    ) -> Answer<pb::GetNamespaceResponse> {
        let answer = self.read(request, |request, view| {
            Ok(pb::GetNamespaceResponse { namespace: Some(validate::get(request, view)?) })
        });
        answer.await
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Answer<pb::ListNamespacesResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            Ok(pb::ListNamespacesResponse { namespaces: page.items, next_token: page.next_token })
        });
        answer.await
    }

    async fn update_http_namespace(
        &self,
        request: Request<pb::UpdateHttpNamespaceRequest>,
    ) -> Answer<pb::UpdateHttpNamespaceResponse> {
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
        let answer = self
            .change(request, update, |id, _| Ok(pb::UpdateHttpNamespaceResponse { operation_id: Some(id) }));
        answer.await
    }

    async fn update_private_dns_namespace(
        &self,
        request: Request<pb::UpdatePrivateDnsNamespaceRequest>,
    ) -> Answer<pb::UpdatePrivateDnsNamespaceResponse> {
        let update = |request: &pb::UpdatePrivateDnsNamespaceRequest, view: &_, admission: &mut _| {
            validate::update(
                &update_of(Kind::Private, request.id(), request.namespace.as_ref()),
                view,
                admission,
            )
        };
        let answer = self.change(request, update, |id, _| {
            Ok(pb::UpdatePrivateDnsNamespaceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn update_public_dns_namespace(
        &self,
        request: Request<pb::UpdatePublicDnsNamespaceRequest>,
    ) -> Answer<pb::UpdatePublicDnsNamespaceResponse> {
        let update = |request: &pb::UpdatePublicDnsNamespaceRequest, view: &_, admission: &mut _| {
            validate::update(
                &update_of(Kind::Public, request.id(), request.namespace.as_ref()),
                view,
                admission,
            )
        };
        let answer = self.change(request, update, |id, _| {
            Ok(pb::UpdatePublicDnsNamespaceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn delete_namespace(
        &self,
        request: Request<pb::DeleteNamespaceRequest>,
    ) -> Answer<pb::DeleteNamespaceResponse> {
        let answer = self.change(request, validate::delete, |id, _| {
            Ok(pb::DeleteNamespaceResponse { operation_id: Some(id) })
        });
        answer.await
    }

    async fn get_operation(
        &self,
        request: Request<pb::GetOperationRequest>,
    ) -> Answer<pb::GetOperationResponse> {
        let now = self.shared().now();
        let answer = self.read(request, |request, view| {
            Ok(pb::GetOperationResponse { operation: Some(validate::get_operation(request, view, now)?) })
        });
        answer.await
    }

    async fn list_operations(
        &self,
        request: Request<pb::ListOperationsRequest>,
    ) -> Answer<pb::ListOperationsResponse> {
        let now = self.shared().now();
        let answer = self.read(request, |request, view| {
            let page = validate::list_operations(request, view, now)?;
            Ok(pb::ListOperationsResponse { operations: page.items, next_token: page.next_token })
        });
        answer.await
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
