//! The handlers that expose and configure a service, by calling other operations as their caller (ADR 96).

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::service_setup_server::ServiceSetup;
use tonic::{Request, Response};

use self::steps::Steps;
use crate::api::handlers::{Handlers, RpcResult};

mod alternate_group;
mod changes;
mod configure;
mod expose;
mod ports;
mod secret;
mod steps;
mod volume;

impl ServiceSetup for Handlers {
    async fn expose_service(
        &self,
        request: Request<pb::ExposeServiceRequest>,
    ) -> RpcResult<pb::ExposeServiceResponse> {
        let (_, extensions, request) = request.into_parts();
        let steps = Steps::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        Box::pin(expose::run(&steps.on_copy(self.shared()).await?, &request)).await?;
        Box::pin(expose::run(&steps, &request)).await.map(Response::new)
    }

    async fn describe_exposed_ports(
        &self,
        request: Request<pb::DescribeExposedPortsRequest>,
    ) -> RpcResult<pb::DescribeExposedPortsResponse> {
        let (_, extensions, request) = request.into_parts();
        let steps = Steps::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        Box::pin(expose::describe(&steps, &request.ports)).await.map(Response::new)
    }

    async fn configure_service(
        &self,
        request: Request<pb::ConfigureServiceRequest>,
    ) -> RpcResult<pb::ConfigureServiceResponse> {
        let (_, extensions, request) = request.into_parts();
        let steps = Steps::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        Box::pin(configure::run(&steps.on_copy(self.shared()).await?, &request)).await?;
        Box::pin(configure::run(&steps, &request)).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests;
