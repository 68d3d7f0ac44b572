//! The containers that the sensor watches. One is added before it starts, or when a comparison with the runtime finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use berth_process::shutdown::{OnError, Shutdown};
use berth_process::telemetry::chain;
use berth_proto::agent::v1::SensorStatus;
use berth_proto::agent::v1::sensor_status::State;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::detector::{Detector, Parts};
use super::event::{self, Event};
use super::{origin, sensor};
use crate::limits;
use crate::runtime::observer::Profile;
use crate::runtime::{self, Runtime, Status, label};

const BLIND: &str = "the sensor did not see a container start: containers must run on this kernel, in cgroups named after their ids";

pub(super) struct Watchlist {
    parts: Parts,
    scope: Shutdown,
    containers: Mutex<BTreeMap<u64, Watched>>,
    status: Mutex<SensorStatus>,
    /// Whether any event has arrived, which proves that the sensor works on this host.
    has_events: AtomicBool,
}

struct Watched {
    events: mpsc::Sender<Box<Event>>,
    is_starting: Arc<AtomicBool>,
    /// When the agent last started the container with the sensor in place.
    started_at: Option<Instant>,
    /// When the container was last known not to have exited.
    alive_at: Instant,
}

// === impl Watchlist ===

impl Watchlist {
    pub(super) fn new(parts: Parts, scope: Shutdown) -> Self {
        Self {
            parts,
            scope,
            containers: Mutex::default(),
            status: Mutex::default(),
            has_events: AtomicBool::new(false),
        }
    }

    pub(super) fn status(&self) -> SensorStatus {
        self.status.lock().clone()
    }

    /// Watches a container that is about to start. If that fails, the next comparison tries again and reports it.
    pub(super) fn watch_start(&self, profile: Profile) {
        let Some(key) = sensor::key(&profile.runtime_id) else { return };
        let is_stopped = profile.pid.is_none();
        let mut containers = self.containers.lock();
        // A comparison may have added it while Docker was still filling its volumes, which would make their files new.
        if is_stopped && containers.get(&key).is_some_and(|it| it.is_starting.load(Relaxed)) {
            containers.remove(&key);
        }
        let _ = self.add(&mut containers, key, profile);
        if let Some(watched) = containers.get_mut(&key).filter(|_| is_stopped) {
            watched.is_starting.store(true, Relaxed);
            (watched.started_at, watched.alive_at) = (Some(Instant::now()), Instant::now());
        }
    }

    /// Passes a record of the sensor to the detector of its container.
    pub(super) fn deliver(&self, record: &[u8]) {
        self.has_events.store(true, Relaxed);
        let send = |event: Event| {
            self.containers.lock().get(&event.container)?.events.try_send(Box::new(event)).ok()
        };
        if event::decode(record).and_then(send).is_none() {
            self.parts.outbox.count_lost(1);
        }
    }

    /// Keeps the list, the status and the number of lost events current. Never returns.
    pub(super) async fn follow(&self, runtime: &dyn Runtime) {
        let mut counted = 0;
        loop {
            // While the runtime is down, the containers that are already watched stay so.
            if let Ok(status) = self.compare(runtime).await {
                let before = std::mem::replace(&mut *self.status.lock(), status.clone());
                match status.state() {
                    state if state == before.state() => {}
                    State::Running => tracing::info!("the runtime sensor is running"),
                    _ => tracing::warn!(reason = status.reason, "the runtime sensor has failed"),
                }
            }
            let lost = self.parts.maps.lost_events().unwrap_or(counted);
            self.parts.outbox.count_lost(lost.saturating_sub(counted));
            counted = lost;
            tokio::time::sleep(limits::WATCHLIST_PERIOD).await;
        }
    }

    async fn compare(&self, runtime: &dyn Runtime) -> Result<SensorStatus, runtime::Error> {
        let began_at = Instant::now();
        let alive = runtime.list().await?.into_iter().filter(|listed| listed.status != Status::Exited);
        let (of_tasks, own): (Vec<_>, Vec<_>) =
            alive.partition(|listed| listed.labels.contains_key(label::TASK));
        let sandboxed: BTreeSet<_> =
            own.iter().filter_map(|listed| listed.labels.get(label::SANDBOX)).collect();
        let mut reason = String::new();
        for listed in &of_tasks {
            let Some(key) = sensor::key(&listed.runtime_id) else { continue };
            if let Some(watched) = self.containers.lock().get_mut(&key) {
                watched.alive_at = Instant::now();
                let is_overdue = watched.started_at.is_some_and(|at| at.elapsed() > limits::WATCH_GRACE);
                if is_overdue && listed.status == Status::Running && !self.has_events.load(Relaxed) {
                    BLIND.clone_into(&mut reason);
                }
                continue;
            }
            if listed.labels.get(label::TASK).is_some_and(|task| sandboxed.contains(task)) {
                continue;
            }
            let Some(profile) = runtime.profile(&listed.runtime_id).await? else { continue };
            if let Err(error) = self.add(&mut self.containers.lock(), key, profile) {
                reason = format!("cannot watch a container: {}", chain(&error));
            }
        }
        let is_gone = |_: &u64, watched: &mut Watched| watched.alive_at + limits::WATCH_GRACE < began_at;
        self.containers.lock().extract_if(.., is_gone).for_each(|(key, _)| self.parts.maps.remove(key));
        Ok(SensorStatus {
            state: if reason.is_empty() { State::Running } else { State::Failed }.into(),
            reason,
            sandboxed_task_ids: sandboxed.into_iter().take(limits::REPORTED_SANDBOXES).cloned().collect(),
            lost_events: 0,
        })
    }

    fn add(
        &self,
        containers: &mut BTreeMap<u64, Watched>,
        key: u64,
        profile: Profile,
    ) -> Result<(), sensor::Error> {
        if containers.contains_key(&key) {
            return Ok(());
        }
        let started_at_ns = sensor::start_time_ns(&profile)?;
        self.parts.maps.add(key, started_at_ns, origin::hashed_part(&profile.health_check).len())?;
        let is_starting = Arc::new(AtomicBool::new(profile.pid.is_none()));
        let detector = Detector::new(self.parts.clone(), profile, started_at_ns, is_starting.clone());
        let (events, receiver) = mpsc::channel(limits::QUEUED_SENSOR_EVENTS);
        let token = self.scope.token().clone();
        self.scope.spawn("detector", OnError::Log, async move {
            token.run_until_cancelled(detector.run(receiver)).await;
            Ok::<(), Infallible>(())
        });
        containers.insert(key, Watched { events, is_starting, started_at: None, alive_at: Instant::now() });
        Ok(())
    }
}
