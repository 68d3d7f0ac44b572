//! The errors that the API returns: AWS's exceptions, with AWS's messages.

use serde::{Deserialize, Serialize};

mod asg;
mod codedeploy;
mod constructors;
mod ec2;
mod ecr;
mod elb;
mod federation;
mod kind;
mod placeholder;
mod route53;
mod s3;
mod sns;
mod stack;

pub use asg::AsgError;
pub use codedeploy::CodeDeployError;
pub use ec2::Ec2Error;
pub use ecr::EcrError;
pub use elb::ElbError;
pub use federation::FederationError;
pub use kind::Kind;
pub use placeholder::PlaceholderError;
pub use route53::Route53Error;
pub use s3::S3Error;
pub use sns::SnsError;
pub use stack::StackError;

/// An AWS exception type. Exceptions that are specific to one service are in a separate enum for that service.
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
    /// An identity provider cannot be reached.
    IdpCommunication,
    /// An identity provider refused a login.
    IdpRejectedClaim,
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
    /// A load balancer has reached its limit on the number of target groups.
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
    /// An error code of Classic Load Balancers or trust stores.
    Elb(ElbError),
    /// An error code that only CloudFormation has.
    Stack(StackError),
    /// An error code of SNS.
    Sns(SnsError),
    Placeholder(PlaceholderError),
    /// An error code of outbound identity federation.
    Federation(FederationError),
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
        self.name_and_kind().0
    }

    pub const fn kind(self) -> Kind {
        self.name_and_kind().1
    }

    const fn name_and_kind(self) -> (&'static str, Kind) {
        match self {
            Self::Asg(error) => error.name_and_kind(),
            Self::Route53(error) => error.name_and_kind(),
            Self::CodeDeploy(error) => error.name_and_kind(),
            Self::Elb(error) => error.name_and_kind(),
            Self::Stack(error) => error.name_and_kind(),
            Self::Placeholder(error) => error.name_and_kind(),
            Self::Sns(error) => error.name_and_kind(),
            Self::Federation(error) => error.name_and_kind(),
            Self::Ecr(error) => error.name_and_kind(),
            Self::S3(error) => error.name_and_kind(),
            Self::Ec2(error) => error.name_and_kind(),
            Self::InvalidParameter => ("InvalidParameterException", Kind::InvalidArgument),
            Self::Client => ("ClientException", Kind::FailedPrecondition),
            Self::ClusterNotFound => ("ClusterNotFoundException", Kind::NotFound),
            Self::ClusterContainsContainerInstances => {
                ("ClusterContainsContainerInstancesException", Kind::FailedPrecondition)
            }
            Self::ClusterContainsServices => ("ClusterContainsServicesException", Kind::FailedPrecondition),
            Self::ClusterContainsCapacityProvider => {
                ("ClusterContainsCapacityProviderException", Kind::FailedPrecondition)
            }
            Self::ClusterContainsTasks => ("ClusterContainsTasksException", Kind::FailedPrecondition),
            Self::ServiceNotFound => ("ServiceNotFoundException", Kind::NotFound),
            Self::ServiceNotActive => ("ServiceNotActiveException", Kind::FailedPrecondition),
            Self::TargetNotFound => ("TargetNotFoundException", Kind::NotFound),
            Self::ServiceDeploymentNotFound => ("ServiceDeploymentNotFoundException", Kind::NotFound),
            Self::TaskSetNotFound => ("TaskSetNotFoundException", Kind::NotFound),
            Self::AttributeLimitExceeded => ("AttributeLimitExceededException", Kind::ResourceExhausted),
            Self::LimitExceeded => ("LimitExceededException", Kind::ResourceExhausted),
            Self::Conflict => ("ConflictException", Kind::AlreadyExists),
            Self::ResourceNotFound => ("ResourceNotFoundException", Kind::NotFound),
            Self::ResourceInUse => ("ResourceInUseException", Kind::FailedPrecondition),
            Self::NamespaceNotFound => ("NamespaceNotFoundException", Kind::NotFound),
            Self::GatewayNotFound => ("GatewayNotFoundException", Kind::NotFound),
            Self::DaemonNotFound => ("DaemonNotFoundException", Kind::NotFound),
            Self::DaemonNotActive => ("DaemonNotActiveException", Kind::FailedPrecondition),
            Self::SessionTimeout => ("SessionTimeoutException", Kind::DeadlineExceeded),
            Self::NoUpdateAvailable => ("NoUpdateAvailableException", Kind::FailedPrecondition),
            Self::TargetNotConnected => ("TargetNotConnectedException", Kind::FailedPrecondition),
            Self::UnsupportedFeature => ("UnsupportedFeatureException", Kind::Unimplemented),
            Self::PlatformUnknown => ("PlatformUnknownException", Kind::InvalidArgument),
            Self::PlatformTaskDefinitionIncompatibility => {
                ("PlatformTaskDefinitionIncompatibilityException", Kind::FailedPrecondition)
            }
            Self::ParameterNotFound => ("ParameterNotFound", Kind::NotFound),
            Self::ParameterVersionNotFound => ("ParameterVersionNotFound", Kind::NotFound),
            Self::ParameterAlreadyExists => ("ParameterAlreadyExists", Kind::AlreadyExists),
            Self::ParameterLimitExceeded => ("ParameterLimitExceeded", Kind::ResourceExhausted),
            Self::InvalidResourceType => ("InvalidResourceType", Kind::InvalidArgument),
            Self::InvalidResourceId => ("InvalidResourceId", Kind::NotFound),
            Self::Validation => ("ValidationException", Kind::InvalidArgument),
            Self::ResourceExists => ("ResourceExistsException", Kind::AlreadyExists),
            Self::ResourceAlreadyExists => ("ResourceAlreadyExistsException", Kind::AlreadyExists),
            Self::InvalidRequest => ("InvalidRequestException", Kind::FailedPrecondition),
            Self::AccessDenied => ("AccessDeniedException", Kind::PermissionDenied),
            Self::Throttling => ("ThrottlingException", Kind::ResourceExhausted),
            Self::Server => ("ServerException", Kind::Internal),
            Self::SubnetNotFound => ("InvalidSubnetID.NotFound", Kind::NotFound),
            Self::VpcNotFound => ("InvalidVpcID.NotFound", Kind::NotFound),
            Self::GroupNotFound => ("InvalidGroup.NotFound", Kind::NotFound),
            Self::InterfaceNotFound => ("InvalidNetworkInterfaceID.NotFound", Kind::NotFound),
            Self::ParameterVersionLabelLimitExceeded => {
                ("ParameterVersionLabelLimitExceeded", Kind::ResourceExhausted)
            }
            Self::ParameterMaxVersionLimitExceeded => {
                ("ParameterMaxVersionLimitExceeded", Kind::ResourceExhausted)
            }
            Self::InvalidAllowedPattern => ("InvalidAllowedPatternException", Kind::InvalidArgument),
            Self::ParameterPatternMismatch => ("ParameterPatternMismatchException", Kind::InvalidArgument),
            Self::NoSuchEntity => ("NoSuchEntityException", Kind::NotFound),
            Self::EntityAlreadyExists => ("EntityAlreadyExistsException", Kind::AlreadyExists),
            Self::DeleteConflict => ("DeleteConflictException", Kind::FailedPrecondition),
            Self::MalformedPolicyDocument => ("MalformedPolicyDocumentException", Kind::InvalidArgument),
            Self::PublicPolicy => ("PublicPolicyException", Kind::InvalidArgument),
            Self::InvalidIdentityToken => ("InvalidIdentityTokenException", Kind::PermissionDenied),
            Self::IdpCommunication => ("IDPCommunicationErrorException", Kind::FailedPrecondition),
            Self::IdpRejectedClaim => ("IDPRejectedClaimException", Kind::PermissionDenied),
            Self::TokenExpired => ("ExpiredTokenException", Kind::PermissionDenied),
            Self::GroupDuplicate => ("InvalidGroup.Duplicate", Kind::AlreadyExists),
            Self::PermissionDuplicate => ("InvalidPermission.Duplicate", Kind::AlreadyExists),
            Self::PermissionNotFound => ("InvalidPermission.NotFound", Kind::NotFound),
            Self::RuleNotFound => ("InvalidSecurityGroupRuleId.NotFound", Kind::NotFound),
            Self::DependencyViolation => ("DependencyViolation", Kind::FailedPrecondition),
            Self::RouteTableNotFound => ("InvalidRouteTableID.NotFound", Kind::NotFound),
            Self::InstanceNotFound => ("InvalidInstanceID.NotFound", Kind::NotFound),
            Self::TaggedNotFound => ("InvalidID", Kind::NotFound),
            Self::ApplicationNotFound => ("ApplicationDoesNotExistException", Kind::NotFound),
            Self::ApplicationExists => ("ApplicationAlreadyExistsException", Kind::AlreadyExists),
            Self::DeploymentGroupNotFound => ("DeploymentGroupDoesNotExistException", Kind::NotFound),
            Self::DeploymentGroupExists => ("DeploymentGroupAlreadyExistsException", Kind::AlreadyExists),
            Self::DeploymentNotFound => ("DeploymentDoesNotExistException", Kind::NotFound),
            Self::DeploymentConfigNotFound => ("DeploymentConfigDoesNotExistException", Kind::NotFound),
            Self::DeploymentCompleted => ("DeploymentAlreadyCompletedException", Kind::InvalidArgument),
            Self::DeploymentNotReady => ("DeploymentIsNotInReadyStateException", Kind::InvalidArgument),
            Self::InvalidRevision => ("InvalidRevisionException", Kind::InvalidArgument),
            Self::InvalidArn => ("InvalidArnException", Kind::InvalidArgument),
            Self::LoadBalancerNotFound => ("LoadBalancerNotFound", Kind::NotFound),
            Self::ListenerNotFound => ("ListenerNotFound", Kind::NotFound),
            Self::TargetGroupNotFound => ("TargetGroupNotFound", Kind::NotFound),
            Self::DuplicateLoadBalancerName => ("DuplicateLoadBalancerName", Kind::AlreadyExists),
            Self::DuplicateTargetGroupName => ("DuplicateTargetGroupName", Kind::AlreadyExists),
            Self::DuplicateListener => ("DuplicateListener", Kind::AlreadyExists),
            Self::InvalidConfigurationRequest => ("InvalidConfigurationRequest", Kind::InvalidArgument),
            Self::InvalidSecurityGroup => ("InvalidSecurityGroup", Kind::InvalidArgument),
            Self::InvalidTarget => ("InvalidTarget", Kind::InvalidArgument),
            Self::InvalidLoadBalancerAction => ("InvalidLoadBalancerAction", Kind::InvalidArgument),
            Self::OperationNotPermitted => ("OperationNotPermitted", Kind::FailedPrecondition),
            Self::PriorityInUse => ("PriorityInUse", Kind::AlreadyExists),
            Self::BalancerRuleNotFound => ("RuleNotFound", Kind::NotFound),
            Self::TooManyLoadBalancers => ("TooManyLoadBalancers", Kind::ResourceExhausted),
            Self::TooManyListeners => ("TooManyListeners", Kind::ResourceExhausted),
            Self::TooManyRules => ("TooManyRules", Kind::ResourceExhausted),
            Self::TooManyTargetGroups => ("TooManyTargetGroups", Kind::ResourceExhausted),
            Self::TooManyTargets => ("TooManyTargets", Kind::ResourceExhausted),
            Self::TooManyTags => ("TooManyTags", Kind::ResourceExhausted),
            Self::TooManyUniqueTargetGroups => {
                ("TooManyUniqueTargetGroupsPerLoadBalancer", Kind::ResourceExhausted)
            }
            Self::CertificateNotFound => ("CertificateNotFound", Kind::NotFound),
            Self::SslPolicyNotFound => ("SSLPolicyNotFound", Kind::NotFound),
            Self::TooManyCertificates => ("TooManyCertificates", Kind::ResourceExhausted),
            Self::IncompatibleProtocols => ("IncompatibleProtocols", Kind::InvalidArgument),
            Self::InvalidInput => ("InvalidInput", Kind::InvalidArgument),
            Self::NamespaceAlreadyExists => ("NamespaceAlreadyExists", Kind::AlreadyExists),
            Self::DiscoveryNamespaceNotFound => ("NamespaceNotFound", Kind::NotFound),
            Self::DiscoveryNameNotFound => ("ServiceNotFound", Kind::NotFound),
            Self::DiscoveryInstanceNotFound => ("InstanceNotFound", Kind::NotFound),
            Self::DiscoveryNameExists => ("ServiceAlreadyExists", Kind::AlreadyExists),
            Self::DiscoveryInUse => ("ResourceInUse", Kind::FailedPrecondition),
            Self::DiscoveryLimitExceeded => ("ResourceLimitExceeded", Kind::ResourceExhausted),
            Self::CustomHealthNotFound => ("CustomHealthNotFound", Kind::NotFound),
            Self::OperationNotFound => ("OperationNotFound", Kind::NotFound),
            Self::NameAttributesLimitExceeded => {
                ("ServiceAttributesLimitExceededException", Kind::ResourceExhausted)
            }
            Self::TooManyTagsOfResource => ("TooManyTagsException", Kind::ResourceExhausted),
            Self::ObjectNotFound => ("ObjectNotFoundException", Kind::NotFound),
            Self::InvalidParameterValue => ("InvalidParameterValueException", Kind::InvalidArgument),
            Self::MissingRequiredParameter => ("MissingRequiredParameterException", Kind::InvalidArgument),
            Self::InvalidParameterCombination => {
                ("InvalidParameterCombinationException", Kind::InvalidArgument)
            }
            Self::InvalidNextToken => ("InvalidNextToken", Kind::InvalidArgument),
            Self::InvalidLookupAttributes => ("InvalidLookupAttributesException", Kind::InvalidArgument),
            Self::InvalidTimeRange => ("InvalidTimeRangeException", Kind::InvalidArgument),
            Self::InvalidMaxResults => ("InvalidMaxResultsException", Kind::InvalidArgument),
            Self::InvalidLookupToken => ("InvalidNextTokenException", Kind::InvalidArgument),
            Self::InvalidEventCategory => ("InvalidEventCategoryException", Kind::InvalidArgument),
            Self::AlarmNotFound => ("ResourceNotFound", Kind::NotFound),
            Self::AlarmLimitExceeded => ("LimitExceededFault", Kind::ResourceExhausted),
            Self::InvalidFormat => ("InvalidFormatFault", Kind::InvalidArgument),
            Self::InvalidEventPattern => ("InvalidEventPatternException", Kind::InvalidArgument),
            Self::InvalidDashboard => ("InvalidParameterInput", Kind::InvalidArgument),
            Self::ResourceConflict => ("ResourceConflict", Kind::FailedPrecondition),
        }
    }
}
