//! The exceptions that ECS declares for each operation. SDKs have types only for those, so an undeclared exception is
//! reported as ClientException, which every operation declares. Source: the API model of 2014-11-13.

use super::fault::Fault;
use super::target::Operation;
use crate::services::definition::AwsService;

/// The fallback exception, which every ECS operation declares.
const GENERAL: &str = "ClientException";

/// The operations that declare UnsupportedFeatureException.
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
/// The operations that do not declare ClusterNotFoundException.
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
/// The operations that declare ResourceNotFoundException.
const WITH_RESOURCE: [&str; 7] = [
    "DescribeExpressGatewayService",
    "DescribeGatewayRoute",
    "DisassociateGatewayFromCluster",
    "GetTaskProtection",
    "TagResource",
    "UntagResource",
    "UpdateTaskProtection",
];

/// The exceptions that GuardDuty reports as BadRequestException, its only client error.
const BAD_REQUESTS: [&str; 3] =
    ["InvalidParameterException", "LimitExceededException", "ResourceNotFoundException"];

/// Renames a fault of ECS or GuardDuty if the operation does not declare its exception.
pub(super) fn as_declared(service: &AwsService, operation: &Operation, fault: Fault) -> Fault {
    if service.signing_name == "guardduty" && BAD_REQUESTS.contains(&fault.name.as_str()) {
        return Fault { name: "BadRequestException".to_owned(), ..fault };
    }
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
    fn operations_declare_only_their_listed_exceptions() {
        assert!(is_declared("CreateService", "UnsupportedFeatureException"));
        assert!(!is_declared("CreateCluster", "UnsupportedFeatureException"));
        assert!(!is_declared("DiscoverPollEndpoint", "ClusterNotFoundException"));
        assert!(is_declared("ListTasks", "ClusterNotFoundException"));
    }
}
