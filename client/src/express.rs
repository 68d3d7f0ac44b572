//! Reads the Express services that `berth up` deploys.

use berth_proto::ecs::v1::{
    DescribeExpressGatewayServiceRequest, EcsExpressGatewayService, ExpressGatewayServiceConfiguration,
};

use crate::api;
use crate::context::Session;
use crate::failure::Failure;

/// Returns the active Express service of this name, or `None`. Fails if the name belongs to an ordinary service.
pub async fn find(session: &Session, name: &str) -> Result<Option<EcsExpressGatewayService>, Failure> {
    let found = api::services(session, &[name.to_owned()]).await?.services;
    let Some(service) = found.into_iter().find(|service| service.status() == "ACTIVE") else {
        return Ok(None);
    };
    let request =
        DescribeExpressGatewayServiceRequest { service_arn: service.service_arn, ..Default::default() };
    session.client.call(request).await.map(|it| it.service).map_err(|failure| {
        failure
            .hint("use `berth config` or `berth service update` for services that `berth up` did not create")
    })
}

pub fn current(service: &EcsExpressGatewayService) -> Option<&ExpressGatewayServiceConfiguration> {
    service.active_configurations.first()
}
