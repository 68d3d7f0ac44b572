//! Commands, which are the only way to change the state. Every decision in a command is made before it enters the Raft
//! log.
//!
//! Commands are stored, so they can only be extended: a new field has a default, a new variant goes at the end of its
//! enum, and nothing is ever renamed.

use berth_types::core::arn::Scope;
use berth_types::core::id::{ClusterName, InstanceId, Region, ServiceKey, TaskDefinitionKey, TaskId};
use berth_types::core::messagepack::{self, Malformed};
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::InitialAddressing;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::capacity_provider::CapacityProvider;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::command::{
    AccountSetting, AdvanceService, ChangeTaskSets, ContinueServiceDeployment, PlaceTasks, QueueTasks,
    RecordAvailability, RecordHook, RecordPlacementFailure, RollBackService, ServiceUpdate,
    SetInstanceStatus, StartTasks, StopServiceDeployment, StopTasks, Tagging, TaskNote, TaskProtection,
    TaskReport,
};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::gateway;
use berth_types::ecs::service::Service;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::elbv2::{self, TaskTargetStatusUpdate};
use berth_types::iam::access_key::AccessKey;
use berth_types::iam::{IdentityProvider, Role};
use berth_types::logs::LogGroup;
use berth_types::secretsmanager::command::{ChangeSecret, MoveSecretStage, SetSecretPolicy};
use berth_types::ssm::command::{LabelParameter, PutParameter, TagParameter};
use berth_types::{
    acm, application_autoscaling, cloudwatch, codedeploy, guardduty, servicediscovery, volume,
};
use serde::{Deserialize, Serialize};

mod reply;

pub use reply::{Outcome, RejectedTask, Rejection, Reply};

/// A command with its metadata, as stored in a Raft log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    pub command: Command,
    /// When the command was issued, by the proposer's clock. `apply` uses this as the current time, and has no other
    /// clock.
    pub issued_at: Timestamp,
    /// The W3C trace context of the request that caused the command.
    pub traceparent: Option<String>,
}

// === impl Envelope ===

impl Envelope {
    /// Encodes the envelope as MessagePack for the Raft log.
    pub fn encode(&self) -> Vec<u8> {
        // Most commands fit, so the buffer need not grow step by step.
        let mut bytes = Vec::with_capacity(1_024);
        messagepack::append(&mut bytes, self);
        bytes
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        messagepack::from_slice(bytes)
    }
}

/// A change to the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Initialises a new installation with its identity. It takes effect once; repeating it changes nothing.
    Bootstrap(Bootstrap),
    /// Adds or replaces an access key.
    PutAccessKey(AccessKey),
    /// Creates a cluster. An existing ACTIVE cluster of that name is left unchanged.
    CreateCluster(Cluster),
    /// Replaces a cluster's `spec`, the settings that the API returns.
    UpdateCluster(Cluster),
    /// Sets or removes limits of a cluster's quota.
    UpdateQuota(berth_types::ecs::quota::UpdateQuota),
    /// Marks a cluster as INACTIVE.
    DeleteCluster(ClusterName),
    /// Adds the next revision of a task definition family.
    RegisterTaskDefinition(Box<TaskDefinition>),
    /// Marks a task definition revision as INACTIVE.
    DeregisterTaskDefinition(TaskDefinitionKey),
    /// Marks INACTIVE task definition revisions for deletion.
    DeleteTaskDefinitions(Vec<TaskDefinitionKey>),
    /// Creates a service with its first deployment.
    CreateService(Box<Service>),
    /// Updates the desired state of a service.
    UpdateService(Box<ServiceUpdate>),
    /// Starts deleting a service, by marking it as DRAINING.
    DeleteService(ServiceKey),
    /// Records the progress of a service's deployments. Proposed by the service planner.
    AdvanceService(AdvanceService),
    /// Starts tasks on the instances that were chosen for them.
    StartTasks(StartTasks),
    /// Sets the desired status of tasks to STOPPED.
    StopTasks(StopTasks),
    /// Registers a container instance, or updates the resources that it offers.
    RegisterInstance(Box<ContainerInstance>),
    /// Sets container instances to ACTIVE or DRAINING.
    SetInstanceStatus(SetInstanceStatus),
    /// Deregisters a container instance.
    DeregisterInstance {
        id: InstanceId,
        /// Whether to deregister the instance even if it has tasks, which then count as stopped.
        force: bool,
    },
    /// Marks a container instance as lost or as reconnected.
    SetInstanceConnected {
        id: InstanceId,
        /// `true` if the instance has reconnected, `false` if it is lost.
        connected: bool,
    },
    /// Adds or replaces custom attributes of container instances.
    PutAttributes(Vec<(InstanceId, Attributes)>),
    /// Removes custom attributes from container instances.
    DeleteAttributes(Vec<(InstanceId, String)>),
    /// Records the observed state of tasks, as reported by their agent.
    ReportTasks {
        /// The container instance of the reporting agent.
        instance: InstanceId,
        /// The newest report of each task.
        reports: Vec<TaskReport>,
    },
    /// Removes finished resources whose retention period has ended. Proposed by the reaper.
    Forget(Forget),
    /// Records why tasks of a service could not be placed, or clears that record. Proposed by the service planner.
    RecordRefusal(Box<RecordPlacementFailure>),
    /// Records whether a service is down. Proposed by the outage planner.
    RecordAvailability(Box<RecordAvailability>),
    /// Changes the setting or the records of quarantine.
    Quarantine(berth_types::ecs::quarantine::Command),
    /// Stops a service deployment.
    StopServiceDeployment(StopServiceDeployment),
    /// Resolves a lifecycle hook that is waiting for a user's decision.
    ContinueServiceDeployment(ContinueServiceDeployment),
    /// Records the response of a lifecycle hook's webhook.
    RecordHook(RecordHook),
    /// Redeploys an earlier revision of a service.
    RollBackService(Box<RollBackService>),
    /// Changes the task sets of a service.
    ChangeTaskSets(Box<ChangeTaskSets>),
    /// Adds or removes tags of an ECS resource.
    TagResource(Tagging),
    /// Sets or removes an account setting, for the whole account or for one principal.
    PutAccountSetting(AccountSetting),
    /// Creates or replaces a capacity provider.
    PutCapacityProvider(Box<CapacityProvider>),
    DeleteCapacityProvider(String),
    /// Turns scale-in protection of tasks on or off.
    ProtectTasks(TaskProtection),
    /// Deletes an access key, which also invalidates the temporary credentials that were issued with it.
    DeleteAccessKey(String),
    /// Records when access keys were last used. Proposed by the controller that observed the use.
    NoteKeyUse(Vec<(String, Timestamp)>),
    /// Adds tasks to the queue, where they wait to be placed on an instance.
    QueueTasks(QueueTasks),
    /// Assigns instances to queued tasks. Proposed by the queue planner.
    PlaceTasks(PlaceTasks),
    /// Applies another command in a region other than the installation's home region. This is a separate variant, so
    /// that a controller too old to support regions stops instead of applying the command in the home region.
    InRegion(InRegion),
    /// Creates an SSM parameter, or adds its next version.
    PutParameter(Box<PutParameter>),
    /// Deletes SSM parameters and their history.
    DeleteParameters(Vec<String>),
    /// Changes the tags of a parameter.
    TagParameter(Box<TagParameter>),
    /// Creates or updates a secret.
    ChangeSecret(Box<ChangeSecret>),
    /// Adds an entry about a task to the event history, for example to record a user's exec session.
    NoteTask(TaskNote),
    /// Creates or replaces a security group.
    PutSecurityGroup(Box<SecurityGroup>),
    DeleteSecurityGroup(String),
    /// Creates a log group, or replaces it with its next generation.
    PutLogGroup(Box<LogGroup>),
    /// Puts or deletes a resource policy of CloudWatch Logs.
    SetLogPolicy(Box<berth_types::logs::SetPolicy>),
    /// Deletes the log group with this name, if it still has this id.
    DeleteLogGroup {
        name: String,
        id: u64,
    },
    /// Moves labels between the versions of an SSM parameter, or removes them.
    LabelParameter(Box<LabelParameter>),
    /// Moves a staging label between the versions of a secret, or removes it.
    MoveSecretStage(Box<MoveSecretStage>),
    /// Raises the feature level. Every controller must support the new level from this log entry on ([`crate::level`]).
    RaiseLevel(u32),
    /// Resets the replicated state's clock to this time, after a controller with a wrong system clock has moved it into
    /// the future.
    ResetTime(Timestamp),
    /// Records that an instance's agent shut down cleanly. Its tasks continue to run, and it gets no new tasks until
    /// the agent reconnects.
    EndAgent(InstanceId),
    /// Records whether instances that are not declared lost miss their heartbeats. A silent one gets no new tasks.
    SetSilent(Vec<(InstanceId, bool)>),
    /// Records the result of an agent's health checks.
    SetInstanceHealth(InstanceId, berth_types::ecs::instance_health::Checks),
    /// Replaces the faults that an agent has found on its host.
    SetInstanceFaults(InstanceId, Vec<berth_types::ecs::instance_health::Fault>),
    /// Records which of an instance's checks of other hosts fail.
    SetFailedChecks(InstanceId, Vec<berth_types::ecs::instance_health::FailedCheck>),
    /// Records the leader's verdicts on hosts.
    SetVerdicts(Vec<(InstanceId, berth_types::ecs::instance_health::Verdict)>),
    /// Creates an IAM role, or replaces it with its next generation.
    PutRole(Box<Role>),
    /// Deletes an IAM role.
    DeleteRole(String),
    /// Creates or replaces an IAM identity provider.
    PutIdentityProvider(Box<IdentityProvider>),
    /// Deletes an IAM identity provider.
    DeleteIdentityProvider(String),
    /// Changes load balancers and target groups.
    Elb(elbv2::Command),
    /// A command that changes ACM certificates.
    Acm(acm::Command),
    /// Changes service discovery (Cloud Map) resources.
    Discovery(Box<servicediscovery::Command>),
    /// Applies several commands atomically in one log entry: if one is rejected, none takes effect.
    Together(Vec<Self>),
    /// Records the load balancer target health of service tasks. Proposed by the traffic planner.
    NoteStandings(Vec<TaskTargetStatusUpdate>),
    /// Changes Application Auto Scaling targets and policies, or scales a service.
    Autoscaling(Box<application_autoscaling::Command>),
    /// Changes CodeDeploy applications, deployments or deployment configurations.
    CodeDeploy(Box<codedeploy::Command>),
    /// Changes CloudWatch alarms, mute rules or dashboards.
    Cloudwatch(Box<cloudwatch::Command>),
    /// Changes gateways and their routes.
    Gateway(gateway::Command),
    /// Changes persistent volumes.
    Volume(Box<volume::Command>),
    /// Changes users, groups, managed policies or instance profiles.
    Iam(Box<berth_types::iam::command::Command>),
    /// Sets or removes the resource policy of a secret.
    SetSecretPolicy(Box<SetSecretPolicy>),
    /// Stores or frees the archives of secrets.
    Archive(Box<berth_types::archive::Command>),
    Ingress(Box<berth_types::ingress::Command>),
    Reboot(Box<berth_types::reboot::Command>),
    /// Records which machine acts for a host.
    Identity(Box<berth_types::ecs::identity::Command>),
    /// Sets or removes the window for automatic reboots.
    SetRebootWindow(Option<berth_types::core::wire::Wire<berth_proto::admin::v1::RebootWindow>>),
    /// Records conditions, or changes how they are announced.
    Condition(Box<berth_types::condition::Command>),
    /// Changes nothing, and is rejected unless these tasks are running. It guards the other commands of a `Together`.
    RequireRunning(Vec<berth_types::core::id::TaskId>),
    MakeRoom(Box<berth_types::ecs::room::MakeRoom>),
    /// Frees the room that was promised to a task of a service.
    WithdrawRoom(berth_types::core::id::ServiceKey, berth_types::core::id::TaskId),
    /// Changes the access control mode (strict mode or audit mode).
    Access(berth_types::access::Command),
    /// Changes hosts and join tokens, or rotates keys.
    Host(Box<berth_types::host::Command>),
    /// Changes repositories and images.
    Ecr(Box<berth_types::ecr::Command>),
    /// Changes buckets and objects.
    S3(Box<berth_types::s3::Command>),
    /// Changes Auto Scaling groups and their machines.
    Asg(Box<berth_types::autoscaling::Command>),
    /// Changes launch templates.
    LaunchTemplate(Box<berth_types::ec2::launch_template::Command>),
    /// Changes managed daemons.
    Daemon(Box<berth_types::ecs::daemon::Command>),
    /// Changes hosted zones.
    Route53(Box<berth_types::route53::Command>),
    /// Changes the settings or the status of scheduled backups.
    Backup(Box<berth_types::backup::Command>),
    /// Changes a CloudFormation stack.
    Stack(Box<berth_types::cloudformation::Command>),
    /// Changes VPCs and their resources.
    Vpc(Box<berth_types::ec2::vpc::Command>),
    /// Changes EventBridge resources and the queue of pending deliveries.
    Events(Box<berth_types::events::Command>),
    /// Changes schedules and the runs of jobs.
    Schedules(Box<berth_types::schedules::Command>),
    /// Changes SNS topics, or sends a message.
    Sns(Box<berth_types::sns::Command>),
    /// Changes GuardDuty's detector, findings or filters.
    GuardDuty(Box<berth_types::guardduty::Command>),
    /// Changes a KMS key, an alias or a DB subnet group.
    Placeholder(Box<berth_types::placeholder::Command>),
    Project(Box<berth_types::project::Command>),
    /// Changes nothing, and is rejected unless the active service has this generation, or there is none and it is 0. It
    /// guards the other commands of a `Together`.
    RequireService(ServiceKey, berth_types::core::id::Generation),
    /// Records or ends what would keep the next task of each service from starting. Unknown services are left out.
    SetObstacles(Vec<(ServiceKey, Option<berth_types::ecs::service::obstacle::Obstacle>)>),
}

/// A command addressed to a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InRegion {
    pub region: Region,
    /// The command to apply in that region.
    pub command: Box<Command>,
}

/// The initial identity and credentials of a new installation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// The installation's hexadecimal id, which is the same in every file that `berth init` wrote.
    pub cluster_id: String,
    /// The partition, region and account in ARNs.
    pub scope: Scope,
    /// The initial access keys.
    pub keys: Vec<AccessKey>,
    /// The range and mode of the task network. Absent before version 0.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_addressing: Option<InitialAddressing>,
}

impl From<berth_types::ecr::Command> for Command {
    fn from(command: berth_types::ecr::Command) -> Self {
        Self::Ecr(Box::new(command))
    }
}

impl From<berth_types::events::Command> for Command {
    fn from(command: berth_types::events::Command) -> Self {
        Self::Events(Box::new(command))
    }
}

impl From<berth_types::backup::Command> for Command {
    fn from(command: berth_types::backup::Command) -> Self {
        Self::Backup(Box::new(command))
    }
}

impl From<berth_types::autoscaling::Command> for Command {
    fn from(command: berth_types::autoscaling::Command) -> Self {
        Self::Asg(Box::new(command))
    }
}

// === impl Command ===

impl Command {
    /// Addresses this command to `region`. `None` means the installation's home region.
    pub fn in_region(self, region: Option<&Region>) -> Self {
        match region {
            None => self,
            Some(region) => Self::InRegion(InRegion { region: region.clone(), command: Box::new(self) }),
        }
    }

    /// Returns whether the command applies to the whole installation rather than to a region.
    pub(crate) fn is_installation_wide(&self) -> bool {
        matches!(
            self,
            Self::Bootstrap(_)
                | Self::PutAccessKey(_)
                | Self::DeleteAccessKey(_)
                | Self::NoteKeyUse(_)
                | Self::Iam(_)
                | Self::Route53(_)
                | Self::Backup(_)
                | Self::RaiseLevel(_)
                | Self::ResetTime(_)
                | Self::SetRebootWindow(_)
                | Self::Condition(_)
                | Self::Access(_)
                | Self::InRegion(_)
        ) || matches!(self, Self::Host(command) if command.is_installation_wide())
            || matches!(self, Self::Asg(command) if command.is_installation_wide())
    }

    /// Returns the command that carries out `action` on a GuardDuty detector.
    pub fn on_detector(detector: &guardduty::detector::Detector, action: guardduty::Action) -> Self {
        Self::GuardDuty(Box::new(guardduty::Command { detector: detector.id.clone(), action }))
    }
}

/// The finished resources to remove, because their retention period has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forget {
    /// STOPPED tasks.
    pub tasks: Vec<TaskId>,
    /// INACTIVE services.
    pub services: Vec<ServiceKey>,
    /// The INACTIVE container instances to delete.
    pub instances: Vec<InstanceId>,
    /// Task definition revisions in DELETE_IN_PROGRESS that nothing refers to.
    pub task_definitions: Vec<TaskDefinitionKey>,
    /// The INACTIVE clusters to delete.
    pub clusters: Vec<ClusterName>,
    /// Secrets whose recovery window has ended.
    #[serde(default)]
    pub secrets: Vec<String>,
}

#[cfg(test)]
mod tests {
    use berth_types::core::messagepack::{from_slice, to_vec};

    use super::Command;

    #[test]
    fn deep_nesting_is_rejected_before_the_stack_overflows() {
        let nested = |depth: usize| {
            [b"\x81\xa8Together\x91".repeat(depth), to_vec(&Command::Together(Vec::new()))].concat()
        };
        from_slice::<Command>(&nested(20)).unwrap();
        assert_eq!(from_slice::<Command>(&nested(10_000)).unwrap_err().to_string(), "depth limit exceeded");
        assert_eq!(
            from_slice::<serde::de::IgnoredAny>(&nested(10_000)).unwrap_err().to_string(),
            "depth limit exceeded"
        );
    }
}
