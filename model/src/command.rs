//! Commands: the only way the state changes. Everything in them was decided before they reached the log.
//!
//! They are stored, so they only grow: a new member has a default, a new kind goes to the end of its enum, and
//! nothing is ever renamed.

use serde::{Deserialize, Serialize};

use crate::core::arn::Scope;
use crate::core::id::{ClusterName, InstanceId, Region, ServiceKey, TaskDefinitionKey, TaskId};
use crate::core::messagepack::{self, Malformed};
use crate::core::time::Timestamp;
use crate::ec2::security_group::SecurityGroup;
use crate::ecs::attribute::Attributes;
use crate::ecs::capacity_provider::CapacityProvider;
use crate::ecs::cluster::Cluster;
use crate::ecs::command::{
    AccountSetting, AdvanceService, ChangeTaskSets, ContinueServiceDeployment, PlaceTasks, QueueTasks,
    RecordHook, RecordRefusal, RollBackService, ServiceUpdate, SetInstanceStatus, StartTasks,
    StopServiceDeployment, StopTasks, Tagging, TaskNote, TaskProtection, TaskReport,
};
use crate::ecs::container_instance::ContainerInstance;
use crate::ecs::gateway;
use crate::ecs::service::Service;
use crate::ecs::task_definition::TaskDefinition;
use crate::elbv2::{self, StandingNote};
use crate::iam::access_key::AccessKey;
use crate::iam::{IdentityProvider, Role};
use crate::logs::LogGroup;
use crate::secretsmanager::command::{ChangeSecret, MoveSecretStage, SetSecretPolicy};
use crate::ssm::command::{LabelParameter, PutParameter, TagParameter};
use crate::{acm, application_autoscaling, cloudwatch, codedeploy, servicediscovery, volume};

mod reply;

pub use reply::{Outcome, RefusedTask, Rejection, Reply};

/// A command on its way through the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    /// What to do.
    pub command: Command,
    /// When it was decided, by the clock of whoever proposed it. The only "now" that `apply` knows.
    pub issued_at: Timestamp,
    /// W3C trace context of the call behind it.
    pub traceparent: Option<String>,
}

// === impl Envelope ===

impl Envelope {
    /// As it stands in the log.
    pub fn encode(&self) -> Vec<u8> {
        rmp_serde::to_vec_named(self).expect("a command always encodes into memory")
    }

    /// What [`Self::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        messagepack::from_slice(bytes)
    }
}

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Gives a new deployment its identity. Applied once; the same again changes nothing.
    Bootstrap(Bootstrap),
    /// Adds or replaces an access key.
    PutAccessKey(AccessKey),
    /// Makes a cluster; one of that name that is ACTIVE stays as it is.
    CreateCluster(Cluster),
    /// Replaces what is echoed of a cluster.
    UpdateCluster(Cluster),
    /// Makes a cluster INACTIVE.
    DeleteCluster(ClusterName),
    /// Adds the next revision of a family.
    RegisterTaskDefinition(Box<TaskDefinition>),
    /// Makes a revision INACTIVE.
    DeregisterTaskDefinition(TaskDefinitionKey),
    /// Asks for the deletion of INACTIVE revisions.
    DeleteTaskDefinitions(Vec<TaskDefinitionKey>),
    /// Makes a service with its first deployment.
    CreateService(Box<Service>),
    /// Changes what is wanted of a service.
    UpdateService(Box<ServiceUpdate>),
    /// Makes a service DRAINING.
    DeleteService(ServiceKey),
    /// Records how far a service's deployments are. From the service planner.
    AdvanceService(AdvanceService),
    /// Starts tasks that were placed.
    StartTasks(StartTasks),
    /// Says of tasks that they should stop.
    StopTasks(StopTasks),
    /// Registers an instance, or what it now offers.
    RegisterInstance(Box<ContainerInstance>),
    /// Sets instances ACTIVE or DRAINING.
    SetInstanceStatus(SetInstanceStatus),
    /// Takes an instance out; with `force` also when tasks are on it.
    DeregisterInstance {
        /// The instance.
        id: InstanceId,
        /// Also with tasks on it, which count as stopped from then on.
        force: bool,
    },
    /// Declares an instance lost, or back.
    SetInstanceConnected {
        /// The instance.
        id: InstanceId,
        /// Whether it is back.
        connected: bool,
    },
    /// Adds or replaces custom attributes.
    PutAttributes(Vec<(InstanceId, Attributes)>),
    /// Takes custom attributes away.
    DeleteAttributes(Vec<(InstanceId, String)>),
    /// What an agent saw of its tasks.
    ReportTasks {
        /// The instance the agent speaks for.
        instance: InstanceId,
        /// The newest report of each task.
        reports: Vec<TaskReport>,
    },
    /// Forgets what is over and was kept long enough. From the reaper.
    Forget(Forget),
    /// Keeps why tasks of a service found no place, or forgets it. From the service planner.
    RecordRefusal(Box<RecordRefusal>),
    /// Stops a service deployment.
    StopServiceDeployment(StopServiceDeployment),
    /// Decides for a hook that waits for it.
    ContinueServiceDeployment(ContinueServiceDeployment),
    /// Records what a webhook answered.
    RecordHook(RecordHook),
    /// Deploys an earlier revision of a service again.
    RollBackService(Box<RollBackService>),
    /// Changes the task sets of a service.
    ChangeTaskSets(Box<ChangeTaskSets>),
    /// Puts tags on a resource, or takes them away.
    TagResource(Tagging),
    /// Sets a setting of the account or of a principal, or takes it back.
    PutAccountSetting(AccountSetting),
    /// Makes or replaces a capacity provider.
    PutCapacityProvider(Box<CapacityProvider>),
    /// Takes a capacity provider out.
    DeleteCapacityProvider(String),
    /// Protects tasks from scale-in, or no longer.
    ProtectTasks(TaskProtection),
    /// Takes an access key out, and with it everything that was made with it and ends.
    DeleteAccessKey(String),
    /// Records when access keys were last used. From whoever saw it.
    NoteKeyUse(Vec<(String, Timestamp)>),
    /// Adds tasks that wait for a place.
    QueueTasks(QueueTasks),
    /// Gives tasks that waited their instances. From the queue planner.
    PlaceTasks(PlaceTasks),
    /// Any other command, in another region than the deployment's own. A kind of its own, so that a build which knows
    /// nothing of regions stops instead of doing it here.
    InRegion(InRegion),
    /// Makes a parameter, or gives it its next value.
    PutParameter(Box<PutParameter>),
    /// Takes parameters out, with their history.
    DeleteParameters(Vec<String>),
    /// Changes the tags of a parameter.
    TagParameter(Box<TagParameter>),
    /// Makes a secret, or changes it.
    ChangeSecret(Box<ChangeSecret>),
    /// Writes a line about a task into the history: what people did in it.
    NoteTask(TaskNote),
    /// Makes a security group, or replaces it.
    PutSecurityGroup(Box<SecurityGroup>),
    /// Takes a security group out.
    DeleteSecurityGroup(String),
    /// Makes a log group, or replaces it by its next generation.
    PutLogGroup(Box<LogGroup>),
    /// Puts or deletes a resource policy of CloudWatch Logs.
    SetLogPolicy(Box<crate::logs::SetPolicy>),
    /// Takes out the log group of this name, if it is still the one with this id.
    DeleteLogGroup {
        /// Its name.
        name: String,
        /// Its id.
        id: u64,
    },
    /// Moves labels of a parameter from version to version, or takes them away.
    LabelParameter(Box<LabelParameter>),
    /// Moves a stage of a secret from version to version, or takes it away.
    MoveSecretStage(Box<MoveSecretStage>),
    /// Says what every controller understands from now on ([`crate::level`]).
    RaiseLevel(u32),
    /// Sets cluster time back to this time, after a wrong clock has moved it ahead.
    ResetTime(Timestamp),
    /// The agent of an instance ended in order: its tasks run on, and it gets no others until it is back.
    EndAgent(InstanceId),
    /// Records the result of an agent's health checks.
    SetInstanceHealth(InstanceId, crate::ecs::instance_health::Checks),
    /// Makes a role, or replaces it by its next generation.
    PutRole(Box<Role>),
    /// Takes a role out.
    DeleteRole(String),
    /// Makes an identity provider, or replaces it.
    PutIdentityProvider(Box<IdentityProvider>),
    /// Takes an identity provider out.
    DeleteIdentityProvider(String),
    /// Changes load balancers and target groups.
    Elb(elbv2::Command),
    /// Changes certificates.
    Acm(acm::Command),
    /// Changes names of services.
    Discovery(Box<servicediscovery::Command>),
    /// All of them in one entry, or none.
    Together(Vec<Self>),
    /// Records how tasks stand with the load balancers of their services. From the traffic planner.
    NoteStandings(Vec<StandingNote>),
    /// Changes what scales, or scales it.
    Autoscaling(Box<application_autoscaling::Command>),
    /// Changes what CodeDeploy knows.
    CodeDeploy(Box<codedeploy::Command>),
    /// Changes alarms.
    Cloudwatch(Box<cloudwatch::Command>),
    /// Changes gateways, and what goes through them.
    Gateway(gateway::Command),
    /// Changes persistent volumes.
    Volume(Box<volume::Command>),
    /// Changes users, groups, managed policies or instance profiles.
    Iam(Box<crate::iam::command::Command>),
    /// Sets or removes the resource policy of a secret.
    SetSecretPolicy(Box<SetSecretPolicy>),
    /// Changes the access mode.
    Access(crate::access::Command),
    /// Changes hosts and join tokens, or rotates keys.
    Host(Box<crate::host::Command>),
    /// Changes repositories and images.
    Ecr(Box<crate::ecr::Command>),
    /// Changes buckets and objects.
    S3(Box<crate::s3::Command>),
    /// Changes Auto Scaling groups and their machines.
    Asg(Box<crate::autoscaling::Command>),
    /// Changes launch templates.
    LaunchTemplate(Box<crate::ec2::launch_template::Command>),
    /// Changes managed daemons.
    Daemon(Box<crate::ecs::daemon::Command>),
    /// Changes hosted zones.
    Route53(Box<crate::route53::Command>),
    /// Changes a CloudFormation stack.
    Stack(Box<crate::cloudformation::Command>),
    /// Changes VPCs and their resources.
    Vpc(Box<crate::ec2::vpc::Command>),
    /// Changes EventBridge and the outbox.
    Events(Box<crate::events::Command>),
    /// Changes schedules and the runs of jobs.
    Schedules(Box<crate::schedules::Command>),
    /// Changes SNS topics, or sends a message.
    Sns(Box<crate::sns::Command>),
}

/// A command for a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InRegion {
    /// The region.
    pub region: Region,
    /// What to do there.
    pub command: Box<Command>,
}

/// What a new deployment is born with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Hexadecimal; the same in every file that `berth init` wrote.
    pub cluster_id: String,
    /// What stands in ARNs.
    pub scope: Scope,
    /// The first keys.
    pub keys: Vec<AccessKey>,
}

impl From<crate::autoscaling::Command> for Command {
    fn from(command: crate::autoscaling::Command) -> Self {
        Self::Asg(Box::new(command))
    }
}

// === impl Command ===

impl Command {
    /// The same for a region, `None` being the deployment's own.
    pub fn in_region(self, region: Option<&Region>) -> Self {
        match region {
            None => self,
            Some(region) => Self::InRegion(InRegion { region: region.clone(), command: Box::new(self) }),
        }
    }

    /// Whether it is about the deployment rather than about something in a region.
    pub(crate) fn is_of_deployment(&self) -> bool {
        matches!(
            self,
            Self::Bootstrap(_)
                | Self::PutAccessKey(_)
                | Self::DeleteAccessKey(_)
                | Self::NoteKeyUse(_)
                | Self::Iam(_)
                | Self::Route53(_)
                | Self::RaiseLevel(_)
                | Self::ResetTime(_)
                | Self::Access(_)
                | Self::InRegion(_)
        ) || matches!(self, Self::Host(command) if command.is_of_deployment())
            || matches!(self, Self::Asg(command) if command.is_of_deployment())
    }
}

/// What is over and was kept long enough.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forget {
    /// STOPPED tasks.
    pub tasks: Vec<TaskId>,
    /// INACTIVE services.
    pub services: Vec<ServiceKey>,
    /// INACTIVE instances.
    pub instances: Vec<InstanceId>,
    /// Revisions in DELETE_IN_PROGRESS that nothing refers to.
    pub task_definitions: Vec<TaskDefinitionKey>,
    /// INACTIVE clusters.
    pub clusters: Vec<ClusterName>,
    /// Secrets whose recovery window is over.
    #[serde(default)]
    pub secrets: Vec<String>,
}
