//! The errors that ECS declares for an operation. Clients have a type for these and for no others, so an error that is not among
//! them goes by the name that every operation has. Source: the API model of 2014-11-13.

use super::fault::Fault;
use super::target::Operation;
use crate::services::definition::AwsService;

/// Every operation declares it.
const GENERAL: &str = "ClientException";

/// Operations that can be refused with UnsupportedFeatureException.
const UNSUPPORTED: [&str; 43] = [
    "AssociateGatewayWithCluster",
    "ContinueServiceDeployment",
    "CreateCapacityProvider",
    "CreateDaemon",
    "CreateExpressGatewayService",
    "CreateGateway",
    "CreateService",
    "CreateTaskSet",
    "DeleteCapacityProvider",
    "DeleteDaemon",
    "DeleteExpressGatewayService",
    "DeleteGateway",
    "DeleteTaskSet",
    "DescribeCapacityProviders",
    "DescribeDaemon",
    "DescribeDaemonDeployments",
    "DescribeDaemonRevisions",
    "DescribeExpressGatewayService",
    "DescribeGateway",
    "DescribeGatewayResources",
    "DescribeGatewayRoute",
    "DescribeServiceDeployments",
    "DescribeServiceRevisions",
    "DescribeTaskSets",
    "DisassociateGatewayFromCluster",
    "GetTaskProtection",
    "ListDaemonDeployments",
    "ListDaemons",
    "ListGatewayClusterAssociations",
    "ListGatewayRoutes",
    "ListGateways",
    "ListServiceDeployments",
    "RunTask",
    "StartTask",
    "StopServiceDeployment",
    "UpdateCapacityProvider",
    "UpdateDaemon",
    "UpdateExpressGatewayService",
    "UpdateGateway",
    "UpdateService",
    "UpdateServicePrimaryTaskSet",
    "UpdateTaskProtection",
    "UpdateTaskSet",
];
/// Operations that cannot be refused with ClusterNotFoundException.
const WITHOUT_CLUSTER: [&str; 30] = [
    "ContinueServiceDeployment",
    "CreateCluster",
    "CreateGateway",
    "DeleteAccountSetting",
    "DeleteDaemonTaskDefinition",
    "DeleteGateway",
    "DeleteTaskDefinitions",
    "DeregisterTaskDefinition",
    "DescribeClusters",
    "DescribeDaemonTaskDefinition",
    "DescribeGateway",
    "DescribeGatewayResources",
    "DescribeGatewayRoute",
    "DescribeTaskDefinition",
    "DiscoverPollEndpoint",
    "ListAccountSettings",
    "ListClusters",
    "ListDaemonTaskDefinitions",
    "ListGatewayClusterAssociations",
    "ListGatewayRoutes",
    "ListGateways",
    "ListServicesByNamespace",
    "ListTaskDefinitionFamilies",
    "ListTaskDefinitions",
    "PutAccountSetting",
    "PutAccountSettingDefault",
    "RegisterDaemonTaskDefinition",
    "RegisterTaskDefinition",
    "StopServiceDeployment",
    "UpdateGateway",
];
/// Operations that can be refused with ResourceNotFoundException.
const WITH_RESOURCE: [&str; 7] = [
    "DescribeExpressGatewayService",
    "DescribeGatewayRoute",
    "DisassociateGatewayFromCluster",
    "GetTaskProtection",
    "TagResource",
    "UntagResource",
    "UpdateTaskProtection",
];

/// The same fault by a name that clients know for the operation.
pub(super) fn known(service: &AwsService, operation: &Operation, fault: Fault) -> Fault {
    if service.signing_name != "ecs" || is_declared(&operation.name, &fault.name) {
        return fault;
    }
    Fault { name: GENERAL.to_owned(), ..fault }
}

fn is_declared(operation: &str, name: &str) -> bool {
    match name {
        "UnsupportedFeatureException" => UNSUPPORTED.contains(&operation),
        "ClusterNotFoundException" => !WITHOUT_CLUSTER.contains(&operation),
        "ResourceNotFoundException" => WITH_RESOURCE.contains(&operation),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_operation_does_not_declare_has_the_general_name() {
        assert!(is_declared("CreateService", "UnsupportedFeatureException"));
        assert!(!is_declared("CreateCluster", "UnsupportedFeatureException"));
        assert!(!is_declared("DiscoverPollEndpoint", "ClusterNotFoundException"));
        assert!(is_declared("ListTasks", "ClusterNotFoundException"));
    }
}
