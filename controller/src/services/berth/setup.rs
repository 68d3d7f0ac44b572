//! The handlers that expose and configure a service, by calling other operations as their caller (docs/design/api.md),
//! in a transaction.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::service_setup_server::ServiceSetup;
use tonic::{Request, Response};

use self::steps::Attempts;
use crate::api::handlers::{Handlers, RpcResult};
use crate::api::transaction::Committed;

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
        let mut attempts = Attempts::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        loop {
            let steps = Box::pin(attempts.begin()).await?;
            let response = Box::pin(expose::run(&steps, &request)).await?;
            if Box::pin(attempts.commit(steps)).await? == Committed::Yes {
                return Ok(Response::new(response));
            }
        }
    }

    async fn describe_exposed_ports(
        &self,
        request: Request<pb::DescribeExposedPortsRequest>,
    ) -> RpcResult<pb::DescribeExposedPortsResponse> {
        let (_, extensions, request) = request.into_parts();
        let attempts = Attempts::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        let steps = Box::pin(attempts.read()).await?;
        Box::pin(expose::describe(&steps, &request.ports)).await.map(Response::new)
    }

    async fn configure_service(
        &self,
        request: Request<pb::ConfigureServiceRequest>,
    ) -> RpcResult<pb::ConfigureServiceResponse> {
        let (_, extensions, request) = request.into_parts();
        let mut attempts = Attempts::new(self.shared(), &extensions, &request.cluster, &request.service)?;
        loop {
            let steps = Box::pin(attempts.begin()).await?;
            let response = Box::pin(configure::run(&steps, &request)).await?;
            if Box::pin(attempts.commit(steps)).await? == Committed::Yes {
                return Ok(Response::new(response));
            }
        }
    }
}

#[cfg(test)]
mod tests;
