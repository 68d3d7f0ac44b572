//! Feature levels, which keep commands out of the log until every controller supports them.
//!
//! A controller that reads an unknown command has to stop, and a controller that applies a command differently from the
//! others diverges from them. So every feature added after the first release has a feature level. The leader asks each
//! controller for the highest level that it supports, and writes the lowest answer to the log. A command is not
//! proposed until the logged level has reached the command's level.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_types::acm;
use berth_types::ec2::network::BEHIND_NAT;
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::command::{QueueTasks, RolloutStep, StartTasks, Taggable, TaskSetChange};
use berth_types::ecs::placement::Decision;
use berth_types::ecs::service::endpoints::network_aliases;
use berth_types::ecs::service::event::ACTION_LEVEL;
use berth_types::ecs::{boot, room};

use crate::command::Command;
use crate::servicediscovery::view::{access_log, alias};
use crate::state::Installation;

mod project_settings;
mod tuning;

/// The highest feature level that this build supports. It rises with every release that adds commands or changes their
/// effects.
pub const SUPPORTED: u32 = 39;

// === impl Installation ===

impl Installation {
    /// Returns the installation's feature level, which every controller supports.
    pub fn level(&self) -> u32 {
        self.level
    }
}

/// Whether a task is placed on an instance of another cluster.
fn is_cross_cluster(decision: Option<&Arc<Decision>>) -> bool {
    decision.is_some_and(|decision| decision.lender.is_some())
}

/// Whether a task definition for Fargate has persistent volumes.
fn has_fargate_volumes(new: &berth_types::ecs::task_definition::TaskDefinition) -> bool {
    !new.facts.volumes.is_empty()
        && new.definition.compatibilities().any(|it| it == pb::Compatibility::Fargate)
}

/// Whether a service sets `atMostOne` or `volumeConfigurations`.
fn is_stateful(spec: &pb::Service) -> bool {
    !spec.volume_configurations.is_empty()
        || spec.deployment_configuration.as_ref().is_some_and(|it| it.at_most_one.is_some())
}

/// Whether a service has a restart policy or network aliases.
fn has_compose_settings(spec: &pb::Service) -> bool {
    spec.restart_policy.is_some() || !network_aliases(spec.service_connect_configuration.as_ref()).is_empty()
}

/// Whether any of a service's load balancers has an alternate target group.
fn has_alternate_target_group(spec: &pb::Service) -> bool {
    spec.load_balancers.iter().any(|balancer| balancer.advanced_configuration.is_some())
}

/// Whether a service uses Service Connect with a deployment strategy that shifts traffic to the new revision.
fn shifts_service_connect_traffic(spec: &pb::Service) -> bool {
    let strategy = spec.deployment_configuration.as_ref().map(|it| it.strategy());
    let moves = !matches!(
        strategy,
        None | Some(pb::DeploymentStrategy::Unspecified | pb::DeploymentStrategy::Rolling)
    );
    moves && spec.service_connect_configuration.as_ref().is_some_and(|connect| connect.enabled())
}

/// Whether any Service Connect port of a service requires TLS. An older controller would ignore the setting and allow
/// plaintext connections.
fn is_encrypted(spec: &pb::Service) -> bool {
    let connect = spec.service_connect_configuration.as_ref().filter(|connect| connect.enabled());
    connect.is_some_and(|connect| connect.services.iter().any(|port| port.tls.is_some()))
}

// === impl Command ===

impl Command {
    /// Downgrades the command for feature `level` by removing or replacing optional parts that need a higher level.
    pub fn at_level(mut self, level: u32) -> Self {
        if let Self::Ecr(command) = &mut self
            && let berth_types::ecr::Command::PutImage(put) = &mut **command
            && level < berth_types::ecr::platform::LEVEL
        {
            put.manifest.architectures.clear();
        }
        if let Self::ChangeSecret(change) = &mut self
            && level < 21
        {
            change.evicted = None;
        }
        if let Self::RegisterInstance(offer) = &mut self
            && level < 3
        {
            offer.address = None;
        }
        if let Self::RegisterInstance(offer) = &mut self
            && level < 19
        {
            offer.attributes.remove(BEHIND_NAT);
        }
        if let Self::AdvanceService(advance) = &mut self
            && level < 12
        {
            for step in &mut advance.steps {
                if let RolloutStep::UnhealthyLate(tasks) = step {
                    *step = RolloutStep::Unhealthy(std::mem::take(tasks));
                }
            }
        }
        if let Self::AdvanceService(advance) = &mut self
            && level < ACTION_LEVEL
        {
            advance.events.iter_mut().for_each(|event| *event = event.message().to_owned().into());
        }
        self
    }

    /// Whether the command depends on user-created capacity providers, or on tasks that wait for capacity. An older
    /// controller would mistake a custom provider strategy for a Fargate strategy, and would reject the tasks.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command has a strategy or a new task")]
    fn uses_providers(&self) -> bool {
        match self {
            Self::CreateService(service) => is_custom(&service.spec.capacity_provider_strategy),
            Self::UpdateService(update) => {
                update.spec.as_ref().is_some_and(|spec| is_custom(&spec.capacity_provider_strategy))
            }
            Self::ChangeTaskSets(change) => {
                matches!(&change.change, TaskSetChange::Create(set) if is_custom(&set.spec.capacity_provider_strategy))
            }
            Self::StartTasks(start) => {
                start.tasks.iter().any(|task| task.pool().is_some() || task.scheduling.queue.is_some())
            }
            Self::QueueTasks(queue) => queue.tasks.iter().any(|task| task.pool().is_some()),
            Self::PutCapacityProvider(provider) => provider.is_managed_instances(),
            _ => false,
        }
    }

    /// Returns the lowest feature level at which the command may be written to the log.
    pub fn level(&self) -> u32 {
        match self {
            _ if project_settings::are_in(self) => berth_types::project::SETTINGS_LEVEL,
            Self::AdvanceService(advance)
                if advance.steps.iter().any(|step| matches!(step, RolloutStep::Trial(..))) =>
            {
                berth_types::ecs::service::trial::LEVEL
            }
            Self::RequireService(..) => berth_types::ecs::service::TRANSACTION_LEVEL,
            Self::CreateService(service) if service.spec.fellow_writers.is_some() => {
                berth_types::volume::FELLOWS_LEVEL
            }
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| spec.fellow_writers.is_some()) =>
            {
                berth_types::volume::FELLOWS_LEVEL
            }
            Self::StartTasks(start) if start.tasks.iter().any(|task| task.scheduling.is_standby) => {
                room::LEVEL
            }
            Self::CreateService(service) if service.settings.rolling_update.is_some() => room::LEVEL,
            Self::UpdateService(update)
                if update.settings.as_ref().is_some_and(|it| it.rolling_update.is_some()) =>
            {
                room::LEVEL
            }
            // The settings that `IgnoreHardening` admits can be stored only after it.
            Self::Project(command) => command.level(),
            Self::Placeholder(_) | Self::Access(berth_types::access::Command::IgnoreHardening(_)) => {
                berth_types::placeholder::LEVEL
            }
            Self::CreateService(service) if alias::has_round_robin(&service.spec) => alias::ROUND_ROBIN_LEVEL,
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| alias::has_round_robin(spec)) =>
            {
                alias::ROUND_ROBIN_LEVEL
            }
            Self::MakeRoom(_) | Self::WithdrawRoom(..) => room::PROMISE_LEVEL,
            Self::Condition(command) => command.level(),
            Self::SetObstacles(_) => berth_types::ecs::service::obstacle::LEVEL,
            Self::Reboot(command) => command.level(),
            Self::Ingress(_) | Self::SetRebootWindow(_) | Self::RequireRunning(_) => boot::LEVEL,
            Self::RegisterTaskDefinition(new) if new.facts.service_group.is_some() => boot::LEVEL,
            _ if tuning::is_in(self) => tuning::LEVEL,
            Self::EndAgent(_) => 1,
            Self::SetSilent(_) => berth_types::ecs::instance_health::SILENCE_LEVEL,
            Self::ResetTime(_) => 18,
            Self::Archive(_) => berth_types::archive::LEVEL,
            Self::RegisterTaskDefinition(new) if berth_types::ecs::host_port::is_used(&new.definition) => {
                berth_types::ecs::host_port::LEVEL
            }
            Self::RegisterTaskDefinition(new)
                if berth_types::archive::named_by(&new.definition).next().is_some() =>
            {
                berth_types::archive::LEVEL
            }
            Self::ChangeSecret(change) if change.evicted.is_some() => 21,
            // An older controller would drop the volumes when it updates an Express service.
            Self::RegisterTaskDefinition(new) if has_fargate_volumes(new) => 21,
            Self::AdvanceService(advance) if advance.events.iter().any(|it| it.action().is_some()) => {
                ACTION_LEVEL
            }
            Self::CreateService(service) if access_log::configuration(&service.spec).is_some() => {
                access_log::LEVEL
            }
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| access_log::configuration(spec).is_some()) =>
            {
                access_log::LEVEL
            }
            Self::Route53(_) => berth_types::route53::LEVEL,
            Self::Acm(command) if command.needs_settings_level() => acm::settings::LEVEL,
            Self::Gateway(command) if command.has_routing() => berth_types::ecs::domain::ROUTING_LEVEL,
            Self::Gateway(command) if command.has_login() => berth_types::elbv2::login::LEVEL,
            Self::Gateway(command) if command.is_for_domain() => acm::settings::LEVEL,
            Self::Acm(command) if command.needs_private_ca_level() => berth_types::route53::LEVEL,
            Self::Access(berth_types::access::Command::Restrict(_)) => berth_types::access::grace::LEVEL,
            Self::Access(_) => berth_types::access::LEVEL,
            Self::Quarantine(_) => berth_types::ecs::quarantine::LEVEL,
            Self::RecordAvailability(_) => berth_types::ecs::service::availability::LEVEL,
            Self::UpdateQuota(_) => berth_types::ecs::quota::LEVEL,
            Self::SetInstanceHealth(..) => 12,
            Self::SetInstanceFaults(_, faults) => faults.iter().map(|it| it.kind.level()).fold(19, u32::max),
            Self::SetFailedChecks(..) => berth_types::ecs::instance_health::LEVEL,
            Self::SetVerdicts(verdicts) => {
                let levels = verdicts.iter().map(|(_, verdict)| verdict.level());
                levels.fold(berth_types::ecs::instance_health::LEVEL, u32::max)
            }
            Self::Backup(command) if command.needs_witness() => berth_types::backup::history::LEVEL,
            Self::Backup(command) if command.has_history() => berth_types::backup::HISTORY_LEVEL,
            Self::Identity(_) => berth_types::ecs::identity::LEVEL,
            Self::Volume(command) if command.action.notes_restore() => berth_types::project::RECORD_LEVEL,
            Self::Volume(command) if command.action == berth_types::volume::Action::Accept => {
                berth_types::ecs::identity::LEVEL
            }
            Self::Volume(command) if command.action.falls_back() => berth_types::backup::HISTORY_LEVEL,
            Self::Backup(_) => berth_types::backup::LEVEL,
            Self::Volume(command) if command.action.needs_backups() => berth_types::backup::LEVEL,
            Self::RegisterTaskDefinition(new) if berth_types::volume::label::are_in(&new.definition) => {
                berth_types::backup::LEVEL
            }
            Self::Iam(command) if matches!(**command, berth_types::iam::command::Command::Login(_)) => {
                berth_types::iam::login::LEVEL
            }
            Self::Volume(_) => 12,
            Self::Host(_) => 13,
            Self::Stack(command) => command.level(),
            Self::Vpc(command) => command.level(),
            Self::PutSecurityGroup(group) if group.has_icmpv6() => berth_types::ec2::ipv6::LEVEL,
            Self::PutSecurityGroup(group) if group.needs_vpcs() => berth_types::ec2::vpc::LEVEL,
            Self::RegisterTaskDefinition(new) if new.definition.empty_fields.is_some() => 16,
            Self::LaunchTemplate(command) if command.is_configuration() => 16,
            Self::Ecr(command) if command.gives_up_rollbacks() => berth_types::ecr::RETENTION_LEVEL,
            Self::Ecr(command) if command.has_architectures() => berth_types::ecr::platform::LEVEL,
            Self::Ecr(_) | Self::S3(_) => 14,
            Self::Events(command) if matches!(&**command, berth_types::events::Command::PutDestination(it) if !it.sealed_endpoint.is_empty()) => {
                berth_types::core::mask::SEALED_URL_LEVEL
            }
            Self::Events(_) => berth_types::events::LEVEL,
            Self::Schedules(_) => berth_types::schedules::LEVEL,
            Self::GuardDuty(_) => berth_types::guardduty::LEVEL,
            Self::Sns(_) => berth_types::sns::LEVEL,
            Self::Asg(_) | Self::LaunchTemplate(_) | Self::Daemon(_) => berth_types::autoscaling::LEVEL,
            _ if self.uses_providers() => berth_types::autoscaling::LEVEL,
            Self::RegisterTaskDefinition(definition) if !definition.facts.volumes.is_empty() => 12,
            Self::StartTasks(StartTasks { tasks, .. }) | Self::QueueTasks(QueueTasks { tasks, .. })
                if tasks.iter().any(|task| !task.scheduling.volumes.is_empty()) =>
            {
                12
            }
            Self::CreateService(service) if is_stateful(&service.spec) => 12,
            Self::UpdateService(update) if update.spec.as_ref().is_some_and(|spec| is_stateful(spec)) => 12,
            Self::Iam(command)
                if matches!(**command, berth_types::iam::command::Command::PutFederation(_)) =>
            {
                berth_types::iam::federation::LEVEL
            }
            Self::Iam(_) | Self::SetSecretPolicy(_) => 13,
            Self::PutAccessKey(key) if key.is_limited() => 13,
            Self::PutIdentityProvider(provider) if provider.generation > 0 => 16,
            Self::PutParameter(put) if !put.version.allowed_pattern.is_empty() => 16,
            Self::PutRole(role) if role.boundary.is_some() => 13,
            Self::PutRole(_)
            | Self::DeleteRole(_)
            | Self::PutIdentityProvider(_)
            | Self::DeleteIdentityProvider(_) => 2,
            Self::PutSecurityGroup(group) if group.needs_level_2() => 2,
            Self::StartTasks(start)
                if start.tasks.iter().any(|task| is_cross_cluster(task.scheduling.decision.as_ref())) =>
            {
                3
            }
            Self::PlaceTasks(place)
                if place.placings.iter().any(|one| is_cross_cluster(one.decision.as_ref())) =>
            {
                3
            }
            // An older controller would accept tasks on the instance that this one rejects.
            Self::RegisterInstance(offer) if offer.attributes.has(BEHIND_NAT) => 19,
            Self::RegisterInstance(offer) if offer.address.is_some() => 3,
            Self::CreateService(service) if has_compose_settings(&service.spec) => 12,
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| has_compose_settings(spec)) =>
            {
                12
            }
            Self::CreateService(service) if is_encrypted(&service.spec) => 11,
            Self::UpdateService(update) if update.spec.as_ref().is_some_and(|spec| is_encrypted(spec)) => 11,
            // An older controller would route requests to the new revision from the start of the deployment.
            Self::CreateService(service)
                if service.settings.shifting.is_some() && service.has_connect_ports() =>
            {
                10
            }
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| shifts_service_connect_traffic(spec)) =>
            {
                10
            }
            Self::CreateService(service)
                if service.settings.shifting.is_some() || has_alternate_target_group(&service.spec) =>
            {
                9
            }
            Self::UpdateService(update)
                if update.settings.as_ref().is_some_and(|settings| settings.shifting.is_some())
                    || update.spec.as_ref().is_some_and(|spec| has_alternate_target_group(spec)) =>
            {
                9
            }
            Self::CreateService(service) if !service.spec.service_registries.is_empty() => 7,
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| !spec.service_registries.is_empty()) =>
            {
                7
            }
            Self::CreateService(service) if !service.spec.load_balancers.is_empty() => 3,
            Self::UpdateService(update)
                if update.spec.as_ref().is_some_and(|spec| !spec.load_balancers.is_empty()) =>
            {
                3
            }
            Self::ChangeTaskSets(change) if change.has_registries() => 7,
            Self::ChangeTaskSets(change) if change.has_balancers() => 5,
            // An older controller would drop `dockerOptions` from its copy of the task definition.
            Self::RegisterTaskDefinition(new)
                if new.definition.container_definitions.iter().any(|one| one.docker_options.is_some()) =>
            {
                12
            }
            Self::NoteStandings(_) => 3,
            Self::AdvanceService(advance)
                if advance.steps.iter().any(|step| matches!(step, RolloutStep::UnhealthyLate(_))) =>
            {
                12
            }
            Self::Acm(acm::Command::Put(certificate)) if certificate.failure().is_some() => 12,
            // An older controller would not store the certificate's generation, and would therefore reject the next
            // change to the certificate.
            Self::Acm(acm::Command::Put(certificate)) if certificate.generation != 0 => 5,
            Self::Acm(_) => 4,
            Self::Elb(command) => command.level(),
            Self::CodeDeploy(command) => command.level(),
            Self::SetLogPolicy(_) => 16,
            Self::PutLogGroup(group) if !group.metric_filters.is_empty() => 16,
            Self::Gateway(_) => 10,
            Self::TagResource(tagging) if matches!(tagging.resource, Taggable::Gateway(_)) => 10,
            Self::Discovery(_) => 7,
            Self::Cloudwatch(command) => command.level(),
            Self::Autoscaling(command) => command.level(),
            Self::Together(commands) => commands.iter().map(Self::level).max().unwrap_or(0).max(7),
            Self::InRegion(there) => there.command.level(),
            // Raising the feature level needs no minimum level itself, because it is proposed only once every
            // controller supports the new level.
            Self::RaiseLevel(_) => 0,
            // These commands have existed since Berth's first release.
            Self::Bootstrap(_)
            | Self::PutAccessKey(_)
            | Self::CreateCluster(_)
            | Self::UpdateCluster(_)
            | Self::DeleteCluster(_)
            | Self::RegisterTaskDefinition(_)
            | Self::DeregisterTaskDefinition(_)
            | Self::DeleteTaskDefinitions(_)
            | Self::CreateService(_)
            | Self::UpdateService(_)
            | Self::DeleteService(_)
            | Self::AdvanceService(_)
            | Self::StartTasks(_)
            | Self::StopTasks(_)
            | Self::RegisterInstance(_)
            | Self::SetInstanceStatus(_)
            | Self::DeregisterInstance { .. }
            | Self::SetInstanceConnected { .. }
            | Self::PutAttributes(_)
            | Self::DeleteAttributes(_)
            | Self::ReportTasks { .. }
            | Self::Forget(_)
            | Self::RecordRefusal(_)
            | Self::StopServiceDeployment(_)
            | Self::ContinueServiceDeployment(_)
            | Self::RecordHook(_)
            | Self::RollBackService(_)
            | Self::ChangeTaskSets(_)
            | Self::TagResource(_)
            | Self::PutAccountSetting(_)
            | Self::PutCapacityProvider(_)
            | Self::DeleteCapacityProvider(_)
            | Self::ProtectTasks(_)
            | Self::DeleteAccessKey(_)
            | Self::NoteKeyUse(_)
            | Self::QueueTasks(_)
            | Self::PlaceTasks(_)
            | Self::PutParameter(_)
            | Self::DeleteParameters(_)
            | Self::TagParameter(_)
            | Self::ChangeSecret(_)
            | Self::NoteTask(_)
            | Self::PutSecurityGroup(_)
            | Self::DeleteSecurityGroup(_)
            | Self::PutLogGroup(_)
            | Self::DeleteLogGroup { .. }
            | Self::LabelParameter(_)
            | Self::MoveSecretStage(_) => 0,
        }
    }
}
