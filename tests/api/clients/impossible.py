"""Errors that the API model knows of an operation and that Berth never answers it with, each with the reason."""

# ECS has two words for what is wrong with a request, and Berth uses for each cause the one that ECS is known to use.
ALWAYS_INVALID = "whatever is wrong with such a request is an InvalidParameterException or has an error of its own"

IMPOSSIBLE = [
    (
        "ClientException",
        """
        ContinueServiceDeployment CreateCluster DeleteAccountSetting DeleteAttributes DeleteCapacityProvider DeleteCluster
        DeleteService DeleteTaskSet DeregisterContainerInstance DescribeCapacityProviders DescribeClusters
        DescribeContainerInstances DescribeServiceDeployments DescribeServiceRevisions DescribeServices DescribeTaskSets
        DescribeTasks ExecuteCommand GetTaskProtection ListAccountSettings ListAttributes ListClusters
        ListContainerInstances ListServiceDeployments ListServices ListServicesByNamespace ListTagsForResource
        ListTaskDefinitionFamilies ListTaskDefinitions ListTasks PutAccountSetting PutAccountSettingDefault PutAttributes
        PutClusterCapacityProviders RegisterContainerInstance StopServiceDeployment StopTask SubmitAttachmentStateChanges
        UntagResource UpdateCapacityProvider UpdateCluster UpdateClusterSettings
        UpdateContainerInstancesState UpdateServicePrimaryTaskSet UpdateTaskProtection UpdateTaskSet
        """,
        ALWAYS_INVALID,
    ),
    (
        "UnsupportedFeatureException",
        """
        ContinueServiceDeployment DeleteCapacityProvider DeleteTaskSet DescribeCapacityProviders
        DescribeServiceDeployments DescribeServiceRevisions DescribeTaskSets GetTaskProtection ListServiceDeployments
        StopServiceDeployment UpdateServicePrimaryTaskSet UpdateTaskProtection UpdateTaskSet
        """,
        "nothing that can be asked of it is missing",
    ),
    (
        "UpdateInProgressException",
        """
        CreateCapacityProvider DeleteCapacityProvider DeleteCluster PutClusterCapacityProviders UpdateClusterSettings
        UpdateContainerAgent
        """,
        "updates are done when they are answered: no cluster and no agent is ever in the middle of one",
    ),
    (
        "ClusterNotFoundException",
        "DescribeServiceDeployments DescribeServiceRevisions",
        "what is named by an ARN and is not there is told in the answer's failures",
    ),
    (
        "ServiceNotFoundException",
        "DescribeServiceDeployments DescribeServiceRevisions",
        "what is named by an ARN and is not there is told in the answer's failures",
    ),
    (
        "ResourceNotFoundException",
        "GetTaskProtection UpdateTaskProtection",
        "tasks that are not there are told in the answer's failures",
    ),
    (
        "NamespaceNotFoundException",
        "CreateCluster CreateService CreateTaskSet StartTask UpdateCluster UpdateService",
        "there is no Service Connect yet: a request that needs a namespace is refused as a whole, as unsupported",
    ),
    (
        "ClusterContainsCapacityProviderException",
        "DeleteCluster",
        "managed instances need a machine driver, which this cluster lacks; the model's tests provoke it",
    ),
    (
        "UnsupportedFeatureException",
        "UpdateCapacityProvider",
        "the unsupported settings of managed instances cannot be updated",
    ),
    (
        "LimitExceededException",
        "RegisterTaskDefinition",
        "its limit is a million revisions of one family, which no controller has memory for",
    ),
    ("LimitExceededException", "DeleteTaskSet UpdateTaskSet", "neither makes more of anything"),
    ("LimitExceededException", "TagResource", "one tag too many is a ClientException, as recorded of ECS"),
    (
        "TargetNotConnectedException",
        "ExecuteCommand",
        "the agents of these tests stay connected; the tests of the handlers have one that is not",
    ),
    ("BlockedException", "RunTask", "there is no account that AWS could have blocked"),
    (
        "MissingVersionException",
        "UpdateContainerAgent",
        "agents are never updated from here, so nobody has to know which version they have",
    ),
    (
        "ClientException",
        """
        AssociateGatewayWithCluster CreateGateway DeleteDaemon DeleteExpressGatewayService DeleteGateway
        DescribeDaemon DescribeDaemonDeployments DescribeDaemonRevisions DescribeExpressGatewayService DescribeGateway
        DescribeGatewayResources DescribeGatewayRoute DisassociateGatewayFromCluster ListDaemonDeployments
        ListDaemonTaskDefinitions ListDaemons ListGatewayClusterAssociations ListGatewayRoutes ListGateways
        UpdateGateway
        """,
        ALWAYS_INVALID,
    ),
    (
        "UnsupportedFeatureException",
        """
        DeleteDaemon DescribeDaemon DescribeDaemonDeployments DescribeDaemonRevisions ListDaemonDeployments ListDaemons
        CreateDaemon UpdateDaemon
        """,
        "every field of the request is supported",
    ),
    (
        "UnsupportedFeatureException",
        """
        AssociateGatewayWithCluster DeleteExpressGatewayService DeleteGateway DescribeExpressGatewayService
        DescribeGateway DescribeGatewayResources DescribeGatewayRoute DisassociateGatewayFromCluster
        ListGatewayClusterAssociations ListGatewayRoutes ListGateways
        """,
        "nothing that can be asked of it is missing",
    ),
    ("PlatformUnknownException", "CreateDaemon UpdateDaemon", "a daemon has no platform version"),
    (
        "PlatformUnknownException",
        "CreateExpressGatewayService",
        "it names no platform, and the latest is there",
    ),
    (
        "PlatformTaskDefinitionIncompatibilityException",
        "CreateExpressGatewayService",
        "it names no platform, and the latest has everything",
    ),
    (
        "ClusterNotFoundException",
        """
        DeleteDaemon DeleteExpressGatewayService DescribeDaemon DescribeDaemonDeployments DescribeDaemonRevisions
        DescribeExpressGatewayService ListDaemonDeployments UpdateDaemon UpdateExpressGatewayService
        """,
        "the cluster is that of an ARN: what this names is not found, whether its cluster is there or not",
    ),
    ("LimitExceededException", "RegisterDaemonTaskDefinition", "the number of revisions is not limited"),
]
