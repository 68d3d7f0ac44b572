//! Runtime Monitoring on one host: a sensor in the kernel, and what turns its events into reports.
//!
//! ```text
//!  bpf/sensor.c ─ ring buffer ─► watchlist ─► a detector for each container ─► outbox ─► link ─► session
//! ```
//!
//! Nothing is attached while monitoring is off. A failure here is reported as the sensor's status, and stops neither a
//! task nor the agent. Each stage has a limit for each container, and counts what it drops as lost.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::telemetry::chain;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::sensor_status::State;
use futures::FutureExt as _;
use tokio::sync::watch;

use crate::limits;
use crate::runtime::Runtime;
use crate::runtime::observer::{Caller, ExecProcess, Observer, Profile};

mod detector;
mod event;
mod files;
pub mod fuzz;
mod link;
pub mod loader;
mod origin;
mod outbox;
mod sensor;
mod tally;
mod watchlist;

pub(crate) use link::Link;
use origin::Sessions;
use outbox::Outbox;
use sensor::{Error, Sensor};
use watchlist::Watchlist;

/// The Runtime Monitoring of one agent.
pub struct Monitor {
    phase: watch::Sender<Phase>,
    outbox: Arc<Outbox>,
    sessions: Arc<Sessions>,
    /// Why this agent can never have a sensor.
    obstacle: Option<&'static str>,
}

#[derive(Clone)]
enum Phase {
    Off,
    Loading,
    Running(Arc<Watchlist>),
    Failed(String),
}

// === impl Monitor ===

impl Monitor {
    /// Resumes monitoring if it was on when the agent last ran. Must be called before any container is started.
    pub(crate) fn start(
        runtime: &Arc<dyn Runtime>,
        data_dir: Option<&Path>,
        (clock, entropy): (&Clock, &Entropy),
        shutdown: &Shutdown,
    ) -> Arc<Self> {
        let obstacle = match runtime.observer_slot() {
            Some(_) => None,
            None if runtime.is_simulated() => Some("containers are simulated"),
            None => Some("the container runtime is on another machine"),
        };
        let outbox = Arc::new(Outbox::open(data_dir, entropy.clone()));
        let monitor = Arc::new(Self {
            phase: watch::Sender::new(Phase::Off),
            outbox,
            sessions: Arc::default(),
            obstacle,
        });
        let Some(slot) = runtime.observer_slot() else { return monitor };
        let _ = slot.set(monitor.clone());
        monitor.set_enabled(monitor.outbox.is_enabled());
        shutdown.spawn("detections", OnError::Log, monitor.outbox.clone().run(shutdown.token().clone()));
        let (this, runtime, clock, scope) =
            (monitor.clone(), runtime.clone(), clock.clone(), shutdown.clone());
        shutdown.spawn("sensor", OnError::Log, async move {
            scope.token().run_until_cancelled(this.run(&*runtime, &clock, &scope)).await;
            Ok::<(), Infallible>(())
        });
        monitor
    }

    fn set_enabled(&self, is_enabled: bool) {
        self.outbox.set_enabled(is_enabled);
        self.phase.send_modify(|phase| match phase {
            _ if !is_enabled => *phase = Phase::Off,
            Phase::Off => *phase = self.obstacle.map_or(Phase::Loading, |why| Phase::Failed(why.to_owned())),
            _ => {}
        });
    }

    /// Enters a phase, unless monitoring has just been switched off.
    fn enter(&self, next: Phase) {
        self.phase.send_modify(|phase| {
            if !matches!(phase, Phase::Off) {
                *phase = next;
            }
        });
    }

    fn status(&self) -> wire::SensorStatus {
        let phase = self.phase.borrow().clone();
        let status = match phase {
            Phase::Off | Phase::Loading => wire::SensorStatus::default(),
            Phase::Running(watchlist) => watchlist.status(),
            Phase::Failed(reason) => {
                wire::SensorStatus { state: State::Failed.into(), reason, ..Default::default() }
            }
        };
        wire::SensorStatus { lost_events: self.outbox.lost_events(), ..status }
    }

    async fn until(&self, condition: fn(&Phase) -> bool) {
        let _ = self.phase.subscribe().wait_for(condition).await;
    }

    async fn until_switched(&self) {
        self.until(|phase| matches!(phase, Phase::Off | Phase::Loading)).await;
    }

    async fn run(&self, runtime: &dyn Runtime, clock: &Clock, scope: &Shutdown) {
        let mut last_reason = String::new();
        loop {
            self.until(|phase| !matches!(phase, Phase::Off)).await;
            let sensing = AssertUnwindSafe(Box::pin(self.sense(runtime, clock, scope))).catch_unwind();
            let Err(error) = sensing.await.unwrap_or(Err(Error::Panic)) else {
                tracing::info!("the runtime sensor is off");
                continue;
            };
            let reason = chain(&error).to_string();
            if reason != last_reason {
                tracing::warn!(reason, "the runtime sensor has failed");
                last_reason.clone_from(&reason);
            }
            self.enter(Phase::Failed(reason));
            let _ = tokio::time::timeout(limits::SENSOR_RETRY, self.until_switched()).await;
        }
    }

    /// Runs the sensor until monitoring is switched off. Returning detaches it.
    async fn sense(&self, runtime: &dyn Runtime, clock: &Clock, scope: &Shutdown) -> Result<(), Error> {
        let (mut sensor, maps) = Sensor::attach().await?;
        let parts = detector::Parts {
            maps: Arc::new(maps),
            outbox: self.outbox.clone(),
            sessions: self.sessions.clone(),
            clock: clock.clone(),
        };
        let watchlist = Arc::new(Watchlist::new(parts, scope.clone()));
        self.enter(Phase::Running(watchlist.clone()));
        // Not cancel-safe, which is fine: none of the futures is resumed.
        tokio::select! {
            () = self.until_switched() => Ok(()),
            result = sensor.read(|bytes| watchlist.deliver(bytes)) => result,
            () = watchlist.follow(runtime) => Ok(()),
        }
    }
}

#[async_trait]
impl Observer for Monitor {
    fn is_active(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Loading | Phase::Running(_))
    }

    async fn before_start(&self, profile: Profile) {
        let loaded = self.until(|phase| !matches!(phase, Phase::Loading));
        let _ = tokio::time::timeout(limits::SENSOR_LOAD_WAIT, loaded).await;
        let phase = self.phase.borrow().clone();
        if let Phase::Running(watchlist) = phase {
            watchlist.watch_start(profile);
        }
    }

    fn before_exec(&self, runtime_id: &str, caller: &Caller) -> watch::Sender<ExecProcess> {
        self.sessions.open(runtime_id, caller)
    }
}
