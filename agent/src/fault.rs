//! Network faults that tasks inject into their own network: blackholed ports, latency and packet loss.
//!
//! ```text
//!  container ► endpoint ► request (parse, validate) ► rules (plan steps) ► kernel, in the task's network namespace
//! ```
//!
//! The agent stores no fault state. It reads the active faults from the kernel ([`rules`]), so they are found again
//! after an agent restart. The faults of an `awsvpc` task disappear with its network namespace. Those of a `host` mode
//! task are in an nftables table named after the task, which [`Faults::run`] removes once the task has stopped.

use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::controllers::Controllers;
use crate::engine;
use crate::limits::{FAULT_PERIOD, FAULT_RETRY, FAULT_TIMEOUT};
use crate::manifest::DesiredTask;
use crate::network::TASK_INTERFACE;
use crate::network::namespace::Namespace;
use crate::pause::PauseContainers;

mod kernel;
mod request;
mod rules;

use request::{Fault, FaultId};
pub(crate) use request::{FaultRequest, parse, title};
use rules::{FaultTarget, Observed, TABLE_PREFIX};

/// The ECS capability of an instance that supports every fault type for tasks with `enableFaultInjection`.
pub(crate) const CAPABILITY: &str = "ecs.capability.fault-injection";

/// The number of characters of the instance id in nftables table names. The id keeps agents on the same host from
/// touching each other's tables.
const ID_CHARACTERS: usize = 8;

/// Starts, stops and cleans up the network faults of an instance's tasks.
pub(crate) struct Faults {
    /// The name prefix of this instance's nftables tables.
    prefix: String,
    pauses: Arc<PauseContainers>,
    controllers: Arc<Controllers>,
    /// A lock that is held while network faults are added or removed, so that changes do not overlap.
    change_lock: Arc<Mutex<()>>,
    /// Wakes the cleanup loop when there may be faults in the host's network namespace.
    sweep_needed: Notify,
}

/// The reason why a fault request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FaultError {
    /// A latency or packet loss fault is already running, and only one is allowed at a time. Holds the type of the
    /// running fault.
    Running(&'static str),
    TimedOut,
    /// An internal error. The message is logged, and not returned to the client.
    Failed(String),
}

/// Checks that this host supports fault injection, by injecting test faults in a temporary network namespace.
pub(crate) async fn check() -> Result<(), String> {
    let trial = || async {
        kernel::apply(&rules::trial()).await?;
        let observed = kernel::observe().await?;
        let all = [FaultId::Latency, rules::TRIAL_PORT];
        let missing = all.into_iter().find(|subject| !observed.is_running(*subject));
        missing.map_or(Ok(()), |missing| Err(format!("the test fault {missing:?} did not take effect")))
    };
    Namespace::New.run(trial).await
}

/// Removes the faults of all agents on this host from the host's network namespace.
pub(crate) async fn remove_all() -> Result<(), String> {
    let observed = kernel::observe().await?;
    kernel::apply(&rules::sweep(&observed, |_| false)).await
}

// === impl Faults ===

impl Faults {
    pub(crate) fn new(
        instance_id: &str,
        pauses: Arc<PauseContainers>,
        controllers: Arc<Controllers>,
    ) -> Self {
        let short = instance_id.get(..ID_CHARACTERS).unwrap_or(instance_id);
        let prefix = format!("{TABLE_PREFIX}{short}-");
        Self { prefix, pauses, controllers, change_lock: Arc::default(), sweep_needed: Notify::new() }
    }

    /// Executes a fault request from a container of `task`. Returns the fault's resulting status as ECS names it, such
    /// as `running`.
    pub(crate) async fn execute(
        &self,
        task: &DesiredTask,
        fault_request: FaultRequest,
    ) -> Result<&'static str, FaultError> {
        let in_host = task.definition.network_mode() == ecs::NetworkMode::Host;
        let namespace = if in_host {
            Namespace::Own
        } else {
            let holder = self.pauses.holder(&task.id).and_then(|holder| holder.pid);
            let process =
                holder.ok_or_else(|| FaultError::Failed("the task has no network namespace".into()))?;
            Namespace::OfProcess(process)
        };
        let site = FaultTarget {
            table: format!("{}{}", self.prefix, task.id),
            interfaces: if in_host { Vec::new() } else { vec![TASK_INTERFACE.to_owned()] },
            controllers: if in_host { self.controllers.addresses().await } else { Vec::new() },
        };
        let turn = self.change_lock.clone().lock_owned().await;
        let done =
            namespace.run(move || async { Ok(execute_with_timeout(site, fault_request, turn).await) }).await;
        if in_host {
            self.sweep_needed.notify_one();
        }
        done.map_err(FaultError::Failed)?
    }

    /// Removes the faults that stopped tasks left in the host's network namespace, until shutdown. The faults of active
    /// tasks stay.
    pub(crate) async fn run(&self, engine: engine::Handle, token: CancellationToken) {
        sweep_until_shutdown(|| self.sweep(&engine), &self.sweep_needed, &token).await;
    }

    /// Removes the faults of stopped tasks from the host's network namespace. Returns whether it found any faults of
    /// this instance's tasks there.
    async fn sweep(&self, engine: &engine::Handle) -> Result<bool, String> {
        let _turn = self.change_lock.lock().await;
        let observed = kernel::observe().await?;
        // Read the injected faults from the kernel first, and the active tasks second. In the other order, a task that
        // started in between would seem inactive, and its faults would be removed.
        let Some(active) = engine.active().await else { return Ok(true) };
        let is_wanted = |table: &str| {
            table.strip_prefix(&self.prefix).is_none_or(|task_id| active.tasks.contains(task_id))
        };
        let steps = rules::sweep(&observed, is_wanted);
        if !steps.is_empty() {
            kernel::apply(&steps).await?;
            tracing::info!("removed injected network faults of stopped tasks");
        }
        Ok(observed.chains.keys().any(|table| table.starts_with(&self.prefix)))
    }
}

/// Calls the fault cleanup function `sweep` whenever `begun` is notified, and repeats the call for as long as it finds
/// injected faults or fails.
async fn sweep_until_shutdown<F: Future<Output = Result<bool, String>>>(
    mut sweep: impl FnMut() -> F,
    begun: &Notify,
    token: &CancellationToken,
) {
    let mut reported = String::new();
    loop {
        let delay = match sweep().await {
            Ok(are_left) => are_left.then_some(FAULT_PERIOD),
            Err(error) => {
                // Do not log the same error repeatedly.
                if error != reported {
                    tracing::info!(error, "cannot check the host's network for leftover injected faults");
                    reported = error;
                }
                Some(FAULT_RETRY)
            }
        };
        let next = async {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => begun.notified().await,
            }
        };
        // Cancel-safe: leftover faults are found again when the agent next starts.
        if token.run_until_cancelled(next).await.is_none() {
            return;
        }
    }
}

/// Executes a fault injection request in the current network namespace, with a timeout. Holds the lock until the work
/// ends, even if the caller has stopped waiting.
async fn execute_with_timeout(
    fault_target: FaultTarget,
    fault_request: FaultRequest,
    turn: OwnedMutexGuard<()>,
) -> Result<&'static str, FaultError> {
    let done = timeout(FAULT_TIMEOUT, execute(fault_target, fault_request)).await;
    drop(turn);
    done.unwrap_or(Err(FaultError::TimedOut))
}

async fn execute(
    mut fault_target: FaultTarget,
    fault_request: FaultRequest,
) -> Result<&'static str, FaultError> {
    let observed = kernel::observe().await.map_err(FaultError::Failed)?;
    match fault_request {
        FaultRequest::Status(subject) => {
            Ok(if observed.is_running(subject) { "running" } else { "not-running" })
        }
        FaultRequest::Stop(subject) => {
            kernel::apply(&rules::end(subject, &observed)).await.map_err(FaultError::Failed)?;
            Ok("stopped")
        }
        FaultRequest::Start(fault) => {
            if is_running(&fault, &observed)? {
                return Ok("running");
            }
            if matches!(fault, Fault::Impairment(_)) && fault_target.interfaces.is_empty() {
                fault_target.interfaces = kernel::default_interfaces().await.map_err(FaultError::Failed)?;
            }
            begin(&fault, &fault_target, &observed).await.map_err(FaultError::Failed)?;
            Ok("running")
        }
    }
}

/// Returns whether the requested fault is already running. As in ECS, only one latency or packet loss fault can run at
/// a time, and a second is rejected.
fn is_running(fault: &Fault, observed: &Observed) -> Result<bool, FaultError> {
    match fault {
        Fault::BlackholePort { .. } => Ok(observed.is_running(fault.id())),
        Fault::Impairment(_) if observed.is_running(FaultId::Latency) => Err(FaultError::Running("latency")),
        Fault::Impairment(_) if observed.is_running(FaultId::PacketLoss) => {
            Err(FaultError::Running("packet loss"))
        }
        Fault::Impairment(_) => Ok(false),
    }
}

async fn begin(fault: &Fault, fault_target: &FaultTarget, observed: &Observed) -> Result<(), String> {
    let begun = kernel::apply(&rules::begin(fault, fault_target, observed)).await;
    if begun.is_err() {
        // Roll back the partly applied fault. If the rollback fails, the leftovers are removed when the next fault
        // starts or the task ends.
        if let Ok(half) = kernel::observe().await {
            let _ = kernel::apply(&rules::end(fault.id(), &half)).await;
        }
    }
    begun
}

#[cfg(test)]
mod tests;
