//! Tests that the gateway and Express service operations return an ECS error or an empty result when no such resource
//! exists.

use berth_proto::ecs::v1 as pb;
use berth_proto::ecs::v1::express_gateway_services_client::ExpressGatewayServicesClient;
use berth_proto::ecs::v1::gateways_client::GatewaysClient;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};

fn gateways(controller: &Controller) -> GatewaysClient<SignedChannel> {
    GatewaysClient::new(controller.signed())
}

fn express(controller: &Controller) -> ExpressGatewayServicesClient<SignedChannel> {
    ExpressGatewayServicesClient::new(controller.signed())
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn guarded() -> pb::GatewayConfiguration {
    let own = pb::HostSharedAlbConfiguration { web_acl_arn: text("acl"), ..Default::default() };
    pb::GatewayConfiguration { host_shared_alb: Some(own) }
}

cases!(
    "ecs",
    (CreateGateway, Rejected, no_gateway_has_a_web_acl, async |controller| {
        let request = pb::CreateGatewayRequest {
            name: text("edge"),
            infrastructure_role_arn: text("role"),
            configuration: Some(guarded()),
            ..Default::default()
        };
        let answer = gateways(&controller).create_gateway(request).await;
        assert_eq!(exception(answer), "UnsupportedFeatureException");
    }),
    (DescribeGateway, Rejected, there_is_no_gateway_to_describe, async |controller| {
        let request = pb::DescribeGatewayRequest { gateway: text("edge") };
        let answer = gateways(&controller).describe_gateway(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (DescribeGatewayResources, Rejected, there_is_no_gateway_with_resources, async |controller| {
        let request = pb::DescribeGatewayResourcesRequest { gateway: text("edge"), ..Default::default() };
        let answer = gateways(&controller).describe_gateway_resources(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (UpdateGateway, Rejected, there_is_no_gateway_to_update, async |controller| {
        let request = pb::UpdateGatewayRequest { gateway: text("edge"), ..Default::default() };
        let answer = gateways(&controller).update_gateway(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (DeleteGateway, Rejected, there_is_no_gateway_to_delete, async |controller| {
        let request = pb::DeleteGatewayRequest { gateway: text("edge") };
        let answer = gateways(&controller).delete_gateway(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (ListGateways, Rejected, a_page_of_gateways_has_an_entry_at_least, async |controller| {
        let request = pb::ListGatewaysRequest { max_results: Some(0), ..Default::default() };
        let answer = gateways(&controller).list_gateways(request).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
    (DescribeGatewayRoute, Rejected, there_is_no_route_of_a_gateway, async |controller| {
        let request = pb::DescribeGatewayRouteRequest { gateway_route_arn: text("route") };
        let answer = gateways(&controller).describe_gateway_route(request).await;
        assert_eq!(exception(answer), "ResourceNotFoundException");
    }),
    (ListGatewayRoutes, Rejected, there_is_no_gateway_with_routes, async |controller| {
        let request = pb::ListGatewayRoutesRequest { gateway: text("edge"), ..Default::default() };
        let answer = gateways(&controller).list_gateway_routes(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (AssociateGatewayWithCluster, Rejected, there_is_no_gateway_to_associate, async |controller| {
        let request =
            pb::AssociateGatewayWithClusterRequest { gateway: text("edge"), cluster: text("default") };
        let answer = gateways(&controller).associate_gateway_with_cluster(request).await;
        assert_eq!(exception(answer), "GatewayNotFoundException");
    }),
    (DisassociateGatewayFromCluster, Rejected, the_cluster_of_a_gateway_must_be_there, async |controller| {
        let request =
            pb::DisassociateGatewayFromClusterRequest { gateway: text("edge"), cluster: text("nowhere") };
        let answer = gateways(&controller).disassociate_gateway_from_cluster(request).await;
        assert_eq!(exception(answer), "ClusterNotFoundException");
    }),
    (
        ListGatewayClusterAssociations,
        Rejected,
        a_page_of_associations_has_a_hundred_entries_at_most,
        async |controller| {
            let request =
                pb::ListGatewayClusterAssociationsRequest { max_results: Some(101), ..Default::default() };
            let answer = gateways(&controller).list_gateway_cluster_associations(request).await;
            assert_eq!(exception(answer), "InvalidParameterException");
        }
    ),
    (CreateExpressGatewayService, Rejected, an_express_gateway_service_has_an_image, async |controller| {
        let request = pb::CreateExpressGatewayServiceRequest {
            infrastructure_role_arn: text("role"),
            ..Default::default()
        };
        let answer = express(&controller).create_express_gateway_service(request).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
    (
        DescribeExpressGatewayService,
        Rejected,
        there_is_no_express_gateway_service_to_describe,
        async |controller| {
            let request =
                pb::DescribeExpressGatewayServiceRequest { service_arn: text("shop"), ..Default::default() };
            let answer = express(&controller).describe_express_gateway_service(request).await;
            assert_eq!(exception(answer), "ResourceNotFoundException");
        }
    ),
    (
        UpdateExpressGatewayService,
        Rejected,
        there_is_no_express_gateway_service_to_update,
        async |controller| {
            let request =
                pb::UpdateExpressGatewayServiceRequest { service_arn: text("shop"), ..Default::default() };
            let answer = express(&controller).update_express_gateway_service(request).await;
            assert_eq!(exception(answer), "ServiceNotFoundException");
        }
    ),
    (
        DeleteExpressGatewayService,
        Rejected,
        there_is_no_express_gateway_service_to_delete,
        async |controller| {
            let request = pb::DeleteExpressGatewayServiceRequest { service_arn: text("shop") };
            let answer = express(&controller).delete_express_gateway_service(request).await;
            assert_eq!(exception(answer), "ServiceNotFoundException");
        }
    ),
    (ListGateways, Succeeded, there_are_no_gateways, async |controller| {
        let request = pb::ListGatewaysRequest::default();
        let answer = gateways(&controller).list_gateways(request).await.unwrap().into_inner();
        assert_eq!((answer.gateways.len(), answer.next_token), (0, None));
    }),
    (ListGatewayRoutes, Succeeded, there_are_no_routes, async |controller| {
        let request = pb::ListGatewayRoutesRequest::default();
        let answer = gateways(&controller).list_gateway_routes(request).await.unwrap().into_inner();
        assert_eq!((answer.gateway_routes.len(), answer.next_token), (0, None));
    }),
    (ListGatewayClusterAssociations, Succeeded, no_gateway_is_associated, async |controller| {
        let request = pb::ListGatewayClusterAssociationsRequest::default();
        let answer =
            gateways(&controller).list_gateway_cluster_associations(request).await.unwrap().into_inner();
        assert_eq!((answer.gateway_cluster_associations.len(), answer.next_token), (0, None));
    }),
);
