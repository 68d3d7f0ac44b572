//! The reconcilers of ECS.

use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::change::Change;
use berth_state::command::Command;
use berth_state::ecs::view::fargate;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::interruption::{self, HOURS, INTERRUPTED};
use berth_types::ecs::service::ServiceStatus;

use crate::reconcile::{Context, Group, RegionalKey, WholeRegion, row, whole_region};
use crate::relay::peer_evidence::PeerEvidence;

/// The interval at which every service is reconciled even if nothing has triggered it. This is only a safety net:
/// changes must still trigger the reconciler.
const SERVICE_RESYNC: Duration = Duration::from_secs(30);

/// The interval at which task queues are reconciled even if nothing has triggered the reconciler.
const QUEUE_RESYNC: Duration = Duration::from_secs(30);

/// The interval at which draining instances are reconciled even if nothing has triggered the reconciler.
const DRAIN_RESYNC: Duration = Duration::from_secs(30);

/// The interval at which instances are checked for missed heartbeats.
const INSTANCE_RESYNC: Duration = Duration::from_secs(1);

/// How often liveness is checked while an agent reports a silent neighbour.
const EVIDENCE_RECHECK: Duration = Duration::from_millis(100);

/// The interval at which services are checked for outages.
const OUTAGE_RESYNC: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Ecs {
    services: Handle<RegionalKey<ServiceKey>>,
    queues: Handle<RegionalKey<ClusterName>>,
    instances: Handle<RegionalKey<WholeRegion>>,
    drains: Handle<RegionalKey<WholeRegion>>,
    outages: Handle<RegionalKey<WholeRegion>>,
}

pub(super) fn start_all(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Ecs {
        services: row("service", SERVICE_RESYNC, live_services, context, plan_service).start(shutdown),
        queues: row("queue", QUEUE_RESYNC, queues, context, plan_queue).start(shutdown),
        instances: row("instance", INSTANCE_RESYNC, whole_region, context, plan_instances).start(shutdown),
        drains: row("drain", DRAIN_RESYNC, whole_region, context, plan_drains).start(shutdown),
        outages: row("outage", OUTAGE_RESYNC, whole_region, context, plan_outages).start(shutdown),
    })
}

impl Group for Ecs {
    fn statuses(&self) -> Vec<Status> {
        vec![
            self.services.status(),
            self.queues.status(),
            self.instances.status(),
            self.drains.status(),
            self.outages.status(),
        ]
    }

    fn wake(&self, view: &State, change: &Change) {
        match change {
            Change::Service(key) | Change::Task { service: Some(key), .. } => {
                self.services.wake(RegionalKey { region: view.region().cloned(), key: key.clone() })
            }
            Change::Instance { id, cluster, offers_more: true } => {
                self.wake_interrupted(view, *id);
                self.wake_unsettled(view, cluster);
                self.wake_queue(view, cluster);
                for borrower in view
                    .queues()
                    .filter(|other| *other != cluster && fargate::uses_other_clusters(view, other))
                {
                    self.wake_unsettled(view, borrower);
                    self.wake_queue(view, borrower);
                }
            }
            Change::Task { id, service: None, .. } => {
                if let Some(task) = view.task(*id).filter(|task| task.scheduling.queue.is_some()) {
                    self.wake_queue(view, &task.cluster);
                }
            }
            Change::Instance { id, offers_more: false, .. } if is_draining(view, *id) => {
                self.drains.wake(RegionalKey { region: view.region().cloned(), key: WholeRegion })
            }
            Change::GuardDuty => {
                let open = view.quarantine().records.iter().filter(|(_, record)| record.status.is_open());
                for key in open.filter_map(|(id, _)| view.task(*id)?.service()) {
                    self.services.wake(RegionalKey { region: view.region().cloned(), key });
                }
            }
            // The cluster's quota may have been raised.
            Change::Cluster(cluster) => {
                self.wake_unsettled(view, cluster);
                self.wake_queue(view, cluster);
            }
            Change::Instance { offers_more: false, .. }
            | Change::TaskDefinition(_)
            | Change::Manifest(_)
            | Change::AccessKey(_)
            | Change::SecurityGroup(_)
            | Change::Alarm(_)
            | Change::Repository(_)
            | Change::Vpc
            | Change::Group(_)
            | Change::Job(_)
            | Change::History => {}
        }
    }

    fn wake_all(&self) {
        self.services.wake_all();
        self.queues.wake_all();
        self.instances.wake_all();
        self.drains.wake_all();
    }
}

// === impl Ecs ===

impl Ecs {
    fn wake_queue(&self, view: &State, cluster: &ClusterName) {
        if view.queued_in(cluster).next().is_some() {
            self.queues.wake(RegionalKey { region: view.region().cloned(), key: cluster.clone() });
        }
    }

    /// Wakes the drain reconciler if the instance is interrupted or if it accepts Spot tasks only during certain hours.
    /// Also wakes the service reconciler for each service that has an interrupted task on the instance.
    fn wake_interrupted(&self, view: &State, id: InstanceId) {
        let Some(instance) = view.instance(id) else { return };
        if instance.has_attribute(HOURS) || instance.has_attribute(INTERRUPTED) {
            self.drains.wake(RegionalKey { region: view.region().cloned(), key: WholeRegion });
        }
        for task in view.tasks_on(id).filter(|task| interruption::is_task_interrupted(task, instance)) {
            if let Some(key) = task.service() {
                self.services.wake(RegionalKey { region: view.region().cloned(), key });
            }
        }
    }

    /// Wakes the reconciler for the cluster's services that are not in a steady state, because capacity has become
    /// available.
    fn wake_unsettled(&self, view: &State, cluster: &ClusterName) {
        for service in view.services_in(cluster).filter(|service| is_live(service.status) && !service.steady)
        {
            self.services.wake(RegionalKey { region: view.region().cloned(), key: service.key.clone() });
        }
    }
}

fn live_services(view: &State) -> Vec<ServiceKey> {
    view.services().filter(|service| is_live(service.status)).map(|service| service.key.clone()).collect()
}

fn queues(view: &State) -> Vec<ClusterName> {
    view.queues().cloned().collect()
}

fn is_draining(view: &State, id: InstanceId) -> bool {
    view.instance(id).is_some_and(|instance| instance.status == InstanceStatus::Draining)
}

fn is_live(status: ServiceStatus) -> bool {
    match status {
        ServiceStatus::Active | ServiceStatus::Draining => true,
        ServiceStatus::Inactive => false,
    }
}

fn plan_service(context: &Context, view: &State, key: &ServiceKey, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    let level = (context.view)().level();
    let policy = Policy { level, ..Policy::clone(&context.policy) };
    let mut plan = berth_scheduler::service::plan(view, key, now, &policy, &mut ids);
    plan.commands = plan.commands.into_iter().map(|command| command.at_level(level)).collect();
    plan
}

fn plan_queue(context: &Context, view: &State, cluster: &ClusterName, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    berth_scheduler::queue::plan(view, cluster, now, &mut ids)
}

fn plan_instances(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let (silent, returned) = (context.liveness)(view);
    let mut plan = berth_planners::ecs::instance::plan(view, &silent, now, &context.policy);
    match (context.peer_evidence)(view) {
        PeerEvidence::Unreachable(id) if plan.commands.is_empty() => {
            let early = berth_planners::ecs::instance::plan_unreachable(view, id, now, &context.policy);
            let waits_for_timeout = early.commands.is_empty();
            tracing::info!(container_instance = %id, waits_for_timeout, "a host's neighbours cannot reach it either");
            plan.merge(early);
        }
        PeerEvidence::Incomplete => plan.wake_at(now.plus(EVIDENCE_RECHECK)),
        PeerEvidence::Unreachable(_) | PeerEvidence::None => {}
    }
    for command in &plan.commands {
        if let Command::SetInstanceConnected { id, connected: false } = command {
            tracing::info!(container_instance = %id, "declaring a container instance lost");
        }
    }
    let policy = Policy { level: (context.view)().level(), ..Policy::clone(&context.policy) };
    if plan.has_no_commands() {
        plan.commands.extend(berth_planners::ecs::instance::plan_silence(view, &silent, &policy));
    } else {
        let mut ids = Ids::from_seed(context.entropy.u128());
        berth_scheduler::room::add_recovery(&mut plan, view, now, &policy, &mut ids);
    }
    plan.commands.extend(berth_planners::ecs::instance::plan_reconnections(view, &returned, now));
    plan
}

fn plan_outages(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    if (context.view)().level() < ecs::service::availability::LEVEL {
        return Plan::default();
    }

    let (silent, _) = (context.liveness)(view);
    berth_scheduler::service::outage::plan(view, &silent, now, &context.policy)
}

fn plan_drains(_: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let mut drains = berth_scheduler::drain::plan(view, now);
    drains.merge(berth_scheduler::interruption::plan(view, now));
    drains
}
