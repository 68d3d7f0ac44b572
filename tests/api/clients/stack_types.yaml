# One resource of each type, for stack_types.py. A key that ends with "+" is only in the full template, where it replaces the plain key.
Vpc: [EC2::VPC, {CidrBlock: 10.7.0.0/16, EnableDnsHostnames+: true, Tags+: &tags [{Key: team, Value: shop}]}]
Ipv6Block: [EC2::VPCCidrBlock, {VpcId: &vpc {Ref: Vpc}, AmazonProvidedIpv6CidrBlock: true}]
Block: [EC2::VPCCidrBlock, {VpcId: *vpc, CidrBlock: 10.8.0.0/16}]
Subnet: [EC2::Subnet, {VpcId: *vpc, CidrBlock: 10.8.0.0/24, AvailabilityZone: us-east-1a, MapPublicIpOnLaunch+: true, Tags+: *tags}]
SubnetBlock: [EC2::SubnetCidrBlock, {SubnetId: {Ref: Subnet}, Ipv6CidrBlock: {Fn::Select: [0, &blocks {Fn::Cidr: [{Fn::Select: [0, {Fn::GetAtt: [Vpc, Ipv6CidrBlocks]}]}, 2, 64]}]}}]
DualSubnet: [EC2::Subnet, {VpcId: *vpc, CidrBlock: 10.8.1.0/24, Ipv6CidrBlock+: {Fn::Select: [1, *blocks]}, AssignIpv6AddressOnCreation+: true, EnableDns64+: true}]
EgressOnly: [EC2::EgressOnlyInternetGateway, {VpcId: *vpc, Tags+: *tags}]
Ipv6Route: [EC2::Route, {RouteTableId: {Ref: Table}, DestinationIpv6CidrBlock: "::/0", EgressOnlyInternetGatewayId: {Ref: EgressOnly}}]
Internet: [EC2::InternetGateway, {Tags+: *tags}]
Attachment: [EC2::VPCGatewayAttachment, {VpcId: *vpc, InternetGatewayId: {Ref: Internet}}]
Address: [EC2::EIP, {Domain: vpc, Tags+: *tags}]
Nat: [EC2::NatGateway, {SubnetId: &subnet {Ref: Subnet}, AllocationId: {Fn::GetAtt: [Address, AllocationId]}, Tags+: *tags}]
Table: [EC2::RouteTable, {VpcId: *vpc, Tags+: *tags}]
OtherTable: [EC2::RouteTable, {VpcId: *vpc}]
Route:
  - EC2::Route
  - {RouteTableId: {Ref: Table}, DestinationCidrBlock: 0.0.0.0/0, GatewayId: {Ref: Internet}, GatewayId+: &none {Ref: AWS::NoValue}, NatGatewayId+: {Ref: Nat}}
Routed: [EC2::SubnetRouteTableAssociation, {SubnetId: *subnet, RouteTableId: {Ref: Table}, RouteTableId+: {Ref: OtherTable}}]
Acl: [EC2::NetworkAcl, {VpcId: *vpc, Tags+: *tags}]
AclEntry: [EC2::NetworkAclEntry, {NetworkAclId: {Ref: Acl}, RuleNumber: 100, Protocol: -1, RuleAction: allow, CidrBlock: 0.0.0.0/0}]
AclEgress: [EC2::NetworkAclEntry, {NetworkAclId: {Ref: Acl}, RuleNumber: 100, Egress: true, Protocol: -1, RuleAction: allow, CidrBlock: 0.0.0.0/0}]
Filtered: [EC2::SubnetNetworkAclAssociation, {SubnetId: *subnet, NetworkAclId: {Ref: Acl}}, [AclEntry, AclEgress]]
Endpoint: [EC2::VPCEndpoint, {VpcId: *vpc, ServiceName: com.amazonaws.us-east-1.s3, RouteTableIds+: [{Ref: Table}], Tags+: *tags}]
Firewall:
  - EC2::SecurityGroup
  - GroupDescription: web
    VpcId: *vpc
    SecurityGroupIngress+: [{IpProtocol: tcp, FromPort: 80, ToPort: '80', CidrIp: 0.0.0.0/0, Description: all}]
    SecurityGroupEgress+: [{IpProtocol: icmp, FromPort: 252, ToPort: 86, CidrIp: 255.255.255.255/32}]
    Tags+: *tags
Closed: [EC2::SecurityGroup, {GroupName: closed, GroupDescription: closed, VpcId: *vpc}]
Ingress: [EC2::SecurityGroupIngress, {GroupId: {Ref: Closed}, IpProtocol: -1, SourceSecurityGroupId: {Ref: Firewall}, Description+: in}]
Egress: [EC2::SecurityGroupEgress, {GroupId: {Ref: Closed}, IpProtocol: udp, FromPort: 53, ToPort: 53, CidrIp: 10.0.0.0/8, Description+: out}]

Role:
  - IAM::Role
  - AssumeRolePolicyDocument:
      Statement: [{Effect: Allow, Action: sts:AssumeRole, Principal: {Service: [events.amazonaws.com, scheduler.amazonaws.com]}}]
    Description+: runs tasks
    MaxSessionDuration+: 7200
    PermissionsBoundary+: &readonly arn:aws:iam::aws:policy/ReadOnlyAccess
    ManagedPolicyArns+: [*readonly]
    Policies+: &policies [{PolicyName: inline, PolicyDocument: &read {Statement: [{Effect: Allow, Action: ecs:List*, Resource: '*'}]}}]
    Tags+: *tags
Team: [IAM::Group, {Path+: /shop/, ManagedPolicyArns+: [*readonly], Policies+: *policies}]
User: [IAM::User, {UserName: ana, Groups+: [{Ref: Team}], PermissionsBoundary+: *readonly, Policies+: *policies, Tags+: *tags}]
OtherUser: [IAM::User, {}]
Member: [IAM::UserToGroupAddition, {GroupName: {Ref: Team}, Users: [{Ref: OtherUser}]}]
Policy: [IAM::Policy, {PolicyName: one, PolicyName+: two, PolicyDocument: *read, Roles: [{Ref: Role}], Users+: [{Ref: User}], Groups+: [{Ref: Team}]}]
RolePolicy: [IAM::RolePolicy, {PolicyName: own, RoleName: {Ref: Role}, PolicyDocument: *read, PolicyDocument+: &run {Statement: [{Effect: Allow, Action: ecs:RunTask, Resource: '*'}]}}]
UserPolicy: [IAM::UserPolicy, {PolicyName: own, UserName: {Ref: User}, PolicyDocument: *read}]
GroupPolicy: [IAM::GroupPolicy, {PolicyName: own, GroupName: {Ref: Team}, PolicyDocument: *read}]
Managed: [IAM::ManagedPolicy, {ManagedPolicyName: shop, PolicyDocument: *read, PolicyDocument+: *run, Roles: [{Ref: Role}], Users+: [{Ref: User}]}]
Profile: [IAM::InstanceProfile, {Roles: [{Ref: Role}]}]
Issuer: [IAM::OIDCProvider, {Url: https://issuer.invalid, ClientIdList: [a], ClientIdList+: [a, b], Tags+: *tags}]
Linked: [IAM::ServiceLinkedRole, {AWSServiceName: ecs.amazonaws.com}]

Cluster:
  - ECS::Cluster
  - {ClusterName: shop, ClusterSettings+: [{Name: containerInsights, Value: enabled}], ServiceConnectDefaults+: {Namespace: {Fn::GetAtt: [Http, Arn]}}, Tags+: *tags}
Template:
  - EC2::LaunchTemplate
  - LaunchTemplateData: {UserData: &joins {Fn::Base64: {Fn::Sub: "#!/bin/sh\necho ECS_CLUSTER=${Cluster} >>/etc/ecs/ecs.config"}}}
    VersionDescription+: second
    TagSpecifications+: [{ResourceType: launch-template, Tags: *tags}]
Configuration: [AutoScaling::LaunchConfiguration, {ImageId: ami-0123456789abcdef0, InstanceType: t3.nano, UserData: *joins, IamInstanceProfile: {Ref: Profile}}]
Hosts:
  - AutoScaling::AutoScalingGroup
  - LaunchTemplate: {LaunchTemplateId: {Ref: Template}, Version: {Fn::GetAtt: [Template, LatestVersionNumber]}}
    MinSize: '0'
    MaxSize: '0'
    MaxSize+: 2
    VPCZoneIdentifier: [*subnet]
    Cooldown+: 60
    DefaultInstanceWarmup+: 10
    MaxInstanceLifetime+: 86400
    TerminationPolicies+: [OldestInstance]
    InstanceMaintenancePolicy+: {MinHealthyPercentage: 100, MaxHealthyPercentage: 200}
    MetricsCollection+: [{Granularity: 1Minute}]
    Tags+: [{Key: team, Value: shop, PropagateAtLaunch: true}]
OldHosts: [AutoScaling::AutoScalingGroup, {LaunchConfigurationName: {Ref: Configuration}, MinSize: 0, MaxSize: 0, VPCZoneIdentifier: [*subnet]}]
Grow: [AutoScaling::ScalingPolicy, {AutoScalingGroupName: {Ref: OldHosts}, AdjustmentType: ChangeInCapacity, ScalingAdjustment: 1, Cooldown+: 5}]
Night: [AutoScaling::ScheduledAction, {AutoScalingGroupName: {Ref: OldHosts}, Recurrence: 0 3 1 1 *, MinSize: 0, MaxSize+: 1}]
Provider:
  - ECS::CapacityProvider
  - AutoScalingGroupProvider: {AutoScalingGroupArn: {Ref: Hosts}, ManagedScaling: {Status: DISABLED, TargetCapacity+: 80}, ManagedDraining+: DISABLED}
    Tags+: *tags
Providers:
  - ECS::ClusterCapacityProviderAssociations
  - {Cluster: &cluster {Ref: Cluster}, CapacityProviders: [{Ref: Provider}], CapacityProviders+: [{Ref: Provider}, FARGATE], DefaultCapacityProviderStrategy: []}
Definition:
  - ECS::TaskDefinition
  - Family: web
    NetworkMode: awsvpc
    ContainerDefinitions: [{Name: web, Image: &image berth-app:1, Memory: 32, PortMappings: [{Name: http, ContainerPort: 8080}]}]
    Tags+: *tags
Service:
  - ECS::Service
  - Cluster: *cluster
    TaskDefinition: &definition {Ref: Definition}
    DesiredCount: 0
    NetworkConfiguration: &network {AwsvpcConfiguration: {Subnets: [*subnet], SecurityGroups: [{Ref: Firewall}]}}
    DeploymentConfiguration+: {MinimumHealthyPercent: 50, DeploymentCircuitBreaker: {Enable: true, Rollback: true}}
    EnableECSManagedTags+: true
    PlacementStrategies+: [{Type: binpack, Field: memory}]
    PlacementConstraints+: [{Type: distinctInstance}]
    LoadBalancers+: [{TargetGroupArn: {Ref: Blue}, ContainerName: web, ContainerPort: 8080}]
    HealthCheckGracePeriodSeconds+: 30
    ServiceRegistries+: [{RegistryArn: {Fn::GetAtt: [Name, Arn]}}]
    ServiceConnectConfiguration+: {Enabled: true, Namespace: {Fn::GetAtt: [Http, Arn]}}
    PropagateTags+: SERVICE
    Tags+: *tags
External: [ECS::Service, {Cluster: *cluster, DesiredCount: 0, DeploymentController: {Type: EXTERNAL}}]
TaskSet: [ECS::TaskSet, {Cluster: *cluster, Service: {Ref: External}, TaskDefinition: *definition, NetworkConfiguration: *network, Scale: {Unit: PERCENT, Value: 10, Value+: 50}}]
Primary: [ECS::PrimaryTaskSet, {Cluster: *cluster, Service: {Ref: External}, TaskSetId: {Fn::GetAtt: [TaskSet, Id]}}]
DaemonDefinition: [ECS::DaemonTaskDefinition, {ContainerDefinitions: [{Name: logs, Image: *image, Memory: 32}], Tags+: *tags}]
Daemon:
  - ECS::Daemon
  - {ClusterArn: {Fn::GetAtt: [Cluster, Arn]}, DaemonTaskDefinitionArn: {Ref: DaemonDefinition}, CapacityProviderArns: [{Ref: Provider}], EnableECSManagedTags+: true}
Gateway: [ECS::Gateway, {GatewayName: edge, DeletionProtection: false, InfrastructureRoleArn: &role {Fn::GetAtt: [Role, Arn]}, Configuration: {HostSharedAlb: {}}, Tags+: *tags}]
Edge: [ECS::Cluster, {}]
Edged: [ECS::GatewayClusterAssociations, {Gateway: {Ref: Gateway}, Cluster: {Ref: Edge}}]
Express:
  - ECS::ExpressGatewayService
  - {Cluster: {Ref: Edge}, InfrastructureRoleArn: *role, PrimaryContainer: {Image: *image}, ScalingTarget: {MinTaskCount: 0, MaxTaskCount: 1, MaxTaskCount+: 2}}
Scalable:
  - ApplicationAutoScaling::ScalableTarget
  - ServiceNamespace: ecs
    ScalableDimension: ecs:service:DesiredCount
    ResourceId: {Fn::Sub: 'service/${Cluster}/${Service.Name}'}
    MinCapacity: 0
    MaxCapacity: 0
    SuspendedState+: {ScheduledScalingSuspended: true}
    ScheduledActions+: [{ScheduledActionName: night, Schedule: 'cron(0 3 1 1 ? *)', ScalableTargetAction: {MinCapacity: 0}}]
    Tags+: *tags
Scaling:
  - ApplicationAutoScaling::ScalingPolicy
  - PolicyName: up
    PolicyType: StepScaling
    ScalingTargetId: {Ref: Scalable}
    StepScalingPolicyConfiguration: {AdjustmentType: ChangeInCapacity, Cooldown+: 5, StepAdjustments: [{MetricIntervalLowerBound: 0, ScalingAdjustment: 1}]}

Balancer:
  - ElasticLoadBalancingV2::LoadBalancer
  - Subnets: [*subnet]
    SecurityGroups: [{Ref: Firewall}]
    SecurityGroups+: [{Ref: Firewall}, {Ref: Closed}]
    LoadBalancerAttributes+: [{Key: idle_timeout.timeout_seconds, Value: 5}, {Key: routing.http2.enabled, Value: false}]
    Tags+: *tags
Blue:
  - ElasticLoadBalancingV2::TargetGroup
  - VpcId: *vpc
    TargetType: ip
    Protocol: HTTP
    Port: 80
    HealthCheckPath+: /healthz
    HealthCheckIntervalSeconds+: 10
    Matcher+: {HttpCode: 204}
    TargetGroupAttributes+: [{Key: stickiness.enabled, Value: true}, {Key: deregistration_delay.timeout_seconds, Value: 1}]
    Tags+: *tags
Green: [ElasticLoadBalancingV2::TargetGroup, {VpcId: *vpc, TargetType: ip, Protocol: HTTP, Port: 80}]
Purple: [ElasticLoadBalancingV2::TargetGroup, {VpcId: *vpc, TargetType: ip, Protocol: HTTP, Port: 80}]
Certificate: [CertificateManager::Certificate, {DomainName: shop.invalid, ValidationMethod: DNS, Tags+: *tags}]
OtherCertificate: [CertificateManager::Certificate, {DomainName: other.invalid}]
Listener:
  - ElasticLoadBalancingV2::Listener
  - LoadBalancerArn: {Ref: Balancer}
    Protocol: HTTPS
    Port: 8443
    Port+: 8444
    SslPolicy+: ELBSecurityPolicy-TLS13-1-2-2021-06
    Certificates: [{CertificateArn: {Ref: Certificate}}]
    DefaultActions: [{Type: forward, TargetGroupArn: {Ref: Green}}]
    ListenerAttributes+: [{Key: routing.http.response.server.enabled, Value: false}]
    MutualAuthentication+: {Mode: verify, TrustStoreArn: {Ref: TrustStore}}
TrustStore:
  - ElasticLoadBalancingV2::TrustStore
  - {CaCertificatesBundleS3Bucket: pki, CaCertificatesBundleS3Key: one, CaCertificatesBundleS3Key+: two, Tags+: *tags}
Revocation:
  - ElasticLoadBalancingV2::TrustStoreRevocation
  - {TrustStoreArn: {Ref: TrustStore}, RevocationContents: [{S3Bucket: pki, S3Key: none, S3Key+: revoked}]}
MoreCertificates: [ElasticLoadBalancingV2::ListenerCertificate, {ListenerArn: {Ref: Listener}, Certificates: [{CertificateArn: {Ref: OtherCertificate}}]}]
ListenerRule:
  - ElasticLoadBalancingV2::ListenerRule
  - ListenerArn: {Ref: Listener}
    Priority: 1
    Priority+: 2
    Conditions: [{Field: path-pattern, Values: [/a], Values+: [/b]}]
    Actions: [{Type: forward, TargetGroupArn: {Ref: Blue}}]
Classic:
  - ElasticLoadBalancing::LoadBalancer
  - Subnets: [*subnet]
    SecurityGroups: [{Ref: Firewall}]
    Listeners: [{LoadBalancerPort: '8080', InstancePort: '80', Protocol: HTTP}]
    Listeners+: [{LoadBalancerPort: '8080', InstancePort: '80', Protocol: HTTP, PolicyNames: [sticky]}, {LoadBalancerPort: 8081, InstancePort: 81, Protocol: HTTP}]
    AppCookieStickinessPolicy+: [{PolicyName: sticky, CookieName: session}]
    ConnectionSettings+: {IdleTimeout: 5}
    HealthCheck+: {Target: HTTP:80/healthz, Interval: 10, Timeout: 2, HealthyThreshold: 2, UnhealthyThreshold: 3}
    Tags+: *tags
Coded:
  - ECS::Service
  - Cluster: *cluster
    TaskDefinition: *definition
    DesiredCount: 0
    DeploymentController: {Type: CODE_DEPLOY}
    NetworkConfiguration: *network
    LoadBalancers: [{TargetGroupArn: {Ref: Green}, ContainerName: web, ContainerPort: 8080}]
    HealthCheckGracePeriodSeconds: 10
    HealthCheckGracePeriodSeconds+: 20
Application: [CodeDeploy::Application, {ApplicationName: shop, ComputePlatform: ECS, Tags+: *tags}]
Steps: [CodeDeploy::DeploymentConfig, {ComputePlatform: ECS, TrafficRoutingConfig: {Type: TimeBasedCanary, TimeBasedCanary: {CanaryInterval: 1, CanaryPercentage: 20}}}]
Deployments:
  - CodeDeploy::DeploymentGroup
  - ApplicationName: {Ref: Application}
    DeploymentGroupName: web
    ServiceRoleArn: *role
    DeploymentConfigName+: {Ref: Steps}
    DeploymentStyle: {DeploymentType: BLUE_GREEN, DeploymentOption: WITH_TRAFFIC_CONTROL}
    ECSServices: [{ClusterName: *cluster, ServiceName: {Fn::GetAtt: [Coded, Name]}}]
    LoadBalancerInfo:
      TargetGroupPairInfoList:
        - TargetGroups: [{Name: {Fn::GetAtt: [Green, TargetGroupName]}}, {Name: {Fn::GetAtt: [Purple, TargetGroupName]}}]
          ProdTrafficRoute: {ListenerArns: [{Ref: Listener}]}

Http: [ServiceDiscovery::HttpNamespace, {Name: mesh, Description+: mesh, Tags+: *tags}]
Private: [ServiceDiscovery::PrivateDnsNamespace, {Name: shop.local, Vpc: *vpc, Description+: private}]
Public: [ServiceDiscovery::PublicDnsNamespace, {Name: public.invalid, Description+: public}]
Name:
  - ServiceDiscovery::Service
  - {Name: web, DnsConfig: {NamespaceId: {Ref: Private}, DnsRecords: [{Type: A, TTL: 60, TTL+: 10}]}, Description+: web, ServiceAttributes+: {a: b}, Tags+: *tags}
Database: [ServiceDiscovery::Service, {NamespaceId: {Ref: Http}}]
Instance: [ServiceDiscovery::Instance, {ServiceId: {Ref: Database}, InstanceAttributes: {AWS_INSTANCE_IPV4: 192.0.2.1, role+: primary}}]
Zone: [Route53::HostedZone, {Name: shop.invalid, VPCs: [{VPCId: *vpc, VPCRegion: us-east-1}], HostedZoneConfig+: {Comment: shop}, HostedZoneTags+: *tags}]
Record:
  - Route53::RecordSet
  - {HostedZoneId: {Ref: Zone}, Name: www.shop.invalid., Type: A, Type+: CNAME, TTL: '60', ResourceRecords: [192.0.2.1], ResourceRecords+: [other.invalid]}
Records:
  - Route53::RecordSetGroup
  - HostedZoneName: shop.invalid.
    RecordSets:
      - {Name: text.shop.invalid, Type: TXT, TTL: 60, TTL+: 30, ResourceRecords: ['"a"']}
      - {Name: shop.invalid, Type: A, AliasTarget: {DNSName: {Fn::GetAtt: [Balancer, DNSName]}, HostedZoneId: {Fn::GetAtt: [Balancer, CanonicalHostedZoneID]}}}
  - [Zone]

Logs: [Logs::LogGroup, {RetentionInDays+: 7, Tags+: *tags}]
Stream: [Logs::LogStream, {LogGroupName: {Ref: Logs}}]
Filter:
  - Logs::MetricFilter
  - {LogGroupName: {Ref: Logs}, FilterPattern: ERROR, FilterPattern+: WARN, MetricTransformations: [{MetricName: Errors, MetricNamespace: Shop, MetricValue: 1}]}
LogPolicy:
  - Logs::ResourcePolicy
  - {PolicyName: events, PolicyDocument: '{"Statement": [{"Effect": "Allow", "Principal": {"Service": "events.amazonaws.com"}, "Action": "logs:PutLogEvents", "Resource": "*"}]}'}
Alarm:
  - CloudWatch::Alarm
  - Namespace: Shop
    MetricName: Errors
    Statistic: Sum
    Period: 60
    EvaluationPeriods: 1
    Threshold: '1'
    ComparisonOperator: GreaterThanThreshold
    AlarmActions+: [{Ref: Scaling}]
    Tags+: *tags
Composite: [CloudWatch::CompositeAlarm, {AlarmRule: {Fn::Sub: 'ALARM("${Alarm}")'}, AlarmDescription+: any}]
Mute: [CloudWatch::AlarmMuteRule, {Rule: {Schedule: {Expression: cron(0 3 * * *), Duration: PT1H}}, MuteTargets: {AlarmNames: [{Ref: Alarm}]}, Description+: night, Tags+: *tags}]
Dashboard: [CloudWatch::Dashboard, {DashboardName: shop, DashboardBody: '{"widgets": []}', Tags+: *tags}]

Secret: [SecretsManager::Secret, {Name: token, GenerateSecretString: {PasswordLength+: 9}, Description+: token, Tags+: *tags}]
SecretPolicy:
  - SecretsManager::ResourcePolicy
  - {SecretId: {Ref: Secret}, ResourcePolicy: &shared {Statement: [{Effect: Allow, Principal: {AWS: *role}, Action: '*', Resource: '*'}]}}
Parameter: [SSM::Parameter, {Type: String, Value: one, Value+: two, Description+: number, Tags+: {team: shop}}]
Repository:
  - ECR::Repository
  - RepositoryName: shop
    ImageTagMutability+: IMMUTABLE_WITH_EXCLUSION
    ImageTagMutabilityExclusionFilters+: [{ImageTagMutabilityExclusionFilterType: WILDCARD, ImageTagMutabilityExclusionFilterValue: latest}]
    ImageScanningConfiguration+: {ScanOnPush: true}
    RepositoryPolicyText+: {Statement: [{Effect: Allow, Principal: {AWS: *role}, Action: ecr:BatchGetImage}]}
    LifecyclePolicy+:
      LifecyclePolicyText: '{"rules": [{"rulePriority": 1, "selection": {"tagStatus": "any", "countType": "imageCountMoreThan", "countNumber": 9}, "action": {"type": "expire"}}]}'
    Tags+: *tags
Cache: [ECR::PullThroughCacheRule, {EcrRepositoryPrefix: hub, UpstreamRegistryUrl: registry.invalid}]
Bucket:
  - S3::Bucket
  - BucketName: shop
    LifecycleConfiguration+: {Rules: [{Status: Enabled, Prefix: tmp/, ExpirationInDays: 1}]}
    OwnershipControls+: {Rules: [{ObjectOwnership: ObjectWriter}]}
    PublicAccessBlockConfiguration+: {BlockPublicPolicy: true}
    Tags+: *tags
BucketPolicy: [S3::BucketPolicy, {Bucket: {Ref: Bucket}, PolicyDocument: *shared}]

Topic: [SNS::Topic, {TopicName: news, DisplayName+: News, Subscription+: [{Protocol: http, Endpoint: {Fn::Sub: '${Url}/inline'}}], Tags+: *tags}]
TopicPolicy: [SNS::TopicPolicy, {Topics: [{Ref: Topic}], PolicyDocument: *shared}]
OtherTopic: [SNS::Topic, {}]
InlinePolicy: [SNS::TopicInlinePolicy, {TopicArn: {Ref: OtherTopic}, PolicyDocument: *shared}]
Subscription: [SNS::Subscription, {TopicArn: {Ref: OtherTopic}, Protocol: http, Endpoint: {Ref: Url}, RawMessageDelivery+: true}]
Bus: [Events::EventBus, {Name: shop, Description+: orders, Tags+: *tags}]
Connection: [Events::Connection, {AuthorizationType: API_KEY, AuthParameters: {ApiKeyAuthParameters: {ApiKeyName: key, ApiKeyValue: value}}, Description+: key}]
Destination: [Events::ApiDestination, {ConnectionArn: {Fn::GetAtt: [Connection, Arn]}, HttpMethod: POST, InvocationEndpoint: {Ref: Url}, Description+: hook}]
Rule:
  - Events::Rule
  - Name: orders
    EventBusName: {Ref: Bus}
    EventPattern: {source: [shop]}
    State+: DISABLED
    Targets: [{Id: topic, Arn: {Ref: Topic}}]
    Targets+:
      - Id: task
        Arn: {Fn::GetAtt: [Cluster, Arn]}
        RoleArn: *role
        EcsParameters: {TaskDefinitionArn: *definition, NetworkConfiguration: *network, TagList: *tags, PlacementStrategies: [{Type: random}]}
    Tags+: *tags
Schedules: [Scheduler::ScheduleGroup, {Name: shop, Tags+: *tags}]
Schedule:
  - Scheduler::Schedule
  - Name: yearly
    GroupName: {Ref: Schedules}
    ScheduleExpression: cron(0 3 1 1 ? *)
    State: DISABLED
    Description+: yearly
    FlexibleTimeWindow: {Mode: 'OFF'}
    Target: {Arn: {Fn::GetAtt: [Cluster, Arn]}, RoleArn: *role, EcsParameters: {TaskDefinitionArn: *definition, NetworkConfiguration: *network}}

Detector: [GuardDuty::Detector, {Enable: true, FindingPublishingFrequency+: ONE_HOUR, Features+: [{Name: RUNTIME_MONITORING, Status: ENABLED}], Tags+: *tags}]
Suppression:
  - GuardDuty::Filter
  - {DetectorId: {Ref: Detector}, Name: low, FindingCriteria: {Criterion: {severity: {Lt: 4}}}, Action+: ARCHIVE, Rank+: 2, Description+: low, Tags+: *tags}
# Types that create nothing.
Reservation: [EC2::CapacityReservation, {InstanceCount: 1}]
Dhcp: [EC2::DHCPOptions, {DomainNameServers: [AmazonProvidedDNS]}]
DhcpAssociation: [EC2::VPCDHCPOptionsAssociation, {VpcId: *vpc, DhcpOptionsId: {Ref: Dhcp}}]
Flows: [EC2::FlowLog, {ResourceId: *vpc}]
KeyPair: [EC2::KeyPair, {KeyName: hosts}]
Office: [EC2::PrefixList, {PrefixListName: office, AddressFamily: IPv4, MaxEntries: 2, Entries: [{Cidr: 192.0.2.0/24}], Entries+: [{Cidr: 198.51.100.0/24, Description: new}], Tags+: *tags}]
DatabaseSubnets: [RDS::DBSubnetGroup, {SubnetIds: [{Ref: Subnet}]}]
Patching: [SSM::Document, {Content: {}}]
Placement: [EC2::PlacementGroup, {Strategy: cluster}]
SavedQuery: [Logs::QueryDefinition, {Name: errors}]
WaitHandle: [CloudFormation::WaitConditionHandle, {}]
Wait: [CloudFormation::WaitCondition, {Handle: {Ref: WaitHandle}, Count: 0}]
WarmPool: [AutoScaling::WarmPool, {MinSize: 1}]
Destroyer: [Custom::AsgDestroyer, {}]
Trunking: [Custom::CustomEniTrunking, {}]

# What CDK adds. tests/compat/cdk.sh has the drain hook.
Metadata: [CDK::Metadata, {Analytics: v2}]
Function: [Lambda::Function, {Code: {S3Bucket: assets, S3Key: code.zip}, Role: *role}]
Restrict: [Custom::VpcRestrictDefaultSG, {ServiceToken: &token {Fn::GetAtt: [Function, Arn]}, DefaultSecurityGroupId: {Fn::GetAtt: [Vpc, DefaultSecurityGroup]}}]
CertificateRequestorFunction: [Lambda::Function, {}]
Validated: [CloudFormation::CustomResource, {ServiceToken: {Fn::GetAtt: [CertificateRequestorFunction, Arn]}, DomainName: cdk.invalid}]
CdkIssuer: [Custom::AWSCDKOpenIdConnectProvider, {ServiceToken: *token, Url: 'https://cdk.shop.test', ClientIDList: [a], ClientIDList+: [b], ThumbprintList: [aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa]}]
Retention: [Custom::LogRetention, {ServiceToken: *token, LogGroupName: retained, RetentionInDays+: 3, RemovalPolicy: destroy}]
Emptied: [S3::Bucket, {BucketName: emptied, Tags: [{Key: aws-cdk:auto-delete-objects, Value: 'true'}]}]
Objects: [Custom::S3AutoDeleteObjects, {ServiceToken: *token, BucketName: {Ref: Emptied}}]
Cleared: [ECR::Repository, {Tags: [{Key: aws-cdk:auto-delete-images, Value: 'true'}]}]
Images: [Custom::ECRAutoDeleteImages, {ServiceToken: *token, RepositoryName: {Ref: Cleared}}]
