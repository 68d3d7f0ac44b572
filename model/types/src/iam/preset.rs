//! The roles that `berth key create --role` offers, each as a built-in managed policy.
//!
//! A key with a preset role belongs to an ordinary IAM user. If the key is limited to a cluster, the user's tags name
//! the cluster and the policy refers to those tags. The policies are not stored, so an upgrade of Berth extends them to
//! its new operations. `docs/reference/roles.md` lists what each role may call. Berth's own actions are named in full,
//! because a wildcard would also grant those that are added later.

use serde_json::{Value, json};

use crate::core::arn::Scope;
use crate::iam::entity::User;

/// The condition key that names the cluster which owns a secret or a parameter.
pub const OWNER_KEY: &str = "berth:owner-cluster";

/// The IAM path of users that are created and deleted together with an access key.
pub const PATH: &str = "/berth/keys/";
/// The tag that names a user's cluster. A secret, security group or load balancer with this tag belongs to that
/// cluster.
pub const CLUSTER_TAG: &str = "berth:cluster";
/// The tag that names the region of a user's cluster.
pub const REGION_TAG: &str = "berth:region";

const CLUSTER: &str = "${aws:PrincipalTag/berth:cluster}";
const REGION: &str = "${aws:PrincipalTag/berth:region}";

/// The preset policies, as (name, role, whether it is limited to one cluster).
const POLICIES: [(&str, Preset, bool); 5] = [
    ("BerthViewer", Preset::Viewer, false),
    ("BerthDeployer", Preset::Deployer, false),
    ("BerthClusterViewer", Preset::Viewer, true),
    ("BerthClusterDeployer", Preset::Deployer, true),
    ("BerthClusterAdmin", Preset::Admin, true),
];

/// Actions that read the resources in a cluster. GuardDuty's span all clusters, so a key that is limited to one is denied them.
const VIEW: &str = "ecs:Describe* ecs:List* ecs:Get* logs:GetLogEvents logs:FilterLogEvents logs:StartLiveTail \
    berth:WatchEvents berth:ReadLogs berth:ReadUsage berth:DescribeLoad berth:DescribeNames berth:Explain \
    guardduty:Get* guardduty:List* \
    berth:DescribeDrains berth:WhatIf berth:DescribeClusterQuota berth:DescribeVolumes berth:ListCapacityGroups berth:DescribeCapacityGroup \
    berth:ListJobs berth:DescribeJob berth:ListHostStatus berth:ListRecoveryPoints berth:ListDomains";

/// Actions that read resources outside clusters. They exclude the values of secrets and parameters, and launch template
/// versions, whose user data may hold secrets.
const VIEW_SHARED: &str = "ecs:ListClusters ecs:DescribeTaskDefinition ecs:ListTaskDefinition* \
    ecs:DescribeDaemonTaskDefinition ecs:ListDaemonTaskDefinitions \
    ecs:DescribeCapacityProviders ecs:ListAccountSettings acm:Describe* acm:List* application-autoscaling:Describe* \
    cloudformation:Describe* cloudformation:List* route53:Get* route53:List* \
    application-autoscaling:List* cloudwatch:Describe* cloudwatch:Get* cloudwatch:List* codedeploy:Get* \
    codedeploy:BatchGet* logs:TestMetricFilter \
    codedeploy:List* ec2:DescribeAvailabilityZones ec2:DescribeImages ec2:DescribeInstance* ec2:DescribeLaunchTemplates \
    ec2:DescribeNetworkInterfaces ec2:DescribeRouteTables ec2:DescribeSecurityGroup* ec2:DescribeSubnets \
    ec2:DescribeAddresses* ec2:DescribeDhcpOptions ec2:Describe*Gateways ec2:DescribeNetworkAcls ec2:Describe*PrefixLists \
    ec2:GetManagedPrefixListEntries \
    ec2:DescribeTags ec2:DescribeVpc* ecr:Describe* ecr:List* ecr:Get*Policy* \
    events:DescribeEventBus events:DescribeRule events:ListEventBuses events:ListRule* events:ListTa* \
    events:TestEventPattern \
    elasticloadbalancing:Describe* logs:Describe* logs:List* \
    secretsmanager:DescribeSecret secretsmanager:List* servicediscovery:Discover* servicediscovery:Get* \
    servicediscovery:List* ssm:DescribeParameters ssm:ListTagsForResource berth:ListControllers \
    scheduler:Get* scheduler:List* sns:Get* sns:List* \
    autoscaling:Describe* berth:ListReconcilers berth:DescribeSecurityGroups berth:DescribeMachineDrivers \
    berth:DescribeBackups berth:DescribeAcmeSettings berth:DescribeFederation berth:DescribeQuarantine \
    berth:DescribeIngress berth:DescribeReboots";

/// Actions that change services and tasks.
const DEPLOY: &str = "ecs:CreateService ecs:UpdateService* ecs:DeleteService ecs:*ExpressGatewayService ecs:*TaskSet \
    ecs:*ServiceDeployment ecs:RunTask ecs:StartTask ecs:StopTask ecs:UpdateTaskProtection ecs:TagResource \
    ecs:UntagResource application-autoscaling:* berth:RollBackService berth:Rebalance berth:PutJob berth:UpdateJob \
    berth:RunJob berth:DeleteJob berth:AddDomains berth:RemoveDomains berth:UpdateDomainRouting \
    berth:UpdateDomainMaintenance berth:StartBackupJobs berth:StartRestoreJob";

/// Actions that create shared resources, such as task definitions and log groups. A service needs these resources, but
/// no cluster owns them.
const CREATE_SHARED: &str =
    "ecs:RegisterTaskDefinition logs:CreateLogGroup servicediscovery:CreateHttpNamespace berth:DryRun";

/// Actions that create resources owned by a cluster. A resource's `berth:cluster` tag names its cluster.
const CREATE_OWNED: &str = "ec2:CreateSecurityGroup elasticloadbalancing:CreateLoadBalancer \
    elasticloadbalancing:CreateTargetGroup secretsmanager:CreateSecret";

/// Actions that change security groups and load balancers.
const NETWORK: &str = "ec2:*SecurityGroup* ec2:CreateTags ec2:DeleteTags elasticloadbalancing:* \
    berth:CreateSecurityGroup berth:ChangeSecurityGroup berth:DeleteSecurityGroup";

/// Actions that are allowed only for a deployer that is not limited to one cluster.
const DEPLOY_GLOBAL: &str = "ecs:CreateCluster ecs:DeregisterTaskDefinition ecs:DeleteTaskDefinitions \
    cloudwatch:*Alarm* codedeploy:* ecr:GetAuthorizationToken logs:PutRetentionPolicy logs:TagResource \
    scheduler:* secretsmanager:TagResource servicediscovery:* ssm:AddTagsToResource";

/// Actions that push, pull and delete images. They exclude sharing images and deleting repositories.
const IMAGES: &str = "ecr:CreateRepository ecr:BatchCheckLayerAvailability ecr:*LayerUpload ecr:UploadLayerPart \
    ecr:PutImage ecr:BatchGetImage ecr:GetDownloadUrlForLayer ecr:BatchDeleteImage ecr:BatchImportUpstreamImage \
    ecr:*LifecyclePolicy* ecr:TagResource";

/// The IAM actions that read and write secrets and parameters. Actions that share them with others are not included.
const SECRETS: &str = "secretsmanager:*Secret secretsmanager:*SecretValue secretsmanager:UpdateSecretVersionStage \
    ssm:*Parameter*";

/// Actions that a cluster's administrator may call in addition to a deployer's actions. They exclude registering hosts.
const OPERATE: &str = "ecs:CreateCluster ecs:UpdateCluster* ecs:DeleteCluster ecs:ExecuteCommand \
    ecs:UpdateContainerInstancesState ecs:PutAttributes ecs:DeleteAttributes ssm:StartSession berth:OpenConduit \
    berth:DrainInstances berth:MoveVolume berth:ReleaseVolume berth:DeleteVolume berth:BackupVolume berth:RestoreVolume \
    berth:CancelVolumeOperation berth:AcceptVolume berth:RaisePriority";

/// A preset role for an access key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Preset {
    /// May read everything except secrets.
    Viewer,
    /// May deploy, in addition to what a viewer may do.
    Deployer,
    /// May do everything. If the access key is limited to one cluster, may only operate that cluster.
    Admin,
}

/// Returns the path and name of each preset policy, with its statements.
pub(super) fn statements() -> impl Iterator<Item = (String, Value)> {
    let entry = |(name, preset, is_limited): (&str, Preset, bool)| {
        (format!("/berth/{name}"), Value::Array(preset.statements(is_limited)))
    };
    POLICIES.into_iter().map(entry)
}

/// Returns the statements that give a single-cluster deployer access to its resources outside the cluster, such as
/// secrets and repositories.
fn owned_resources() -> [Value; 5] {
    // No request may tag a resource for another cluster, not even with a second tag that differs only in case.
    let exclusive = json!({"ForAllValues:StringEquals": {
        format!("aws:RequestTag/{CLUSTER_TAG}"): CLUSTER,
        (OWNER_KEY): CLUSTER,
    }});
    let tagged = |key: &str| {
        let (mut condition, key) = (exclusive.clone(), format!("{key}/{CLUSTER_TAG}"));
        condition["ForAllValues:StringEquals"][&key] = json!(CLUSTER);
        condition["StringEquals"] = json!({key: CLUSTER});
        Some(condition)
    };
    let regional = format!("arn:*:*:{REGION}:*");
    let secrets = format!("arn:*:secretsmanager:{REGION}:*:secret:{CLUSTER}/*");
    let parameters = format!("arn:*:ssm:{REGION}:*:parameter/{CLUSTER}/*");
    let repositories = format!("arn:*:ecr:{REGION}:*:repository/{CLUSTER}/*");
    let registering = json!({"StringEquals": {"ecs:CreateAction": "RegisterTaskDefinition"}});
    [
        allow("CreateTagged", &[CREATE_OWNED], &[&regional], tagged("aws:RequestTag")),
        allow("ChangeTagged", &[NETWORK, SECRETS], &[&regional], tagged("aws:ResourceTag")),
        allow("NamedSecrets", &[SECRETS], &[&secrets, &parameters], Some(exclusive.clone())),
        allow("NamedRepositories", &[IMAGES], &[&repositories], None),
        allow("TagNewTaskDefinitions", &["ecs:TagResource"], &["*"], Some(registering)),
    ]
}

fn allow(sid: &str, actions: &[&str], resources: &[&str], condition: Option<Value>) -> Value {
    let actions: Vec<&str> = actions.iter().flat_map(|list| list.split_whitespace()).collect();
    let mut statement = json!({"Sid": sid, "Effect": "Allow", "Action": actions, "Resource": resources});
    if let Some(condition) = condition {
        statement["Condition"] = condition;
    }
    statement
}

// === impl Preset ===

impl Preset {
    /// Parses a role name: `viewer`, `deployer` or `admin`.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Viewer, Self::Deployer, Self::Admin].into_iter().find(|preset| preset.name() == name)
    }

    /// Returns the role's name in the CLI and the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Deployer => "deployer",
            Self::Admin => "admin",
        }
    }

    /// Returns the ARN of the role's policy, or `None` for an administrator of all clusters, which needs no policy.
    pub fn policy_arn(self, is_limited: bool, scope: &Scope) -> Option<String> {
        let (name, ..) = POLICIES.iter().find(|it| (it.1, it.2) == (self, is_limited))?;
        Some(format!("arn:{}:iam::aws:policy/berth/{name}", scope.partition))
    }

    /// Returns a user's preset role and cluster, or `None` unless a preset policy is the user's only policy.
    pub fn of<'a>(user: &'a User, scope: &Scope) -> Option<(Self, Option<&'a String>)> {
        if user.attached.len() != 1 || !user.inline.is_empty() || !user.groups.is_empty() {
            return None;
        }
        let (_, preset, is_limited) = POLICIES.into_iter().find(|(_, preset, is_limited)| {
            preset.policy_arn(*is_limited, scope).is_some_and(|arn| user.attached.contains(&arn))
        })?;
        Some((preset, user.header.tags.get(CLUSTER_TAG).filter(|_| is_limited)))
    }

    fn statements(self, is_limited: bool) -> Vec<Value> {
        let cluster = format!("arn:*:ecs:{REGION}:*:cluster/{CLUSTER}");
        let in_cluster = || is_limited.then(|| json!({"ArnEquals": {"ecs:cluster": cluster}}));
        let mut all = vec![
            allow("View", &[VIEW], &["*"], in_cluster()),
            allow("ViewShared", &[VIEW_SHARED], &["*"], None),
            allow("ViewSelf", &["iam:GetUser iam:SimulatePrincipalPolicy"], &["${aws:PrincipalArn}"], None),
        ];
        if self == Self::Viewer {
            return all;
        }
        let passable =
            json!({"StringLike": {"aws:ResourceTag/berth:deployer": if is_limited { CLUSTER } else { "*" }}});
        all.extend([
            allow("Deploy", &[DEPLOY], &["*"], in_cluster()),
            allow("CreateShared", &[CREATE_SHARED], &["*"], None),
            allow("PassTaggedRoles", &["iam:PassRole"], &["*"], Some(passable)),
            // Deny access to hosts: a host may also run a controller, and root on that host could take the controller
            // over.
            json!({
                "Sid": "NoHostAccess", "Effect": "Deny", "Action": "*", "Resource": "*",
                "Condition": {"Bool": {"berth:host-access": "true"}},
            }),
        ]);
        if is_limited {
            all.extend(owned_resources());
        } else {
            all.push(allow("DeployGlobal", &[NETWORK, SECRETS, IMAGES, DEPLOY_GLOBAL], &["*"], None));
        }
        if self == Self::Admin {
            all.push(allow("Operate", &[OPERATE], &["*"], in_cluster()));
        }
        all
    }
}
