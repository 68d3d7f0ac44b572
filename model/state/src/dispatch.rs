//! Routes each command to the service that applies it.

use berth_types::acm;
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;

use crate::apply::{APPLIED, Applied, Context, UNCHANGED, not_regional};
use crate::change::Change;
use crate::command::{Command, Envelope, Rejection, Reply};
use crate::ecs::apply::{
    capacity_provider, cluster, container_instance, gateway, promise, purge, queue, report, rollout, service,
    tag, task, task_definition, task_set,
};
use crate::events::apply::ecs::EcsSnapshot;
use crate::iam::apply::access_key;
use crate::state::shared::SharedValues;
use crate::state::{Installation, State};

mod region;
mod time;
mod trace;

// === impl Installation ===

impl Installation {
    /// Applies the command of log entry `revision`.
    pub fn apply(&mut self, revision: Revision, envelope: &Envelope) -> Applied {
        self.revision = revision;
        let before = trace::before(self, envelope);
        let applied = region::apply(self, revision, envelope);
        if applied.reply.is_ok() {
            time::advance(self, envelope);
            before.and_then(|before| trace::record(self, &before, envelope, &applied));
        }
        applied
    }

    /// Applies a command that names no region. It applies to the whole installation or to the home region.
    fn apply_at_home(&mut self, revision: Revision, now: Timestamp, command: &Command) -> Applied {
        let (shared, before) = (SharedValues::of(self, None), EcsSnapshot::of(self));
        let mut context = Context::new(self, revision, now, shared);
        let reply = context.dispatch(command);
        context.in_home(|home| home.finish(command, reply, before))
    }

    /// Advances the revision past a log entry without a command, such as a Raft membership change or a leader's first
    /// entry.
    pub fn skip(&mut self, revision: Revision) {
        self.revision = revision;
    }
}

// === impl State ===

impl State {
    /// Applies a command to the tables of this region.
    pub fn apply_in_region(
        &mut self,
        revision: Revision,
        now: Timestamp,
        shared_values: SharedValues,
        command: &Command,
    ) -> Applied {
        self.revision = revision;
        let before = EcsSnapshot::of(self);
        let mut context = Context::new(self, revision, now, shared_values);
        let reply = context.dispatch(command);
        context.finish(command, reply, before)
    }
}

// === impl Context ===

impl Context<'_> {
    /// Emits a command's EventBridge events if it succeeded, and collects the list of resources that it changed.
    fn finish(&mut self, command: &Command, reply: Reply, before: Option<EcsSnapshot>) -> Applied {
        if reply.is_ok() {
            crate::ecs::apply::room::trim(self);
            crate::ecs::apply::backoff::end_if_supplied(self, command);
        }
        if let Some(before) = before.filter(|_| reply.is_ok()) {
            before.emit(self);
        }
        // Commands edit services in place, so the index catches up here.
        for change in &self.changes {
            if let Change::Service(key) = change {
                self.state.index.update_target_groups(key, self.state.services.get(key).map(AsRef::as_ref));
            }
        }
        if self.has_history_entries {
            self.changes.push(Change::History);
        }
        let changes = if reply.is_ok() { std::mem::take(&mut self.changes) } else { Vec::new() };
        Applied { reply, changes, region: self.state.region.clone() }
    }

    fn dispatch(&mut self, command: &Command) -> Reply {
        match command {
            Command::CreateCluster(cluster) => cluster::create(self, cluster),
            Command::UpdateCluster(cluster) => cluster::update(self, cluster),
            Command::UpdateQuota(update) => cluster::update_quota(self, update),
            Command::DeleteCluster(name) => cluster::delete(self, name),
            Command::RegisterTaskDefinition(definition) => task_definition::register(self, definition),
            Command::DeregisterTaskDefinition(key) => task_definition::deregister(self, key),
            Command::DeleteTaskDefinitions(keys) => task_definition::delete(self, keys),
            Command::CreateService(service) => service::create(self, service),
            Command::UpdateService(update) => service::update(self, update),
            Command::DeleteService(key) => service::delete(self, key),
            Command::AdvanceService(advance) => service::advance(self, advance),
            Command::StartTasks(start) => task::start(self, start),
            Command::StopTasks(stop) => task::stop(self, stop),
            Command::RegisterInstance(instance) => container_instance::register(self, instance),
            Command::SetInstanceStatus(set) => container_instance::set_status(self, set),
            Command::DeregisterInstance { id, force } => container_instance::deregister(self, *id, *force),
            Command::SetInstanceConnected { id, connected } => {
                container_instance::set_connected(self, *id, *connected)
            }
            Command::PutAttributes(puts) => container_instance::put_attributes(self, puts),
            Command::DeleteAttributes(deletes) => container_instance::delete_attributes(self, deletes),
            Command::ReportTasks { instance, reports } => report::report(self, *instance, reports),
            Command::Forget(forget) => purge::purge(self, forget),
            Command::Quarantine(command) => crate::ecs::apply::quarantine::apply(self, command),
            Command::RecordAvailability(record) => service::record_availability(self, record),
            Command::RecordRefusal(record) => service::record_placement_failure(self, record),
            Command::StopServiceDeployment(stop) => rollout::stop(self, stop),
            Command::ContinueServiceDeployment(go_on) => rollout::continue_deployment(self, go_on),
            Command::RecordHook(record) => rollout::record_hook(self, record),
            Command::RollBackService(back) => rollout::roll_back(self, back),
            Command::ChangeTaskSets(change) => task_set::change(self, change),
            Command::TagResource(tagging) => tag::tag(self, tagging),
            Command::PutAccountSetting(setting) => tag::put_account_setting(self, setting),
            Command::PutCapacityProvider(provider) => capacity_provider::put(self, provider),
            Command::DeleteCapacityProvider(name) => capacity_provider::delete(self, name),
            Command::ProtectTasks(protection) => task::protect(self, protection),
            Command::InRegion(_) => Err(Rejection::Malformed("a region has no regions".into())),
            Command::QueueTasks(queue) => queue::queue(self, queue),
            Command::PlaceTasks(place) => queue::place(self, place),
            Command::PutParameter(put) => crate::ssm::apply::put_parameter(self, put),
            Command::TagParameter(change) => crate::ssm::apply::tag_parameter(self, change),
            Command::DeleteParameters(names) => crate::ssm::apply::delete_parameters(self, names),
            Command::ChangeSecret(change) => crate::secretsmanager::apply::change(self, change),
            Command::LabelParameter(change) => crate::ssm::apply::label_parameter(self, change),
            Command::MoveSecretStage(change) => crate::secretsmanager::apply::move_stage(self, change),
            Command::NoteTask(note) => task::record_note(self, note),
            Command::SetSilent(instances) => container_instance::set_silent(self, instances),
            Command::EndAgent(id) => container_instance::end_agent(self, *id),
            Command::SetInstanceHealth(id, checks) => container_instance::set_health(self, *id, *checks),
            Command::SetInstanceFaults(id, faults) => container_instance::set_faults(self, *id, faults),
            Command::SetFailedChecks(id, checks) => container_instance::set_failed_checks(self, *id, checks),
            Command::SetVerdicts(verdicts) => container_instance::set_verdicts(self, verdicts),
            Command::Ingress(command) => crate::ingress::apply::apply(self, command),
            Command::Identity(command) => crate::ecs::apply::identity::apply(self, command),
            Command::Reboot(command) => crate::reboot::apply::apply(self, command),
            Command::RequireRunning(tasks) => task::require_running(self, tasks),
            Command::RequireService(key, seen) => service::require(self, key, *seen),
            Command::MakeRoom(command) => promise::make(self, command),
            Command::WithdrawRoom(service, task) => promise::withdraw(self, service, *task),
            Command::Archive(command) => crate::archive::apply::apply(self, command),
            Command::SetSecretPolicy(change) => crate::secretsmanager::apply::set_policy(self, change),
            Command::Elb(command) => crate::elbv2::apply::apply(self, command),
            Command::Acm(command) => crate::acm::apply::apply(self, command),
            Command::Volume(command) => crate::volume::apply::apply(self, command),
            Command::Together(commands) => self.apply_atomically(commands, Self::dispatch),
            Command::Gateway(command) => gateway::apply(self, command),
            Command::Discovery(command) => crate::servicediscovery::apply::apply(self, command),
            Command::Autoscaling(command) => crate::application_autoscaling::apply::apply(self, command),
            Command::Ecr(command) => crate::ecr::apply::apply(self, command),
            Command::Events(command) => crate::events::apply::apply(self, command),
            Command::Schedules(command) => crate::schedules::apply::apply(self, command),
            Command::Project(command) => crate::project::apply::apply(self, command),
            Command::SetObstacles(obstacles) => crate::ecs::apply::obstacle::set(self, obstacles),
            Command::Placeholder(command) => crate::placeholder::apply::apply(self, command),
            Command::GuardDuty(command) => crate::guardduty::apply::apply(self, command),
            Command::Sns(command) => crate::sns::apply::apply(self, command),
            Command::Asg(command) => crate::autoscaling::apply::apply(self, command),
            Command::Stack(command) => crate::cloudformation::apply::apply(self, command),
            Command::LaunchTemplate(command) => crate::ec2::apply::launch_template::apply(self, command),
            Command::Vpc(command) => crate::ec2::apply::vpc::apply(self, command),
            Command::Daemon(command) => crate::ecs::apply::daemon::apply(self, command),
            Command::CodeDeploy(command) => crate::codedeploy::apply::apply(self, command),
            Command::Cloudwatch(command) => crate::cloudwatch::apply::apply(self, command),
            Command::NoteStandings(notes) => crate::elbv2::apply::record_target_statuses(self, notes),
            Command::PutSecurityGroup(group) => crate::ec2::apply::put(self, group),
            Command::DeleteSecurityGroup(id) => crate::ec2::apply::delete(self, id),
            Command::PutLogGroup(group) => crate::logs::apply::put(self, group),
            Command::SetLogPolicy(change) => crate::logs::apply::set_policy(self, change),
            Command::DeleteLogGroup { name, id } => crate::logs::apply::delete(self, name, *id),
            Command::Host(command) => crate::host::apply::apply_in_region(self, command),
            Command::Bootstrap(_)
            | Command::PutAccessKey(_)
            | Command::DeleteAccessKey(_)
            | Command::NoteKeyUse(_)
            | Command::Iam(_)
            | Command::PutRole(_)
            | Command::DeleteRole(_)
            | Command::PutIdentityProvider(_)
            | Command::DeleteIdentityProvider(_)
            | Command::S3(_)
            | Command::Route53(_)
            | Command::Backup(_)
            | Command::Access(_)
            | Command::ResetTime(_)
            | Command::SetRebootWindow(_)
            | Command::Condition(_)
            | Command::RaiseLevel(_) => Err(not_regional()),
        }
    }
}

impl<S: Clone> Context<'_, S> {
    /// Applies commands atomically. If one is rejected, the changes of the earlier ones are rolled back.
    fn apply_atomically(
        &mut self,
        commands: &[Command],
        dispatch: fn(&mut Self, &Command) -> Reply,
    ) -> Reply {
        let before = self.state.clone();
        for command in commands {
            if let Err(rejection) = dispatch(self, command) {
                *self.state = before;
                return Err(rejection);
            }
        }
        APPLIED
    }
}

impl Context<'_, Installation> {
    /// Applies an installation-wide command, and passes any other command to the home region.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a region's dispatch names every command")]
    fn dispatch(&mut self, command: &Command) -> Reply {
        match command {
            Command::Bootstrap(bootstrap) => cluster::bootstrap(self, bootstrap),
            Command::PutAccessKey(key) => access_key::put(self, key),
            Command::DeleteAccessKey(id) => access_key::delete(self, id),
            Command::NoteKeyUse(uses) => access_key::record_use(self, uses),
            Command::Iam(command) => crate::iam::apply::entity::apply(self, command),
            Command::PutRole(role) => crate::iam::apply::put_role(self, role),
            Command::DeleteRole(name) => crate::iam::apply::delete_role(self, name),
            Command::PutIdentityProvider(provider) => crate::iam::apply::put_provider(self, provider),
            Command::DeleteIdentityProvider(place) => crate::iam::apply::delete_provider(self, place),
            Command::Host(command) => crate::host::apply::apply(self, command),
            Command::S3(command) => crate::s3::apply::apply(self, command),
            Command::Route53(command) => crate::route53::apply::apply(self, command),
            Command::Backup(command) => crate::backup::apply::apply(self, command),
            Command::Access(command) => crate::access::apply::apply(self, command),
            Command::SetRebootWindow(window) => {
                self.state.reboot_window.clone_from(window);
                APPLIED
            }
            Command::Condition(command) => crate::condition::apply::apply(self, command),
            Command::RaiseLevel(level) => self.raise_level(*level),
            // Nothing to do here: `time::advance`, which runs after every command, resets the time.
            Command::ResetTime(_) => APPLIED,
            Command::Acm(acm::Command::PutSettings(settings)) => {
                crate::acm::apply::put_settings(self, settings)
            }
            Command::Acm(acm::Command::CreateCa(ca)) => crate::acm::apply::create_ca(self, ca),
            Command::Together(commands) => self.apply_atomically(commands, Self::dispatch),
            _ => self.in_home(|home| home.dispatch(command)),
        }
    }

    fn raise_level(&mut self, level: u32) -> Reply {
        if level <= self.state.level {
            return UNCHANGED;
        }
        crate::access::apply::begin_audit(self, level);
        crate::access::apply::begin_grace(self, level);
        self.state.level = level;
        APPLIED
    }
}

#[cfg(test)]
mod tests;
