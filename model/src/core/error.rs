//! What the API answers when it refuses: ECS's exceptions with ECS's texts.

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

/// An ECS exception. The controller's error table gives each its gRPC code and HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Exception {
    /// A parameter is not valid.
    InvalidParameter,
    /// The request cannot be carried out as asked.
    Client,
    /// No such cluster.
    ClusterNotFound,
    /// Instances are still registered.
    ClusterContainsContainerInstances,
    /// Services are still there.
    ClusterContainsServices,
    /// Tasks are still there.
    ClusterContainsTasks,
    /// The cluster still has a capacity provider of managed instances.
    ClusterContainsCapacityProvider,
    /// No such service.
    ServiceNotFound,
    /// The service is being deleted, or is.
    ServiceNotActive,
    /// The target of an attribute is not there.
    TargetNotFound,
    /// No such service deployment.
    ServiceDeploymentNotFound,
    /// No such task set.
    TaskSetNotFound,
    /// Too many attributes on one resource.
    AttributeLimitExceeded,
    /// A limit of this deployment is reached.
    LimitExceeded,
    /// The same token came with other parameters.
    Conflict,
    /// The resource of an ARN is not there.
    ResourceNotFound,
    /// Something still uses it.
    ResourceInUse,
    /// No such namespace.
    NamespaceNotFound,
    /// No such gateway.
    GatewayNotFound,
    /// No such managed daemon.
    DaemonNotFound,
    /// The managed daemon is being deleted.
    DaemonNotActive,
    /// A live tail has gone on for as long as it may.
    SessionTimeout,
    /// The agent is as new as it can be.
    NoUpdateAvailable,
    /// The agent of a task cannot be reached.
    TargetNotConnected,
    /// ECS knows it and this deployment cannot do it.
    UnsupportedFeature,
    /// There is no such version of Fargate's platform.
    PlatformUnknown,
    /// That version cannot run this definition.
    PlatformTaskDefinitionIncompatibility,
    /// No such parameter.
    ParameterNotFound,
    /// The parameter has no such version.
    ParameterVersionNotFound,
    /// A parameter of that name is there.
    ParameterAlreadyExists,
    /// There are as many parameters as there may be.
    ParameterLimitExceeded,
    /// Nothing of that kind has tags.
    InvalidResourceType,
    /// What is to have tags is not there.
    InvalidResourceId,
    /// A parameter of a call about parameters or secrets is not valid.
    Validation,
    /// A secret of that name is there.
    ResourceExists,
    /// A log group or stream of that name is there.
    ResourceAlreadyExists,
    /// The secret is not in a state for this.
    InvalidRequest,
    /// The caller may not.
    AccessDenied,
    /// Too many calls.
    Throttling,
    /// Our fault.
    Server,
    /// No such subnet.
    SubnetNotFound,
    /// No such VPC.
    VpcNotFound,
    /// No such security group.
    GroupNotFound,
    /// No such network interface.
    InterfaceNotFound,
    /// A version of a parameter has as many labels as it may have.
    ParameterVersionLabelLimitExceeded,
    /// The oldest version of a parameter has a label and makes no room for another.
    ParameterMaxVersionLimitExceeded,
    /// The `AllowedPattern` of a parameter is not a regular expression.
    InvalidAllowedPattern,
    /// The value of a parameter does not match its `AllowedPattern`.
    ParameterPatternMismatch,
    /// No such role, policy or identity provider.
    NoSuchEntity,
    /// A role or an identity provider of that name is there.
    EntityAlreadyExists,
    /// Something is still attached to the role.
    DeleteConflict,
    /// A policy cannot be read.
    MalformedPolicyDocument,
    /// A resource policy allows every principal, and the request blocks such policies.
    PublicPolicy,
    /// Nobody vouches for the holder of a token.
    InvalidIdentityToken,
    /// The token of an identity provider is over.
    TokenExpired,
    /// A security group of that name is there.
    GroupDuplicate,
    /// A security group has that rule.
    PermissionDuplicate,
    /// A security group has no such rule.
    PermissionNotFound,
    /// No such rule.
    RuleNotFound,
    /// Something of EC2 is still in use.
    DependencyViolation,
    /// No such route table.
    RouteTableNotFound,
    /// No such instance.
    InstanceNotFound,
    /// What is to have tags is not there, or has none.
    TaggedNotFound,
    /// No such application of CodeDeploy.
    ApplicationNotFound,
    /// An application of that name is there.
    ApplicationExists,
    /// No such deployment group.
    DeploymentGroupNotFound,
    /// A deployment group of that name is there.
    DeploymentGroupExists,
    /// No such deployment.
    DeploymentNotFound,
    /// No such named configuration.
    DeploymentConfigNotFound,
    /// The deployment is over.
    DeploymentCompleted,
    /// The deployment waits for nobody.
    DeploymentNotReady,
    /// An AppSpec file cannot be read.
    InvalidRevision,
    /// An ARN is none of this account and region.
    InvalidArn,
    /// No such load balancer.
    LoadBalancerNotFound,
    /// No such listener.
    ListenerNotFound,
    /// No such target group.
    TargetGroupNotFound,
    /// Another load balancer has that name.
    DuplicateLoadBalancerName,
    /// Another target group has that name.
    DuplicateTargetGroupName,
    /// A listener has that port.
    DuplicateListener,
    /// What is asked for does not go together.
    InvalidConfigurationRequest,
    /// No such security group, for a load balancer.
    InvalidSecurityGroup,
    /// A target cannot be registered.
    InvalidTarget,
    /// What is to be done with a request makes no sense.
    InvalidLoadBalancerAction,
    /// A load balancer or one of its parts is protected from this.
    OperationNotPermitted,
    /// Another rule has that priority.
    PriorityInUse,
    /// No such rule of a listener.
    BalancerRuleNotFound,
    /// There are as many load balancers as there may be.
    TooManyLoadBalancers,
    /// A load balancer has as many listeners as it may have.
    TooManyListeners,
    /// A load balancer has as many rules as it may have.
    TooManyRules,
    /// There are as many target groups as there may be.
    TooManyTargetGroups,
    /// A target group has as many targets as it may have.
    TooManyTargets,
    /// A resource has as many tags as it may have.
    TooManyTags,
    /// A load balancer forwards to as many target groups as it may.
    TooManyUniqueTargetGroups,
    /// No such certificate, for a listener.
    CertificateNotFound,
    /// No such policy of TLS.
    SslPolicyNotFound,
    /// A listener has as many certificates as it may have.
    TooManyCertificates,
    /// A listener and a target group speak different protocols.
    IncompatibleProtocols,
    /// A call about names of services makes no sense.
    InvalidInput,
    /// A namespace of that name is there.
    NamespaceAlreadyExists,
    /// No such namespace, for those who ask for names.
    DiscoveryNamespaceNotFound,
    /// No such name of a service.
    DiscoveryNameNotFound,
    /// Nobody is registered so.
    DiscoveryInstanceNotFound,
    /// A name is there already.
    DiscoveryNameExists,
    /// A namespace or a name is still needed.
    DiscoveryInUse,
    /// There are as many names as there may be.
    DiscoveryLimitExceeded,
    /// Nobody tells the health of these instances.
    CustomHealthNotFound,
    /// No such operation, or none that is remembered.
    OperationNotFound,
    /// A name has as many attributes as it may have.
    NameAttributesLimitExceeded,
    /// A resource has as many tags as it may have.
    TooManyTagsOfResource,
    /// Nothing of that name scales, or has it do so.
    ObjectNotFound,
    /// A value of a call about metrics or alarms is not valid.
    InvalidParameterValue,
    /// A call about metrics or alarms lacks something.
    MissingRequiredParameter,
    /// What such a call says does not go together.
    InvalidParameterCombination,
    /// A page of metrics or alarms cannot be found.
    InvalidNextToken,
    /// The attributes of a CloudTrail lookup are not valid.
    InvalidLookupAttributes,
    /// Its start is after its end.
    InvalidTimeRange,
    /// Its page size is out of range.
    InvalidMaxResults,
    /// Its pagination token is not valid.
    InvalidLookupToken,
    /// Its event category is unknown.
    InvalidEventCategory,
    /// No such alarm.
    AlarmNotFound,
    /// There are as many alarms as there may be.
    AlarmLimitExceeded,
    /// Something that was said of an alarm cannot be read.
    InvalidFormat,
    /// The text is not an event pattern.
    InvalidEventPattern,
    /// The body of a dashboard is not valid.
    InvalidDashboard,
    /// An alarm is needed by another.
    ResourceConflict,
    /// An exception that only ECR has.
    Ecr(EcrError),
    /// An error code that only S3 has.
    S3(S3Error),
    /// An error code of launch templates, instance types or images.
    Ec2(Ec2Error),
    /// An error code that only EC2 Auto Scaling has.
    Asg(AsgError),
    /// An error code that only Route 53 has.
    Route53(Route53Error),
    /// An error code that only CodeDeploy has.
    CodeDeploy(CodeDeployError),
    /// An error code that only Classic Load Balancers have.
    Elb(ElbError),
    /// Of CloudFormation.
    Stack(StackError),
    /// Of SNS.
    Sns(SnsError),
}

/// A refusal: which exception, and a text that says what was wrong with which input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The kind.
    pub exception: Exception,
    /// For people; ECS's own text where it has one, because tools match on it.
    pub message: String,
    /// ARNs of what is in the way; only `ConflictException` shows them.
    #[serde(default)]
    pub resource_ids: Vec<String>,
}

// === impl Exception ===

impl Exception {
    /// The name on the wire, such as `ClusterNotFoundException`.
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
    /// A refusal of this kind with this text.
    pub fn new(exception: Exception, message: impl Into<String>) -> Self {
        Self { exception, message: message.into(), resource_ids: Vec::new() }
    }

    /// The same refusal, with the ARNs of what is in the way.
    pub fn about(self, resource_ids: Vec<String>) -> Self {
        Self { resource_ids, ..self }
    }

    /// `InvalidParameterException`.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Exception::InvalidParameter, message)
    }

    /// `ClientException`.
    pub fn client(message: impl Into<String>) -> Self {
        Self::new(Exception::Client, message)
    }

    /// `ClusterNotFoundException` with ECS's text.
    pub fn cluster_not_found() -> Self {
        Self::new(Exception::ClusterNotFound, "Cluster not found.")
    }

    /// The same of a cluster that was deleted, and is still described.
    pub fn cluster_inactive() -> Self {
        Self::new(Exception::ClusterNotFound, "The referenced cluster was inactive.")
    }

    /// `ServiceNotFoundException` with ECS's text.
    pub fn service_not_found() -> Self {
        Self::new(Exception::ServiceNotFound, "Service not found.")
    }

    /// `ServiceNotActiveException` with ECS's text.
    pub fn service_not_active() -> Self {
        Self::new(Exception::ServiceNotActive, "Service was not ACTIVE.")
    }
}
