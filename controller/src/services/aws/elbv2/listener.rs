//! The handlers of load balancer listeners.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::listeners_server::Listeners;
use berth_state::state::State;
use berth_types::elbv2::{Listener, LoadBalancer};
use berth_validation::elbv2::action;
use berth_validation::elbv2::listener::{self as validate, ListenerKey};
use tonic::Request;

use super::DELETED_ERROR;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl Listeners for Handlers {
    async fn create_listener(
        &self,
        mut request: Request<pb::CreateListenerRequest>,
    ) -> RpcResult<pb::CreateListenerResponse> {
        super::login::seal_secrets(self, &mut request.get_mut().default_actions)?;
        let response = self.decide(request, validate::create, |done| {
            Ok(pb::CreateListenerResponse { listeners: vec![find_and_render(&done.subject, &done.view)?] })
        });
        response.await
    }

    fn describe_listeners(
        &self,
        request: Request<pb::DescribeListenersRequest>,
    ) -> Reply<'_, pb::DescribeListenersResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            let listeners =
                page.items.into_iter().map(|(balancer, one)| render_listener(balancer, one, view));
            let listeners = listeners.collect();
            Ok(pb::DescribeListenersResponse { listeners, next_marker: page.next_token })
        })
    }

    async fn modify_listener(
        &self,
        mut request: Request<pb::ModifyListenerRequest>,
    ) -> RpcResult<pb::ModifyListenerResponse> {
        super::login::seal_secrets(self, &mut request.get_mut().default_actions)?;
        let modify = |request: &_, view: &_, _: &mut _| validate::modify(request, view);
        let response = self.change(request, modify, |subject, view| {
            Ok(pb::ModifyListenerResponse { listeners: vec![find_and_render(&subject, view)?] })
        });
        response.await
    }

    fn delete_listener(
        &self,
        request: Request<pb::DeleteListenerRequest>,
    ) -> Reply<'_, pb::DeleteListenerResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteListenerResponse {}))
    }

    fn describe_listener_attributes(
        &self,
        request: Request<pb::DescribeListenerAttributesRequest>,
    ) -> Reply<'_, pb::DescribeListenerAttributesResponse> {
        self.read(request, |request, view| {
            let attributes = validate::attributes(request, view)?;
            Ok(pb::DescribeListenerAttributesResponse { attributes })
        })
    }

    fn modify_listener_attributes(
        &self,
        request: Request<pb::ModifyListenerAttributesRequest>,
    ) -> Reply<'_, pb::ModifyListenerAttributesResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify_attributes(request, view);
        self.change(request, modify, |attributes, _| Ok(pb::ModifyListenerAttributesResponse { attributes }))
    }

    fn add_listener_certificates(
        &self,
        request: Request<pb::AddListenerCertificatesRequest>,
    ) -> Reply<'_, pb::AddListenerCertificatesResponse> {
        let add = |request: &_, view: &_, _: &mut _| validate::add_certificates(request, view);
        self.change(request, add, |certificates, _| Ok(pb::AddListenerCertificatesResponse { certificates }))
    }

    fn remove_listener_certificates(
        &self,
        request: Request<pb::RemoveListenerCertificatesRequest>,
    ) -> Reply<'_, pb::RemoveListenerCertificatesResponse> {
        let remove = |request: &_, view: &_, _: &mut _| validate::remove_certificates(request, view);
        self.change(request, remove, |(), _| Ok(pb::RemoveListenerCertificatesResponse {}))
    }

    fn describe_listener_certificates(
        &self,
        request: Request<pb::DescribeListenerCertificatesRequest>,
    ) -> Reply<'_, pb::DescribeListenerCertificatesResponse> {
        self.read(request, |request, view| {
            let page = validate::certificates(request, view)?;
            Ok(pb::DescribeListenerCertificatesResponse {
                certificates: page.items,
                next_marker: page.next_token,
            })
        })
    }

    fn describe_ssl_policies(
        &self,
        request: Request<pb::DescribeSslPoliciesRequest>,
    ) -> Reply<'_, pb::DescribeSslPoliciesResponse> {
        self.read(request, |request, _| {
            let page = validate::policies(request)?;
            Ok(pb::DescribeSslPoliciesResponse { ssl_policies: page.items, next_marker: page.next_token })
        })
    }
}

fn find_and_render((name, id): &ListenerKey, view: &State) -> Result<pb::Listener, Error> {
    let balancer = view.elb().balancers().find(|balancer| balancer.name == *name).ok_or(DELETED_ERROR)?;
    let found = balancer.listeners.iter().find(|listener| listener.id == *id).ok_or(DELETED_ERROR)?;
    Ok(render_listener(balancer, found, view))
}

fn render_listener(balancer: &LoadBalancer, listener: &Listener, view: &State) -> pb::Listener {
    let off =
        pb::MutualAuthentication { mode: Some("off".to_owned()), ..pb::MutualAuthentication::default() };
    pb::Listener {
        listener_arn: Some(balancer.listener_arn(listener, view.scope())),
        load_balancer_arn: Some(balancer.arn(view.scope())),
        port: Some(listener.port.into()),
        default_actions: action::to_api(&listener.spec.default_actions),
        mutual_authentication: (listener.spec.protocol() == "HTTPS")
            .then(|| listener.spec.mutual_authentication.clone().unwrap_or(off)),
        ..listener.spec.to_owned_message()
    }
}
