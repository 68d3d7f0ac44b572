//! The requests that publish the ports of one service.

use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::Service;

use crate::context::Session;
use crate::failure::Failure;

pub async fn describe(
    session: &Session,
    service: &str,
    ports: &[pb::ExposedPort],
    known: Option<&Service>,
) -> Result<pb::DescribeExposedPortsResponse, Failure> {
    let pb::ExposeServiceRequest { cluster, service, ports, .. } = request(session, service, ports);
    let has_ports = !ports.is_empty();
    match session.client.call(pb::DescribeExposedPortsRequest { cluster, service, ports }).await {
        Err(failure) if !has_ports && can_do_without(&failure, known) => {
            Ok(pb::DescribeExposedPortsResponse { is_current: true, ..Default::default() })
        }
        result => result,
    }
}

/// Returns the request that leaves a service with the load balancers of `ports`, and no others.
pub fn request(session: &Session, service: &str, ports: &[pb::ExposedPort]) -> pb::ExposeServiceRequest {
    pb::ExposeServiceRequest {
        cluster: session.cluster.clone(),
        service: service.to_owned(),
        ports: ports.to_vec(),
        prune: true,
        prepare_only: true,
        ..Default::default()
    }
}

pub async fn send(
    session: &Session,
    request: pb::ExposeServiceRequest,
    known: Option<&Service>,
) -> Result<pb::ExposeServiceResponse, Failure> {
    // Most services have no port, and need no entry in the audit trail for that.
    if request.ports.is_empty() && describe(session, &request.service, &[], known).await?.is_current {
        return Ok(pb::ExposeServiceResponse::default());
    }
    session.client.call(request).await
}

/// Older controllers lack the operation, but can still run a service that has no load balancer.
fn can_do_without(failure: &Failure, known: Option<&Service>) -> bool {
    failure.is("UnknownOperationException") && known.is_none_or(|service| service.load_balancers.is_empty())
}
