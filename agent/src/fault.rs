//! Faults that tasks inject into their own network: ports that swallow everything, packets that are late or lost.
//!
//! ```text
//!  container ► endpoint ► request (an order, or a refusal) ► rules (steps) ► kernel, in the task's network namespace
//! ```
//!
//! Nothing is remembered here: what runs is what the kernel has ([`rules`]). So a fault is found again after a restart of the
//! agent. One of a task with an address of its own goes with the task's namespace. One of a task in the host's network is in a
//! table that has the task's id in its name, and [`Faults::run`] takes that away once the task is not there any more.

use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::controllers::Controllers;
use crate::engine;
use crate::limits::{FAULT_PERIOD, FAULT_TIMEOUT};
use crate::manifest::DesiredTask;
use crate::network::INSIDE;
use crate::network::namespace::Namespace;
use crate::pause::Pauses;

mod kernel;
mod request;
mod rules;

use request::{Fault, Subject};
pub(crate) use request::{Order, parse, title};
use rules::{Observed, Site, TABLES};

/// What an instance can do for tasks whose definition has `enableFaultInjection`: all of it.
pub(crate) const CAPABILITY: &str = "ecs.capability.fault-injection";

/// Characters of the instance's id in the names of tables: agents that share a host leave each other's alone.
const ID_CHARACTERS: usize = 8;

/// The faults of an instance's tasks.
pub(crate) struct Faults {
    /// What the names of this instance's tables begin with.
    prefix: String,
    pauses: Arc<Pauses>,
    controllers: Arc<Controllers>,
    /// Whoever changes faults has it, to the end of the change.
    turn: Arc<Mutex<()>>,
    /// There may be faults in the host's own network.
    begun: Notify,
}

/// Why an order is not carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Packets are late or lost already, and one of both is the most.
    Running(&'static str),
    /// It took too long.
    TimedOut,
    /// For the log.
    Failed(String),
}

/// Whether this host can do all of it: it does, in a network that is gone afterwards.
pub(crate) async fn check() -> Result<(), String> {
    let trial = || async {
        kernel::carry_out(&rules::trial()).await?;
        let observed = kernel::observe().await?;
        let all = [Subject::Latency, rules::TRIAL_PORT];
        let missing = all.into_iter().find(|subject| !observed.runs(*subject));
        missing.map_or(Ok(()), |missing| Err(format!("the test fault {missing:?} did not take effect")))
    };
    Namespace::New.run(trial).await
}

/// Removes the faults of all agents of this host from its own network.
pub(crate) async fn remove_all() -> Result<(), String> {
    let observed = kernel::observe().await?;
    kernel::carry_out(&rules::sweep(&observed, |_| false)).await
}

// === impl Faults ===

impl Faults {
    pub(crate) fn new(instance_id: &str, pauses: Arc<Pauses>, controllers: Arc<Controllers>) -> Self {
        let short = instance_id.get(..ID_CHARACTERS).unwrap_or(instance_id);
        let prefix = format!("{TABLES}{short}-");
        Self { prefix, pauses, controllers, turn: Arc::default(), begun: Notify::new() }
    }

    /// Does what a container of this task asks for; what ECS calls the state of the fault after it.
    pub(crate) async fn carry_out(&self, task: &DesiredTask, order: Order) -> Result<&'static str, Refusal> {
        let in_host = task.definition.network_mode() == ecs::NetworkMode::Host;
        let namespace = if in_host {
            Namespace::Own
        } else {
            let holder = self.pauses.holder(&task.id).and_then(|holder| holder.pid);
            let process =
                holder.ok_or_else(|| Refusal::Failed("the task has no network namespace".into()))?;
            Namespace::OfProcess(process)
        };
        let site = Site {
            table: format!("{}{}", self.prefix, task.id),
            interfaces: if in_host { Vec::new() } else { vec![INSIDE.to_owned()] },
            controllers: if in_host { self.controllers.addresses().await } else { Vec::new() },
        };
        let turn = self.turn.clone().lock_owned().await;
        let done = namespace.run(move || async { Ok(within_time(site, order, turn).await) }).await;
        if in_host {
            self.begun.notify_one();
        }
        done.map_err(Refusal::Failed)?
    }

    /// Ends the faults in the host's own network whose tasks are not there any more, until the shutdown. Those of tasks that are
    /// there stay.
    pub(crate) async fn run(&self, engine: engine::Handle, token: CancellationToken) {
        let mut told = String::new();
        loop {
            let are_left = match self.sweep(&engine).await {
                Ok(are_left) => are_left,
                Err(error) => {
                    // The same again says nothing new.
                    if error != told {
                        tracing::info!(error, "cannot check the host's network for leftover injected faults");
                        told = error;
                    }
                    false
                }
            };
            let next = async {
                if are_left { tokio::time::sleep(FAULT_PERIOD).await } else { self.begun.notified().await }
            };
            // Cancel-safe: what is not taken now is looked for when the agent starts again.
            if token.run_until_cancelled(next).await.is_none() {
                return;
            }
        }
    }

    /// Whether there are faults of this instance's tasks in the host's own network.
    async fn sweep(&self, engine: &engine::Handle) -> Result<bool, String> {
        let _turn = self.turn.lock().await;
        let observed = kernel::observe().await?;
        // After the look: whoever has a fault was there before it.
        let Some(active) = engine.active().await else { return Ok(true) };
        let is_wanted = |table: &str| {
            table.strip_prefix(&self.prefix).is_none_or(|task_id| active.tasks.contains(task_id))
        };
        let steps = rules::sweep(&observed, is_wanted);
        if !steps.is_empty() {
            kernel::carry_out(&steps).await?;
            tracing::info!("removed injected network faults of stopped tasks");
        }
        Ok(observed.chains.keys().any(|table| table.starts_with(&self.prefix)))
    }
}

/// Carries an order out in the namespace in which it is called. The turn ends with it, whether or not somebody waits.
async fn within_time(site: Site, order: Order, turn: OwnedMutexGuard<()>) -> Result<&'static str, Refusal> {
    let done = timeout(FAULT_TIMEOUT, carry_out(site, order)).await;
    drop(turn);
    done.unwrap_or(Err(Refusal::TimedOut))
}

async fn carry_out(mut site: Site, order: Order) -> Result<&'static str, Refusal> {
    let observed = kernel::observe().await.map_err(Refusal::Failed)?;
    match order {
        Order::Status(subject) => Ok(if observed.runs(subject) { "running" } else { "not-running" }),
        Order::Stop(subject) => {
            kernel::carry_out(&rules::end(subject, &observed)).await.map_err(Refusal::Failed)?;
            Ok("stopped")
        }
        Order::Start(fault) => {
            if is_running(&fault, &observed)? {
                return Ok("running");
            }
            if matches!(fault, Fault::Impairment(_)) && site.interfaces.is_empty() {
                site.interfaces = kernel::default_interfaces().await.map_err(Refusal::Failed)?;
            }
            begin(&fault, &site, &observed).await.map_err(Refusal::Failed)?;
            Ok("running")
        }
    }
}

/// Whether nothing is to be done for a fault that is asked for. Of impairments ECS has one at a time, and refuses a second.
fn is_running(fault: &Fault, observed: &Observed) -> Result<bool, Refusal> {
    match fault {
        Fault::BlackholePort { .. } => Ok(observed.runs(fault.subject())),
        Fault::Impairment(_) if observed.runs(Subject::Latency) => Err(Refusal::Running("latency")),
        Fault::Impairment(_) if observed.runs(Subject::PacketLoss) => Err(Refusal::Running("packet loss")),
        Fault::Impairment(_) => Ok(false),
    }
}

async fn begin(fault: &Fault, site: &Site, observed: &Observed) -> Result<(), String> {
    let begun = kernel::carry_out(&rules::begin(fault, site, observed)).await;
    if begun.is_err() {
        // Half a fault is none; what cannot be taken away now is when the next one begins, or the task ends.
        if let Ok(half) = kernel::observe().await {
            let _ = kernel::carry_out(&rules::end(fault.subject(), &half)).await;
        }
    }
    begun
}

#[cfg(test)]
mod tests;
