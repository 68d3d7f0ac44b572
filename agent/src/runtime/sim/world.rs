//! The state of a simulated runtime: its containers and their scheduled events.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::ecs::v1 as ecs;
use berth_types::core::port_range::PortRange;
use berth_types::ecs::task::step::Health;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::script::Script;
use crate::runtime::{Container, ContainerSpec, Error, Event, Status, label};

/// The labels by which the agent identifies its containers. Other labels are dropped to save memory.
const RETAINED_LABELS: [&str; 10] = [
    label::VOLUMES,
    label::CLUSTER,
    label::CONTAINER_NAME,
    label::TASK_ARN,
    label::FAMILY,
    label::REVISION,
    label::CONTAINER_INSTANCE,
    label::TASK,
    label::PAUSE,
    label::SANDBOX,
];
/// The first simulated dynamic port, as on a Linux host.
const FIRST_DYNAMIC_PORT: i32 = 49_153;
const DYNAMIC_PORTS: i32 = 16_000;

#[derive(Default)]
pub(super) struct World {
    pub(super) state: Mutex<State>,
    pub(super) changed: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) containers: HashMap<String, SimContainer>,
    pub(super) names: HashMap<String, String>,
    /// The task id of each task-scoped volume, by volume name.
    pub(super) volumes: BTreeMap<String, String>,
    /// The scheduled events, ordered by due time and then by insertion order.
    schedule: BTreeMap<(Instant, u64), ScheduledEvent>,
    scheduled: u64,
    next_port: i32,
    /// The number of starts that failed with a port conflict, by container name.
    port_conflicts: BTreeMap<Box<str>, u32>,
    pub(super) is_down: bool,
    pub(super) launches: u64,
}

pub(super) struct SimContainer {
    pub(super) labels: Box<[(&'static str, Box<str>)]>,
    pub(super) name: Box<str>,
    pub(super) script: Script,
    has_health_check: bool,
    ports: Box<[ecs::NetworkBinding]>,
    pub(super) status: Status,
    /// Incremented at each start, so that events scheduled for an earlier run are ignored.
    pub(super) run: u32,
    exit_code: Option<i32>,
    out_of_memory: bool,
    health: Health,
    started_at_ms: Option<i64>,
    finished_at_ms: Option<i64>,
    pub(super) stop_timeout: Duration,
}

#[derive(Clone, Debug)]
struct ScheduledEvent {
    runtime_id: String,
    pub(super) run: u32,
    kind: Kind,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Exit {
        code: i32,
        out_of_memory: bool,
    },
    Health(Health),
    /// The container is already marked as exited, and only its exit event remains to be delivered.
    NotifyExit {
        code: i32,
    },
}

// === impl World ===

impl World {
    pub(super) async fn next_event(&self, clock: &Clock) -> Event {
        loop {
            let changed = self.changed.notified();
            let due = {
                let mut state = self.state.lock();
                match state.due(clock.unix_ms()) {
                    Ok(event) => return event,
                    Err(next) => next,
                }
            };
            match due {
                Some(due) => {
                    // Both branches are cancel-safe: scheduled events stay in the list.
                    tokio::select! {
                        () = tokio::time::sleep_until(due) => {}
                        () = changed => {}
                    }
                }
                None => changed.await,
            }
        }
    }
}

// === impl State ===

impl State {
    pub(super) fn find(&self, runtime_id: &str) -> Result<&SimContainer, Error> {
        self.containers
            .get(runtime_id)
            .ok_or_else(|| Error::NotFound(format!("No such container: {runtime_id}")))
    }

    pub(super) fn simulate(&mut self, container_spec: &ContainerSpec, script: Script) -> SimContainer {
        let label =
            |key: &'static str| container_spec.labels.get(key).map(|value| (key, value.as_str().into()));
        let ports = match container_spec.network_mode {
            ecs::NetworkMode::Bridge => {
                container_spec.definition.port_mappings.iter().map(|mapping| self.publish(mapping)).collect()
            }
            _ => Box::default(),
        };
        SimContainer {
            labels: RETAINED_LABELS.into_iter().filter_map(label).collect(),
            name: container_spec.name.as_str().into(),
            script,
            has_health_check: container_spec.definition.health_check.is_some(),
            ports,
            status: Status::Created,
            run: 0,
            exit_code: None,
            out_of_memory: false,
            health: Health::Unknown,
            started_at_ms: None,
            finished_at_ms: None,
            stop_timeout: container_spec.stop_timeout,
        }
    }

    fn publish(&mut self, mapping: &ecs::PortMapping) -> ecs::NetworkBinding {
        let inside =
            mapping.container_port_range.as_deref().and_then(|range| range.parse::<PortRange>().ok());
        let further = inside.map_or(0, |range| i32::from(range.extra_ports()));
        let host_port = match mapping.host_port() {
            0 => {
                // Wrap around at the end of the dynamic port range.
                let next = self.next_port + 1;
                let next = if next + further < DYNAMIC_PORTS { next } else { 0 };
                self.next_port = next + further;
                FIRST_DYNAMIC_PORT + next
            }
            port => port,
        };
        let host =
            inside.and_then(|inside| PortRange::new(u16::try_from(host_port).ok()?, inside.extra_ports()));
        let protocol = match mapping.protocol() {
            ecs::TransportProtocol::Unspecified => ecs::TransportProtocol::Tcp,
            protocol => protocol,
        };
        ecs::NetworkBinding {
            bind_ip: Some("0.0.0.0".to_owned()),
            container_port: mapping.container_port,
            host_port: host.is_none().then_some(host_port),
            protocol: Some(protocol.into()),
            container_port_range: inside.map(|range| range.to_string()),
            host_port_range: host.map(|range| range.to_string()),
        }
    }

    pub(super) fn start(&mut self, runtime_id: &str, now_ms: i64) -> Result<(), Error> {
        let found = self.find(runtime_id)?;
        let (script, name) = (found.script, found.name.clone());
        if script.ports_taken > 0 {
            let refused = self.port_conflicts.entry(name).or_default();
            if *refused < script.ports_taken {
                *refused += 1;
                return Err(Error::PortTaken("scripted failure".to_owned()));
            }
        }
        if script.start_fails {
            return Err(Error::Rejected("scripted failure".to_owned()));
        }
        let Some(container) = self.containers.get_mut(runtime_id) else { return Ok(()) };
        if container.status == Status::Running {
            return Ok(());
        }
        container.status = Status::Running;
        container.run += 1;
        container.exit_code = None;
        container.health = Health::Unknown;
        container.started_at_ms = Some(now_ms);
        let (run, has_health_check) = (container.run, container.has_health_check);
        if let Some((after, code)) = script.exit {
            self.schedule(after, runtime_id, run, Kind::Exit { code, out_of_memory: script.out_of_memory });
        }
        if has_health_check {
            self.schedule(script.health_latency, runtime_id, run, Kind::Health(script.health));
        }
        Ok(())
    }

    fn schedule(&mut self, after: Duration, runtime_id: &str, run: u32, kind: Kind) {
        self.scheduled += 1;
        let happening = ScheduledEvent { runtime_id: runtime_id.to_owned(), run, kind };
        self.schedule.insert((Instant::now() + after, self.scheduled), happening);
    }

    pub(super) fn notify_exit(&mut self, runtime_id: &str, code: i32) {
        let run = self.containers.get(runtime_id).map_or(0, |container| container.run);
        self.schedule(Duration::ZERO, runtime_id, run, Kind::NotifyExit { code });
    }

    pub(super) fn end(&mut self, runtime_id: &str, code: i32, out_of_memory: bool, now_ms: i64) -> bool {
        let Some(container) = self.containers.get_mut(runtime_id) else { return false };
        if container.status != Status::Running {
            return false;
        }
        container.status = Status::Exited;
        container.exit_code = Some(code);
        container.out_of_memory = out_of_memory;
        container.finished_at_ms = Some(now_ms);
        true
    }

    /// Takes the next event that is due. If none is due, returns `Err` with the time of the next scheduled event, if
    /// there is one.
    fn due(&mut self, now_ms: i64) -> Result<Event, Option<Instant>> {
        loop {
            let Some(entry) = self.schedule.first_entry() else { return Err(None) };
            if self.is_down || entry.key().0 > Instant::now() {
                return Err((!self.is_down).then_some(entry.key().0));
            }
            let happening = entry.remove();
            let is_void =
                self.containers.get(&happening.runtime_id).is_none_or(|found| found.run != happening.run);
            if is_void {
                continue;
            }
            if let Some(event) = self.fire(happening, now_ms) {
                return Ok(event);
            }
        }
    }

    fn fire(&mut self, scheduled_event: ScheduledEvent, now_ms: i64) -> Option<Event> {
        let ScheduledEvent { runtime_id, kind, .. } = scheduled_event;
        match kind {
            Kind::Exit { code, out_of_memory } => {
                let has_ended = self.end(&runtime_id, code, out_of_memory, now_ms);
                has_ended.then_some(Event::Exited { runtime_id, exit_code: code, at_ms: now_ms })
            }
            Kind::NotifyExit { code } => Some(Event::Exited { runtime_id, exit_code: code, at_ms: now_ms }),
            Kind::Health(health) => {
                let container = self.containers.get_mut(&runtime_id)?;
                container.health = health;
                (container.status == Status::Running).then_some(Event::Health { runtime_id, health })
            }
        }
    }
}

// === impl SimContainer ===

impl SimContainer {
    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        self.labels.iter().map(|(key, value)| ((*key).to_owned(), value.to_string())).collect()
    }

    /// Returns resource usage in Docker's format, or `None` unless the container is running and its script has a `cpu`
    /// part.
    pub(super) fn stats(&self, now_ms: i64) -> Option<serde_json::Value> {
        let ran_ms = u64::try_from(now_ms - self.started_at_ms?).ok()?;
        let is_told = self.script.cpu_percent > 0 && self.finished_at_ms.is_none();
        let cpu_ns = ran_ms * 10_000 * u64::from(self.script.cpu_percent);
        is_told.then(|| {
            serde_json::json!({
                "cpu_stats": {"cpu_usage": {"total_usage": cpu_ns}},
                "memory_stats": {"usage": 16 << 20},
                "networks": {"eth0": {"rx_bytes": ran_ms, "tx_bytes": 2 * ran_ms}},
            })
        })
    }

    pub(super) fn describe(&self, runtime_id: &str) -> Container {
        Container {
            runtime_id: runtime_id.to_owned(),
            labels: self.labels(),
            status: self.status,
            exit_code: self.exit_code,
            out_of_memory: self.out_of_memory,
            eviction: None,
            health: self.health,
            started_at_ms: self.started_at_ms,
            finished_at_ms: self.finished_at_ms,
            network_bindings: self.ports.to_vec(),
            pid: None,
        }
    }
}
