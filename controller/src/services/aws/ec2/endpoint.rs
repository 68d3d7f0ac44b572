//! The handlers and messages of VPC endpoints, endpoint services and prefix lists.

use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::endpoints_server::Endpoints;
use berth_state::ec2::view::vpc::Catalog;
use berth_state::state::State;
use berth_types::ec2::vpc::{Endpoint, Kind, Resource};
use berth_validation::ec2::vpc::endpoint::{
    self as validate, FULL_ACCESS, GATEWAY_SERVICES, prefix_list_id, service, service_name,
};
use tonic::Request;

use super::render::{group_identifier, tags, text};
use super::select::{page, select};
use super::vpc::{edits, named};
use crate::api::handlers::{Handlers, Reply};

/// The VPC endpoint services that are listed by default. Any other service can be requested by name.
const SERVICES: &str = "autoscaling dynamodb ec2 ec2messages ecr.api ecr.dkr ecs ecs-agent ecs-telemetry \
    elasticloadbalancing events kms logs monitoring s3 secretsmanager servicediscovery sns ssm ssmmessages sts";

impl Endpoints for Handlers {
    edits! {
        modify_vpc_endpoint(ModifyVpcEndpointRequest) = validate::modify;
    }

    fn create_vpc_endpoint(
        &self,
        request: Request<pb::CreateVpcEndpointRequest>,
    ) -> Reply<'_, pb::CreateVpcEndpointResponse> {
        self.edit_vpc(request, validate::create, |created, catalog| pb::CreateVpcEndpointResponse {
            vpc_endpoint: Some(endpoint(&created, catalog)),
            client_token: created.client_token,
        })
    }

    fn delete_vpc_endpoints(
        &self,
        request: Request<pb::DeleteVpcEndpointsRequest>,
    ) -> Reply<'_, pb::DeleteVpcEndpointsResponse> {
        let item = |id: String| {
            let missing = Endpoint::missing(&id);
            let error = pb::UnsuccessfulItemError {
                code: text(missing.exception.name()),
                message: Some(missing.message),
            };
            pb::UnsuccessfulItem { resource_id: Some(id), error: Some(error) }
        };
        self.edit_vpc(request, validate::delete, move |missing, _| pb::DeleteVpcEndpointsResponse {
            unsuccessful: missing.into_iter().map(item).collect(),
        })
    }

    fn describe_vpc_endpoints(
        &self,
        request: Request<pb::DescribeVpcEndpointsRequest>,
    ) -> Reply<'_, pb::DescribeVpcEndpointsResponse> {
        self.read_vpc(request, |request, catalog| {
            let all =
                named(&request.vpc_endpoint_ids, catalog)?.iter().map(|it| endpoint(it, catalog)).collect();
            let (vpc_endpoints, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeVpcEndpointsResponse { vpc_endpoints, next_token })
        })
    }

    fn describe_vpc_endpoint_services(
        &self,
        request: Request<pb::DescribeVpcEndpointServicesRequest>,
    ) -> Reply<'_, pb::DescribeVpcEndpointServicesResponse> {
        self.read_vpc(request, |request, catalog| {
            let given = request.service_names.iter().map(|name| service(name, catalog.view));
            let mut services = given.collect::<Result<BTreeSet<&str>, _>>()?;
            if services.is_empty() {
                services.extend(SERVICES.split_whitespace());
            }
            let all = services.into_iter().flat_map(|service| details(service, catalog)).collect();
            let (service_details, next_token): (Vec<pb::ServiceDetail>, _) = select(all, &page!(request))?;
            let names: BTreeSet<String> =
                service_details.iter().map(|it| it.service_name().to_owned()).collect();
            let service_names = names.into_iter().collect();
            Ok(pb::DescribeVpcEndpointServicesResponse { service_names, service_details, next_token })
        })
    }

    fn describe_prefix_lists(
        &self,
        request: Request<pb::DescribePrefixListsRequest>,
    ) -> Reply<'_, pb::DescribePrefixListsResponse> {
        self.read(request, |request, view| {
            let all = GATEWAY_SERVICES.map(|service| prefix_list(service, view)).to_vec();
            let (prefix_lists, next_token) = select(all, &page!(request, &request.prefix_list_ids))?;
            Ok(pb::DescribePrefixListsResponse { prefix_lists, next_token })
        })
    }
}

fn endpoint(endpoint: &Resource<Endpoint>, catalog: &Catalog<'_>) -> pb::VpcEndpoint {
    let (spec, view) = (&endpoint.spec, catalog.view);
    pb::VpcEndpoint {
        vpc_endpoint_id: text(&endpoint.id),
        vpc_endpoint_type: text(if spec.is_gateway { "Gateway" } else { "Interface" }),
        vpc_id: text(&spec.vpc_id),
        service_name: text(&spec.service_name),
        service_region: text(&view.scope().region),
        state: text("available"),
        owner_id: text(&view.scope().account),
        policy_document: text(spec.policy.as_deref().unwrap_or(FULL_ACCESS)),
        route_table_ids: spec.tables.iter().filter(|id| catalog.find(id).is_some()).cloned().collect(),
        subnet_ids: spec.subnets.iter().cloned().collect(),
        groups: spec.groups.iter().map(|id| group_identifier(id, view)).collect(),
        ip_address_type: text(endpoint.spec.ip_address_type.as_deref().unwrap_or("ipv4")),
        private_dns_enabled: Some(spec.private_dns),
        dns_options: Some(pb::EndpointDnsOptions {
            dns_record_ip_type: text(&spec.dns_record_type),
            private_dns_only_for_inbound_resolver_endpoint: spec.inbound_resolver_only,
        }),
        requester_managed: Some(false),
        creation_timestamp: Some(spec.created_at.to_message()),
        dns_entries: Vec::new(),
        tags: tags(&endpoint.tags),
    }
}

/// Returns one `ServiceDetail` for each endpoint type that the service supports.
fn details(service: &str, catalog: &Catalog<'_>) -> Vec<pb::ServiceDetail> {
    let (name, region) = (service_name(service, catalog.view), &catalog.view.scope().region);
    let detail = |kind: &str| pb::ServiceDetail {
        service_id: Some(prefix_list_id(&format!("{name} {kind}")).replacen("pl", "vpce-svc", 1)),
        service_name: text(&name),
        service_type: vec![pb::ServiceTypeDetail { service_type: text(kind) }],
        service_region: text(region),
        owner: text("amazon"),
        availability_zones: catalog.zones.listed().iter().map(|letter| format!("{region}{letter}")).collect(),
        acceptance_required: Some(false),
        vpc_endpoint_policy_supported: Some(false),
        supported_ip_address_types: vec!["ipv4".to_owned()],
    };
    GATEWAY_SERVICES
        .contains(&service)
        .then_some("Gateway")
        .into_iter()
        .chain(["Interface"])
        .map(detail)
        .collect()
}

fn prefix_list(service: &str, view: &State) -> pb::PrefixList {
    let name = service_name(service, view);
    pb::PrefixList {
        prefix_list_id: Some(prefix_list_id(&name)),
        prefix_list_name: Some(name),
        cidrs: Vec::new(),
    }
}
