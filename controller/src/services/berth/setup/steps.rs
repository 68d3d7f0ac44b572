//! Calls the steps of one request. Each is authorised and audited like a call of its own, and all are committed together.

use berth_proto::convention::{CLUSTER_TAG, copy_of};
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;
use berth_proto::operation::Operation;
use berth_proto::rpc::Portable as _;
use berth_proto::rpc::client::Client;
use berth_state::ecs::view::name;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Extensions, Request, Status};

use crate::api::authorization::probe::Probe;
use crate::api::error::{Error, IntoStatus as _, Unauthenticated, aws_exception_of};
use crate::api::handlers::{Handlers, Shared};
use crate::api::transaction::{Committed, Transaction};
use crate::config::region::SelectedRegion;

/// A request begins again at most this often. Each conflict means that another change has succeeded.
const CONFLICTS: usize = 100;

/// The attempts of one request.
pub(super) struct Attempts<'a> {
    shared: &'a Shared,
    key: ServiceKey,
    probe: Probe,
    region: SelectedRegion,
    turn: Option<OwnedSemaphorePermit>,
    conflicts: usize,
}

pub(super) struct Steps {
    /// The names of the cluster and of the service, also if the request had ARNs.
    pub(super) cluster: String,
    pub(super) service: String,
    transaction: Transaction,
    caller: Extensions,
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

// === impl Attempts ===

impl<'a> Attempts<'a> {
    pub(super) fn new(
        shared: &'a Shared,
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
        Ok(Self { shared, key, probe, region, turn: None, conflicts: 0 })
    }

    pub(super) async fn read(&self) -> Result<Steps, Status> {
        let transaction = Transaction::begin(self.shared, self.probe.operations(), used_services).await?;
        let mut caller = Extensions::new();
        caller.insert(self.probe.principal().clone());
        caller.insert(self.region.clone());
        let (cluster, service) = (self.key.cluster.to_string(), self.key.name.to_string());
        Ok(Steps { cluster, service, transaction, caller, notes: Mutex::default() })
    }

    /// Begins an attempt. Requests that have had a conflict take turns, or n of them would write n² log entries.
    pub(super) async fn begin(&mut self) -> Result<Steps, Status> {
        if self.conflicts > 0 && self.turn.is_none() {
            self.turn = Some(self.shared.service_changes.lock(self.key.to_string()).await);
        }
        self.read().await
    }

    pub(super) async fn commit(&mut self, steps: Steps) -> Result<Committed, Status> {
        let committed =
            steps.transaction.commit(self.shared, self.region.0.as_ref(), &self.key, None).await?;
        self.conflicts += usize::from(committed == Committed::Conflict);
        if self.conflicts > CONFLICTS {
            let message = format!(
                "Other requests keep changing service {}, so this one changed nothing. Try again.",
                self.key.name
            );
            return Err(ApiError::new(Exception::Conflict, message).into_status());
        }
        Ok(committed)
    }
}

// === impl Steps ===

impl Steps {
    /// Calls one operation. It runs on a copy of the state, so it must change nothing but the state.
    pub(super) fn call<R: Operation>(&self, request: R) -> BoxFuture<'_, Result<R::Response, Status>> {
        let response = self.send(R::PATH, request.written());
        Box::pin(async {
            R::Response::read(&response.await?).map_err(|error| Status::internal(error.to_string()))
        })
    }

    async fn send(&self, path: &'static str, message: Vec<u8>) -> Result<Bytes, Status> {
        let mut client =
            Client::<_, ()>::new(self.transaction.routes()).max_decoding_message_size(usize::MAX);
        let request = Request::from_parts(MetadataMap::new(), self.caller.clone(), message);
        // The headers of the step's response do not belong into the response of the whole request.
        let response = Box::pin(client.send_encoded(request, path))
            .await
            .map_err(|it| Status::with_details(it.code(), it.message(), it.details().to_vec().into()))?;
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
        &crate::services::aws::ecs::definition::SERVICE,
        &crate::services::aws::elbv2::definition::SERVICE,
        &crate::services::aws::secretsmanager::definition::SERVICE,
        &crate::services::aws::ssm::definition::SERVICE,
        &crate::services::berth::volume::definition::SERVICE,
    ];
    used.iter().fold(Routes::default(), |routes, service| (service.routes)(routes, handlers))
}
