//! The handler of dry runs, and the operations that they can try.

use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::dry_runs_server::DryRuns;
use berth_proto::rpc::client::Client;
use berth_proto::schema::METHODS;
use berth_types::core::error::ApiError;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::{Instant, timeout_at};
use tonic::service::Routes;
use tonic::{Extensions, Request, Response, Status, Streaming};

use crate::api::auth::Principal;
use crate::api::authorization::probe::Probe;
use crate::api::error::{Error, IntoStatus as _, Unauthenticated};
use crate::api::handlers::{Handlers, RpcResult};
use crate::api::scratch;
use crate::config::region::SelectedRegion;
use crate::services::aws::{application_autoscaling, ec2, ecs, elbv2, secretsmanager, servicediscovery};
use crate::services::berth::{placement, volume};
use crate::services::definition::Definition;

/// These bound the copy of the state, and the calls, which no rate limit counts.
const DRY_RUN_CALLS: usize = 5_000;
const DRY_RUN_BYTES: usize = 8 << 20;
const DRY_RUN_TIME: Duration = Duration::from_secs(300);

/// The handlers of these operations must change nothing but the state. They must also return no secret.
static OPERATIONS: [(&Definition, &str); 9] = [
    (
        &crate::services::berth::admin::definition::SERVICE,
        "AddDomains RemoveDomains UpdateDomainRouting ListDomains ChangeSecurityGroup DescribeSecurityGroups \
         ExposeService DescribeExposedPorts ConfigureService",
    ),
    (
        &application_autoscaling::definition::SERVICE,
        "RegisterScalableTarget DeregisterScalableTarget DescribeScalableTargets PutScalingPolicy DeleteScalingPolicy \
         DescribeScalingPolicies",
    ),
    (&servicediscovery::definition::SERVICE, "CreateHttpNamespace"),
    (&ec2::definition::SERVICE, "CreateSecurityGroup"),
    (
        &ecs::definition::SERVICE,
        "RegisterTaskDefinition DescribeTaskDefinition CreateService UpdateService DeleteService DescribeServices \
         ListServices ListTaskDefinitions TagResource UntagResource DescribeExpressGatewayService",
    ),
    (
        &elbv2::definition::SERVICE,
        "CreateLoadBalancer DeleteLoadBalancer DescribeLoadBalancers SetIpAddressType CreateListener ModifyListener \
         DescribeListeners ModifyRule DescribeRules CreateTargetGroup ModifyTargetGroup DeleteTargetGroup \
         DescribeTargetGroups ModifyTargetGroupAttributes DescribeTargetGroupAttributes AddTags DescribeTags",
    ),
    (&placement::definition::SERVICE, "DescribeClusterQuota WhatIf"),
    (&secretsmanager::definition::SERVICE, "CreateSecret PutSecretValue DescribeSecret"),
    (&volume::definition::SERVICE, "DescribeArchive DescribeVolumes DeleteVolume"),
];

impl DryRuns for Handlers {
    type DryRunStream = BoxStream<'static, Result<pb::DryRunResponse, Status>>;

    async fn dry_run(&self, request: Request<Streaming<pb::DryRunRequest>>) -> RpcResult<Self::DryRunStream> {
        let mut caller = Extensions::new();
        let known = request
            .extensions()
            .get::<Principal>()
            .cloned()
            .zip(request.extensions().get::<Probe>().cloned());
        let (principal, probe) = known.ok_or(Error::Unauthenticated(Unauthenticated::NoPrincipal))?;
        caller.insert(principal);
        caller.insert(SelectedRegion(SelectedRegion::of(request.extensions()).cloned()));
        let mut calls = request.into_inner();
        if calls.message().await? != Some(pb::DryRunRequest::default()) {
            return Err(ApiError::invalid("The first message must be empty.").into_status());
        }
        let (slot, view) = (self.shared().load.open_stream()?, self.shared().installation().await?);
        let routes = scratch::routes(self.shared(), view, probe.operations(), services);
        let responses = async_stream::try_stream! {
            let (_slot, deadline) = (slot, Instant::now() + DRY_RUN_TIME);
            let (mut count, mut bytes) = (0, 0);
            while let Some(call) = timeout_at(deadline, calls.message()).await.map_err(|_| over_limit())?? {
                (count, bytes) = (count + 1, bytes + call.request.len());
                if count > DRY_RUN_CALLS || bytes > DRY_RUN_BYTES {
                    Err(over_limit())?;
                }
                yield match Box::pin(send(routes.clone(), caller.clone(), call)).await {
                    Ok(response) => pb::DryRunResponse { response, ..Default::default() },
                    Err(status) => pb::DryRunResponse {
                        response: Vec::new(),
                        code: status.code().into(),
                        message: status.message().to_owned(),
                        details: status.details().to_vec(),
                    },
                };
            }
        };
        Ok(Response::new(responses.boxed()))
    }
}

/// Returns the routes for a copy of the state. Call only the methods that it [`offers`].
pub(crate) fn services(handlers: &Handlers) -> Routes {
    OPERATIONS.iter().fold(Routes::default(), |routes, (service, _)| (service.routes)(routes, handlers))
}

pub(crate) fn offers(path: &str) -> bool {
    let Ok(method) = METHODS.binary_search_by_key(&path, |it| it.path).map(|at| &METHODS[at]) else {
        return false;
    };
    OPERATIONS.iter().any(|(service, names)| {
        service.package == method.package && names.split(' ').any(|name| name == method.name)
    })
}

async fn send(routes: Routes, caller: Extensions, call: pb::DryRunRequest) -> Result<Vec<u8>, Status> {
    let method = METHODS.iter().find(|it| it.input.full_name == call.request_type && offers(it.path));
    let method = method.ok_or_else(|| Status::unimplemented("This operation cannot be tried."))?;
    let mut client = Client::<_, ()>::new(routes).max_decoding_message_size(usize::MAX);
    let request = Request::from_parts(tonic::metadata::MetadataMap::new(), caller, call.request);
    Ok(client.send_encoded(request, method.path).await?.into_inner().into())
}

fn over_limit() -> Status {
    let limits = format!("{DRY_RUN_CALLS} calls, {DRY_RUN_BYTES} bytes and {DRY_RUN_TIME:?}");
    ApiError::invalid(format!("A dry run is limited to {limits}.")).into_status()
}
