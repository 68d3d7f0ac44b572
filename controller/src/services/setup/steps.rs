//! Calls the steps of one request. Each is authorised, limited and audited like a call of its own.

use std::time::Duration;

use berth_proto::convention::{CLUSTER_TAG, copy_of};
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use berth_proto::operation::Operation;
use berth_proto::rpc::Portable as _;
use berth_proto::rpc::client::Client;
use berth_state::ecs::view::name;
use berth_types::core::error::ApiError;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Extensions, Request, Status};

use crate::api::authorization::probe::Probe;
use crate::api::error::{Error, IntoStatus as _, THROTTLING, Unauthenticated, aws_exception_of};
use crate::api::handlers::{Handlers, Shared};
use crate::api::scratch;
use crate::config::region::SelectedRegion;

/// A step waits this long for the rate limit of the caller's key, this many times, so that a request does not end halfway.
const THROTTLED: (Duration, usize) = (Duration::from_millis(250), 20);

pub(super) struct Steps {
    /// The names of the cluster and of the service, also if the request had ARNs.
    pub(super) cluster: String,
    pub(super) service: String,
    routes: Routes,
    probe: Probe,
    region: SelectedRegion,
    notes: Mutex<Vec<String>>,
}

pub(super) fn rejected(message: impl Into<String>) -> Status {
    ApiError::invalid(message.into()).into_status()
}

pub(super) fn is(status: &Status, exception: &str) -> bool {
    aws_exception_of(status).name.starts_with(exception)
}

pub(super) fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

// === impl Steps ===

impl Steps {
    pub(super) fn new(
        shared: &Shared,
        extensions: &Extensions,
        cluster: &str,
        service: &str,
    ) -> Result<Self, Status> {
        let probe =
            extensions.get::<Probe>().cloned().ok_or(Error::Unauthenticated(Unauthenticated::NoPrincipal))?;
        let region = SelectedRegion(SelectedRegion::of(extensions).cloned());
        let view = shared.parts.consensus.view().in_region(region.0.as_ref());
        let cluster = name::cluster(given(cluster).as_deref(), &view).map_err(Error::from)?;
        let key = name::service(service, &cluster, &view).map_err(Error::from)?;
        let routes = match shared.transport.get() {
            Some(transport) => transport
                .upgrade()
                .ok_or_else(|| Status::unavailable("The controller is stopping."))?
                .routes(),
            // The handlers of a dry run have no transport, and their consensus is the copy.
            None => {
                scratch::routes_on(shared.parts.consensus.clone(), shared, probe.operations(), used_services)
            }
        };
        Ok(Self {
            cluster: cluster.to_string(),
            service: key.name.to_string(),
            routes,
            probe,
            region,
            notes: Mutex::default(),
        })
    }

    /// Returns steps that change only a copy of the state.
    pub(super) async fn on_copy(&self, shared: &Shared) -> Result<Self, Status> {
        Ok(Self {
            routes: scratch::routes(
                shared,
                shared.installation().await?,
                self.probe.operations(),
                used_services,
            ),
            cluster: self.cluster.clone(),
            service: self.service.clone(),
            probe: self.probe.clone(),
            region: self.region.clone(),
            notes: Mutex::default(),
        })
    }

    /// The operation must change nothing but the state, because it also runs on the copy.
    pub(super) fn call<R: Operation>(&self, request: R) -> BoxFuture<'_, Result<R::Response, Status>> {
        let response = self.send(R::PATH, request.written());
        Box::pin(async {
            R::Response::read(&response.await?).map_err(|error| Status::internal(error.to_string()))
        })
    }

    async fn send(&self, path: &'static str, message: Vec<u8>) -> Result<Bytes, Status> {
        let mut client = Client::<_, ()>::new(self.routes.clone()).max_decoding_message_size(usize::MAX);
        let (mut caller, mut attempts) = (Extensions::new(), 0);
        caller.insert(self.probe.principal().clone());
        caller.insert(self.region.clone());
        let response = loop {
            let request = Request::from_parts(MetadataMap::new(), caller.clone(), message.clone());
            match Box::pin(client.send_encoded(request, path)).await {
                Err(status) if is(&status, THROTTLING) && attempts < THROTTLED.1 => attempts += 1,
                // The headers of the step's response do not belong into the response of the whole request.
                result => {
                    break result.map_err(|it| {
                        Status::with_details(it.code(), it.message(), it.details().to_vec().into())
                    })?;
                }
            }
            tokio::time::sleep(THROTTLED.0).await;
        };
        if let Some(text) = response.metadata().get("berth-warning").and_then(|text| text.to_str().ok()) {
            self.note(&format!("warning: {text}"));
        }
        Ok(response.into_inner())
    }

    pub(super) fn note(&self, text: &str) {
        self.notes.lock().push(text.to_owned());
    }

    pub(super) fn notes(&self) -> Vec<String> {
        self.notes.lock().clone()
    }

    pub(super) fn cluster_tag(&self) -> Vec<elb::Tag> {
        vec![elb::Tag { key: Some(CLUSTER_TAG.to_owned()), value: Some(self.cluster.clone()) }]
    }

    /// Returns the service, if it is ACTIVE.
    pub(super) async fn find_service(&self) -> Result<Option<ecs::Service>, Status> {
        let request = ecs::DescribeServicesRequest {
            cluster: Some(self.cluster.clone()),
            services: vec![self.service.clone()],
            include: vec![ecs::ServiceField::Tags.into()],
        };
        Ok(self.call(request).await?.services.pop().filter(|it| it.status() == "ACTIVE"))
    }

    pub(super) fn no_service(&self) -> Status {
        rejected(format!("there is no service `{}` in cluster {}", self.service, self.cluster))
    }

    /// Returns the request that registers a copy of a task definition.
    pub(super) async fn definition(&self, arn: &str) -> Result<ecs::RegisterTaskDefinitionRequest, Status> {
        let include = vec![ecs::TaskDefinitionField::Tags.into()];
        self.call(ecs::DescribeTaskDefinitionRequest { task_definition: Some(arn.to_owned()), include })
            .await
            .map(copy_of)
    }

    pub(super) fn update(&self) -> ecs::UpdateServiceRequest {
        ecs::UpdateServiceRequest {
            cluster: Some(self.cluster.clone()),
            service: Some(self.service.clone()),
            ..Default::default()
        }
    }
}

fn used_services(handlers: &Handlers) -> Routes {
    let used = [
        &crate::services::ecs::definition::SERVICE,
        &crate::services::elbv2::definition::SERVICE,
        &crate::services::secretsmanager::definition::SERVICE,
        &crate::services::ssm::definition::SERVICE,
        &crate::services::volume::definition::SERVICE,
    ];
    used.iter().fold(Routes::default(), |routes, service| (service.routes)(routes, handlers))
}
