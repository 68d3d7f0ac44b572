//! The errors that the API returns: AWS's exceptions, with AWS's messages.

use serde::{Deserialize, Serialize};

mod asg;
mod codedeploy;
mod ec2;
mod ecr;
mod elb;
mod route53;
mod s3;
mod sns;
mod stack;

pub use asg::AsgError;
pub use codedeploy::CodeDeployError;
pub use ec2::Ec2Error;
pub use ecr::EcrError;
pub use elb::ElbError;
pub use route53::Route53Error;
pub use s3::S3Error;
pub use sns::SnsError;
pub use stack::StackError;

/// An AWS exception type. The controller's error table maps each to a gRPC code and an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exception {
    InvalidParameter,
    /// A generic client error: the request cannot be performed as specified.
    Client,
    ClusterNotFound,
    /// The cluster still has registered container instances.
    ClusterContainsContainerInstances,
    /// The cluster still has services.
    ClusterContainsServices,
    /// The cluster still has tasks.
    ClusterContainsTasks,
    /// The cluster still has a capacity provider of managed instances.
    ClusterContainsCapacityProvider,
    ServiceNotFound,
    /// The service is being deleted, or has been deleted.
    ServiceNotActive,
    /// The container instance that an attribute targets does not exist.
    TargetNotFound,
    ServiceDeploymentNotFound,
    TaskSetNotFound,
    /// Too many attributes on one resource.
    AttributeLimitExceeded,
    /// A limit of this installation has been reached.
    LimitExceeded,
    /// An idempotency token was reused with different parameters.
    Conflict,
    ResourceNotFound,
    ResourceInUse,
    /// The Service Connect namespace does not exist.
    NamespaceNotFound,
    GatewayNotFound,
    DaemonNotFound,
    /// The managed daemon is being deleted.
    DaemonNotActive,
    /// A live tail session has reached its maximum duration.
    SessionTimeout,
    /// The agent is already up to date.
    NoUpdateAvailable,
    /// The agent of a task cannot be reached.
    TargetNotConnected,
    /// The request uses an ECS feature that this installation does not support.
    UnsupportedFeature,
    /// The Fargate platform version is unknown.
    PlatformUnknown,
    /// The Fargate platform version cannot run the task definition.
    PlatformTaskDefinitionIncompatibility,
    /// The SSM parameter does not exist.
    ParameterNotFound,
    /// The SSM parameter has no such version.
    ParameterVersionNotFound,
    /// An SSM parameter with that name already exists.
    ParameterAlreadyExists,
    /// The limit on the number of SSM parameters has been reached.
    ParameterLimitExceeded,
    /// The SSM resource type cannot be tagged.
    InvalidResourceType,
    /// The SSM resource to tag does not exist.
    InvalidResourceId,
    /// A request field is not valid. SSM, Secrets Manager, EventBridge and other services use this exception.
    Validation,
    /// A secret with that name already exists.
    ResourceExists,
    /// A log group, log stream or EventBridge resource with that name already exists.
    ResourceAlreadyExists,
    /// The operation is not valid in the current state of the resource, such as a secret.
    InvalidRequest,
    /// The caller is not authorised.
    AccessDenied,
    /// The caller has exceeded the request rate limit.
    Throttling,
    /// An internal server error.
    Server,
    SubnetNotFound,
    VpcNotFound,
    /// The security group does not exist.
    GroupNotFound,
    /// The network interface does not exist.
    InterfaceNotFound,
    /// A parameter version has the maximum number of labels.
    ParameterVersionLabelLimitExceeded,
    /// A parameter has the maximum number of versions, and the oldest cannot be deleted because it has a label.
    ParameterMaxVersionLimitExceeded,
    /// The `AllowedPattern` of a parameter is not a regular expression.
    InvalidAllowedPattern,
    /// The value of a parameter does not match its `AllowedPattern`.
    ParameterPatternMismatch,
    /// The IAM entity, such as a role, policy or identity provider, does not exist.
    NoSuchEntity,
    /// An IAM entity with that name already exists.
    EntityAlreadyExists,
    /// The IAM entity cannot be deleted because it still has attachments.
    DeleteConflict,
    /// A policy document cannot be parsed.
    MalformedPolicyDocument,
    /// A resource policy allows every principal, and the request blocks such policies.
    PublicPolicy,
    /// A web identity token cannot be verified.
    InvalidIdentityToken,
    /// A web identity token has expired.
    TokenExpired,
    /// A security group with that name already exists.
    GroupDuplicate,
    /// The security group already has that rule.
    PermissionDuplicate,
    /// The security group has no matching rule.
    PermissionNotFound,
    /// No security group rule has that id.
    RuleNotFound,
    /// An EC2 resource is still in use.
    DependencyViolation,
    RouteTableNotFound,
    /// The EC2 instance does not exist.
    InstanceNotFound,
    /// The EC2 resource to tag does not exist, or cannot have tags.
    TaggedNotFound,
    /// The CodeDeploy application does not exist.
    ApplicationNotFound,
    /// A CodeDeploy application with that name already exists.
    ApplicationExists,
    DeploymentGroupNotFound,
    DeploymentGroupExists,
    /// The CodeDeploy deployment does not exist.
    DeploymentNotFound,
    DeploymentConfigNotFound,
    /// The CodeDeploy deployment has already finished.
    DeploymentCompleted,
    /// The CodeDeploy deployment is not waiting for ContinueDeployment.
    DeploymentNotReady,
    /// An AppSpec file is not valid.
    InvalidRevision,
    /// The ARN is not a CodeDeploy ARN of this account and region.
    InvalidArn,
    LoadBalancerNotFound,
    ListenerNotFound,
    TargetGroupNotFound,
    DuplicateLoadBalancerName,
    DuplicateTargetGroupName,
    /// The load balancer already has a listener on that port.
    DuplicateListener,
    /// The requested load balancer settings are inconsistent.
    InvalidConfigurationRequest,
    /// A security group that was specified for a load balancer does not exist.
    InvalidSecurityGroup,
    /// A target cannot be registered in the target group.
    InvalidTarget,
    /// An action of a listener or listener rule is not valid.
    InvalidLoadBalancerAction,
    /// The operation is not allowed on this load balancer resource, such as deleting a default rule.
    OperationNotPermitted,
    /// Another listener rule has that priority.
    PriorityInUse,
    /// The listener rule does not exist.
    BalancerRuleNotFound,
    TooManyLoadBalancers,
    /// A load balancer has the maximum number of listeners.
    TooManyListeners,
    /// A load balancer has the maximum number of rules.
    TooManyRules,
    TooManyTargetGroups,
    /// A target group has the maximum number of targets.
    TooManyTargets,
    /// An Elastic Load Balancing resource has the maximum number of tags.
    TooManyTags,
    /// A load balancer forwards to the maximum number of target groups.
    TooManyUniqueTargetGroups,
    /// A certificate that was specified for a listener does not exist.
    CertificateNotFound,
    SslPolicyNotFound,
    /// A listener has the maximum number of certificates.
    TooManyCertificates,
    /// The protocols of a listener and a target group are not compatible.
    IncompatibleProtocols,
    /// A Cloud Map or IAM request is not valid.
    InvalidInput,
    /// A Cloud Map namespace with that name already exists.
    NamespaceAlreadyExists,
    /// The Cloud Map namespace does not exist.
    DiscoveryNamespaceNotFound,
    /// The Cloud Map service does not exist.
    DiscoveryNameNotFound,
    /// The Cloud Map instance is not registered.
    DiscoveryInstanceNotFound,
    /// A Cloud Map service with that name already exists.
    DiscoveryNameExists,
    /// A Cloud Map resource is still in use.
    DiscoveryInUse,
    /// A Cloud Map limit has been reached.
    DiscoveryLimitExceeded,
    /// The Cloud Map service has no custom health check.
    CustomHealthNotFound,
    /// The Cloud Map operation does not exist, or is not retained any more.
    OperationNotFound,
    /// A Cloud Map service has the maximum number of attributes.
    NameAttributesLimitExceeded,
    /// A Cloud Map or Application Auto Scaling resource has the maximum number of tags.
    TooManyTagsOfResource,
    /// The scalable target, scaling policy or scheduled action does not exist.
    ObjectNotFound,
    /// A value in a CloudWatch request is not valid.
    InvalidParameterValue,
    /// A CloudWatch request lacks a required parameter.
    MissingRequiredParameter,
    /// A request has parameters that cannot be used together.
    InvalidParameterCombination,
    /// The pagination token of a CloudWatch or EC2 Auto Scaling request is not valid.
    InvalidNextToken,
    /// The attributes of a CloudTrail lookup are not valid.
    InvalidLookupAttributes,
    /// The start time of a CloudTrail lookup is after its end time.
    InvalidTimeRange,
    /// The page size of a CloudTrail lookup is out of range.
    InvalidMaxResults,
    /// The pagination token of a CloudTrail lookup is not valid.
    InvalidLookupToken,
    /// The event category of a CloudTrail lookup is unknown.
    InvalidEventCategory,
    AlarmNotFound,
    /// The limit on the number of alarms or alarm mute rules has been reached.
    AlarmLimitExceeded,
    /// An alarm's `StateReasonData` is not valid JSON.
    InvalidFormat,
    /// An EventBridge event pattern is not valid.
    InvalidEventPattern,
    /// The body of a dashboard is not valid.
    InvalidDashboard,
    /// An alarm cannot be deleted because a composite alarm refers to it.
    ResourceConflict,
    /// An exception that only ECR has.
    Ecr(EcrError),
    /// An error code that only S3 has.
    S3(S3Error),
    /// An EC2 error code for VPCs, launch templates, instance types or images.
    Ec2(Ec2Error),
    /// An error code that only EC2 Auto Scaling has.
    Asg(AsgError),
    /// An error code that only Route 53 has.
    Route53(Route53Error),
    /// An error code that only CodeDeploy has.
    CodeDeploy(CodeDeployError),
    /// An error code that only Classic Load Balancers have.
    Elb(ElbError),
    /// An error code that only CloudFormation has.
    Stack(StackError),
    /// An error code of SNS.
    Sns(SnsError),
}

/// An API error: the exception type, and a message that explains what was wrong with which input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub exception: Exception,
    /// The human-readable message. It uses ECS's wording where ECS has one, because tools match on it.
    pub message: String,
    /// The ARNs of the conflicting resources. Only `ConflictException` returns them.
    #[serde(default)]
    pub resource_ids: Vec<String>,
}

// === impl Exception ===

impl Exception {
    /// Returns the name that is sent to clients, such as `ClusterNotFoundException`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Asg(error) => error.name(),
            Self::Route53(error) => error.name(),
            Self::CodeDeploy(error) => error.name(),
            Self::Elb(error) => error.name(),
            Self::Stack(error) => error.name(),
            Self::Sns(error) => error.name(),
            Self::Ecr(error) => error.name(),
            Self::S3(error) => error.name(),
            Self::Ec2(error) => error.name(),
            Self::InvalidParameter => "InvalidParameterException",
            Self::Client => "ClientException",
            Self::ClusterNotFound => "ClusterNotFoundException",
            Self::ClusterContainsContainerInstances => "ClusterContainsContainerInstancesException",
            Self::ClusterContainsServices => "ClusterContainsServicesException",
            Self::ClusterContainsCapacityProvider => "ClusterContainsCapacityProviderException",
            Self::ClusterContainsTasks => "ClusterContainsTasksException",
            Self::ServiceNotFound => "ServiceNotFoundException",
            Self::ServiceNotActive => "ServiceNotActiveException",
            Self::TargetNotFound => "TargetNotFoundException",
            Self::ServiceDeploymentNotFound => "ServiceDeploymentNotFoundException",
            Self::TaskSetNotFound => "TaskSetNotFoundException",
            Self::AttributeLimitExceeded => "AttributeLimitExceededException",
            Self::LimitExceeded => "LimitExceededException",
            Self::Conflict => "ConflictException",
            Self::ResourceNotFound => "ResourceNotFoundException",
            Self::ResourceInUse => "ResourceInUseException",
            Self::NamespaceNotFound => "NamespaceNotFoundException",
            Self::GatewayNotFound => "GatewayNotFoundException",
            Self::DaemonNotFound => "DaemonNotFoundException",
            Self::DaemonNotActive => "DaemonNotActiveException",
            Self::SessionTimeout => "SessionTimeoutException",
            Self::NoUpdateAvailable => "NoUpdateAvailableException",
            Self::TargetNotConnected => "TargetNotConnectedException",
            Self::UnsupportedFeature => "UnsupportedFeatureException",
            Self::PlatformUnknown => "PlatformUnknownException",
            Self::PlatformTaskDefinitionIncompatibility => "PlatformTaskDefinitionIncompatibilityException",
            Self::ParameterNotFound => "ParameterNotFound",
            Self::ParameterVersionNotFound => "ParameterVersionNotFound",
            Self::ParameterAlreadyExists => "ParameterAlreadyExists",
            Self::ParameterLimitExceeded => "ParameterLimitExceeded",
            Self::InvalidResourceType => "InvalidResourceType",
            Self::InvalidResourceId => "InvalidResourceId",
            Self::Validation => "ValidationException",
            Self::ResourceExists => "ResourceExistsException",
            Self::ResourceAlreadyExists => "ResourceAlreadyExistsException",
            Self::InvalidRequest => "InvalidRequestException",
            Self::AccessDenied => "AccessDeniedException",
            Self::Throttling => "ThrottlingException",
            Self::Server => "ServerException",
            Self::SubnetNotFound => "InvalidSubnetID.NotFound",
            Self::VpcNotFound => "InvalidVpcID.NotFound",
            Self::GroupNotFound => "InvalidGroup.NotFound",
            Self::InterfaceNotFound => "InvalidNetworkInterfaceID.NotFound",
            Self::ParameterVersionLabelLimitExceeded => "ParameterVersionLabelLimitExceeded",
            Self::ParameterMaxVersionLimitExceeded => "ParameterMaxVersionLimitExceeded",
            Self::InvalidAllowedPattern => "InvalidAllowedPatternException",
            Self::ParameterPatternMismatch => "ParameterPatternMismatchException",
            Self::NoSuchEntity => "NoSuchEntityException",
            Self::EntityAlreadyExists => "EntityAlreadyExistsException",
            Self::DeleteConflict => "DeleteConflictException",
            Self::MalformedPolicyDocument => "MalformedPolicyDocumentException",
            Self::PublicPolicy => "PublicPolicyException",
            Self::InvalidIdentityToken => "InvalidIdentityTokenException",
            Self::TokenExpired => "ExpiredTokenException",
            Self::GroupDuplicate => "InvalidGroup.Duplicate",
            Self::PermissionDuplicate => "InvalidPermission.Duplicate",
            Self::PermissionNotFound => "InvalidPermission.NotFound",
            Self::RuleNotFound => "InvalidSecurityGroupRuleId.NotFound",
            Self::DependencyViolation => "DependencyViolation",
            Self::RouteTableNotFound => "InvalidRouteTableID.NotFound",
            Self::InstanceNotFound => "InvalidInstanceID.NotFound",
            Self::TaggedNotFound => "InvalidID",
            Self::ApplicationNotFound => "ApplicationDoesNotExistException",
            Self::ApplicationExists => "ApplicationAlreadyExistsException",
            Self::DeploymentGroupNotFound => "DeploymentGroupDoesNotExistException",
            Self::DeploymentGroupExists => "DeploymentGroupAlreadyExistsException",
            Self::DeploymentNotFound => "DeploymentDoesNotExistException",
            Self::DeploymentConfigNotFound => "DeploymentConfigDoesNotExistException",
            Self::DeploymentCompleted => "DeploymentAlreadyCompletedException",
            Self::DeploymentNotReady => "DeploymentIsNotInReadyStateException",
            Self::InvalidRevision => "InvalidRevisionException",
            Self::InvalidArn => "InvalidArnException",
            Self::LoadBalancerNotFound => "LoadBalancerNotFound",
            Self::ListenerNotFound => "ListenerNotFound",
            Self::TargetGroupNotFound => "TargetGroupNotFound",
            Self::DuplicateLoadBalancerName => "DuplicateLoadBalancerName",
            Self::DuplicateTargetGroupName => "DuplicateTargetGroupName",
            Self::DuplicateListener => "DuplicateListener",
            Self::InvalidConfigurationRequest => "InvalidConfigurationRequest",
            Self::InvalidSecurityGroup => "InvalidSecurityGroup",
            Self::InvalidTarget => "InvalidTarget",
            Self::InvalidLoadBalancerAction => "InvalidLoadBalancerAction",
            Self::OperationNotPermitted => "OperationNotPermitted",
            Self::PriorityInUse => "PriorityInUse",
            Self::BalancerRuleNotFound => "RuleNotFound",
            Self::TooManyLoadBalancers => "TooManyLoadBalancers",
            Self::TooManyListeners => "TooManyListeners",
            Self::TooManyRules => "TooManyRules",
            Self::TooManyTargetGroups => "TooManyTargetGroups",
            Self::TooManyTargets => "TooManyTargets",
            Self::TooManyTags => "TooManyTags",
            Self::TooManyUniqueTargetGroups => "TooManyUniqueTargetGroupsPerLoadBalancer",
            Self::CertificateNotFound => "CertificateNotFound",
            Self::SslPolicyNotFound => "SSLPolicyNotFound",
            Self::TooManyCertificates => "TooManyCertificates",
            Self::IncompatibleProtocols => "IncompatibleProtocols",
            Self::InvalidInput => "InvalidInput",
            Self::NamespaceAlreadyExists => "NamespaceAlreadyExists",
            Self::DiscoveryNamespaceNotFound => "NamespaceNotFound",
            Self::DiscoveryNameNotFound => "ServiceNotFound",
            Self::DiscoveryInstanceNotFound => "InstanceNotFound",
            Self::DiscoveryNameExists => "ServiceAlreadyExists",
            Self::DiscoveryInUse => "ResourceInUse",
            Self::DiscoveryLimitExceeded => "ResourceLimitExceeded",
            Self::CustomHealthNotFound => "CustomHealthNotFound",
            Self::OperationNotFound => "OperationNotFound",
            Self::NameAttributesLimitExceeded => "ServiceAttributesLimitExceededException",
            Self::TooManyTagsOfResource => "TooManyTagsException",
            Self::ObjectNotFound => "ObjectNotFoundException",
            Self::InvalidParameterValue => "InvalidParameterValueException",
            Self::MissingRequiredParameter => "MissingRequiredParameterException",
            Self::InvalidParameterCombination => "InvalidParameterCombinationException",
            Self::InvalidNextToken => "InvalidNextToken",
            Self::InvalidLookupAttributes => "InvalidLookupAttributesException",
            Self::InvalidTimeRange => "InvalidTimeRangeException",
            Self::InvalidMaxResults => "InvalidMaxResultsException",
            Self::InvalidLookupToken => "InvalidNextTokenException",
            Self::InvalidEventCategory => "InvalidEventCategoryException",
            Self::AlarmNotFound => "ResourceNotFound",
            Self::AlarmLimitExceeded => "LimitExceededFault",
            Self::InvalidFormat => "InvalidFormatFault",
            Self::InvalidEventPattern => "InvalidEventPatternException",
            Self::InvalidDashboard => "InvalidParameterInput",
            Self::ResourceConflict => "ResourceConflict",
        }
    }
}

// === impl ApiError ===

impl ApiError {
    pub fn new(exception: Exception, message: impl Into<String>) -> Self {
        Self { exception, message: message.into(), resource_ids: Vec::new() }
    }

    /// Attaches the ARNs of the conflicting resources to this error.
    pub fn about(self, resource_ids: Vec<String>) -> Self {
        Self { resource_ids, ..self }
    }

    /// Creates an `InvalidParameterException`.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Exception::InvalidParameter, message)
    }

    /// Creates a `ClientException`.
    pub fn client(message: impl Into<String>) -> Self {
        Self::new(Exception::Client, message)
    }

    /// Creates a `ClusterNotFoundException` with ECS's message.
    pub fn cluster_not_found() -> Self {
        Self::new(Exception::ClusterNotFound, "Cluster not found.")
    }

    /// Creates the `ClusterNotFoundException` for a cluster that was deleted but can still be described.
    pub fn cluster_inactive() -> Self {
        Self::new(Exception::ClusterNotFound, "The referenced cluster was inactive.")
    }

    /// Creates a `ServiceNotFoundException` with ECS's message.
    pub fn service_not_found() -> Self {
        Self::new(Exception::ServiceNotFound, "Service not found.")
    }

    /// Creates a `ServiceNotActiveException` with ECS's message.
    pub fn service_not_active() -> Self {
        Self::new(Exception::ServiceNotActive, "Service was not ACTIVE.")
    }
}
