//! Calls `describe` and `list` on each machine driver periodically, and records the results.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_driver::{Description, Driver, State as Power, feature};
use berth_planners::autoscaling::inventory::{self, ReportedState};
use berth_state::autoscaling::view::is_connected;
use berth_state::state::View;
use berth_types::autoscaling::machine::Phase;
use berth_types::autoscaling::{self, Command, Shape};
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{DriverCalls, PERIOD, failure};
use crate::api::error::Error;
use crate::background;
use crate::background::{Job, Outcome, Settings, Worker};

const DESCRIBE_INTERVAL: Duration = Duration::from_secs(600);
/// The interval between `list` calls. It is short enough for the two minutes of a Spot interruption notice.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// The `list` interval while a machine has not joined or its host is lost. Also the first retry delay after a failure.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum retry delay for a driver that keeps failing.
const MAX_INTERVAL: Duration = Duration::from_secs(300);

/// The job that polls each machine driver for its machine types, images and machines.
pub(crate) struct Catalogs {
    calls: DriverCalls,
    /// The times of the last calls, by driver name.
    last_calls: Mutex<BTreeMap<String, LastCalls>>,
}

/// The times of the last `describe` and `list` calls to a driver.
struct LastCalls {
    described_at: Option<Instant>,
    /// The time of the last `list` call, or `None` if the last poll of the driver failed.
    listed_at: Option<Instant>,
}

fn observed_state(machine: &berth_driver::Machine) -> ReportedState {
    match (machine.state, &machine.notice) {
        (Power::Gone, _) => ReportedState::Gone,
        (Power::Stopping | Power::Stopped, _) => ReportedState::Stopped,
        (Power::Starting | Power::Running, None) => ReportedState::Alive,
        (Power::Starting | Power::Running, Some(notice)) => {
            ReportedState::Interrupting(Timestamp::from_unix_ms(notice.deadline.saturating_mul(1000)))
        }
    }
}

/// Merges a driver's entries, one for each machine type and zone, into one `Shape` for each machine type.
fn shapes(description: &Description) -> Vec<Shape> {
    let mut shapes: Vec<Shape> = Vec::new();
    for entry in &description.shapes {
        if let Some(known) = shapes.iter_mut().find(|known| known.name == entry.name) {
            match &entry.zone {
                Some(zone) if !known.zones.is_empty() => known.zones.push(zone.clone()),
                Some(_) | None => known.zones.clear(),
            }
            known.max = known.max.zip(entry.max).map(|(one, other)| one.saturating_add(other));
            continue;
        }
        shapes.push(Shape {
            name: entry.name.clone(),
            cpu_units: (entry.cpu * 1024.0).round() as u32,
            memory_mib: entry.mem_mib,
            disk_gib: entry.disk_gib,
            gpus: entry.gpus,
            architecture: entry.arch.clone(),
            zones: entry.zone.iter().cloned().collect(),
            price: entry.price,
            max: entry.max,
        });
    }
    shapes
}

// === impl Catalogs ===

impl Worker for Catalogs {
    type Key = String;

    fn new(job: &Job) -> Self {
        Self { calls: DriverCalls::new(job), last_calls: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        let (timeout, backoff) = (self.calls.round_timeout(), (SHORT_INTERVAL, MAX_INTERVAL));
        Settings { concurrency: usize::MAX, timeout, backoff, ..Settings::new("machine-driver", PERIOD) }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<String> {
        if view.cluster_id().is_empty() || view.level() < autoscaling::LEVEL {
            return Vec::new();
        }
        let drivers = &self.calls.drivers;
        let due = drivers.iter().filter(|driver| self.is_due(driver)).map(|driver| driver.name().to_owned());
        due.chain(view.asg().drivers.keys().filter(|name| drivers.get(name).is_none()).cloned()).collect()
    }

    async fn round(&self, name: String, _: Timestamp) -> Outcome {
        let not_recorded =
            |error| Outcome::failed(format!("cannot record the driver: {error}")).wake_in(PERIOD);
        let Some(driver) = self.calls.drivers.get(&name) else {
            tracing::info!(driver = name, "a machine driver is not configured on this leader");
            let removed = self.calls.commit(Command::RemoveDriver(name).into()).await;
            return removed.map_or_else(not_recorded, |_| Outcome::done(1, "removed the driver"));
        };
        if !self.is_due(driver) {
            return Outcome::quiescent("listed the machines");
        }
        let mut described_at = self.last_calls.lock().get(&name).and_then(|last| last.described_at);
        let began = Instant::now();
        let result = self.calls.poll_driver(driver, &mut described_at).await;
        let listed_at = matches!(result, Ok(None)).then_some(began);
        self.last_calls.lock().insert(name, LastCalls { described_at, listed_at });
        match result {
            Ok(None) => Outcome::quiescent("listed the machines").not_before(SHORT_INTERVAL),
            Ok(Some(problem)) => Outcome::failed(problem),
            Err(error) => not_recorded(error),
        }
    }
}

impl Catalogs {
    fn is_due(&self, driver: &Driver) -> bool {
        let listed_at = self.last_calls.lock().get(driver.name()).and_then(|last| last.listed_at);
        listed_at.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) || self.calls.is_in_doubt(driver)
    }
}

// === impl DriverCalls ===

impl DriverCalls {
    fn is_in_doubt(&self, driver: &Driver) -> bool {
        let whole = self.shared.parts.consensus.view();
        inventory::machines(&whole, driver.name()).any(|(view, machine)| {
            machine.is_active() && machine.phase >= Phase::Running && !is_connected(view, machine)
        })
    }

    /// Calls `describe` if it is due, and then `list`. Returns the driver's problem, if any.
    async fn poll_driver(
        &self,
        driver: &Driver,
        described_at: &mut Option<Instant>,
    ) -> Result<Option<String>, Error> {
        let whole = self.shared.parts.consensus.view();
        let known = whole.asg().drivers.get(driver.name()).map(|known| (**known).clone());
        let mut record = autoscaling::Driver {
            name: driver.name().to_owned(),
            kind: driver.kind().to_owned(),
            is_default: driver.is_default(),
            instance_types: driver.instance_types().clone(),
            ..known.unwrap_or_default()
        };
        let mut problem = None;
        if described_at.is_none_or(|at| at.elapsed() >= DESCRIBE_INTERVAL) {
            match driver.describe().await {
                Ok(description) => {
                    (record.shapes, record.runs_user_data) =
                        (shapes(&description), description.has(feature::USER_DATA));
                    record.images = description.images;
                    self.record(&record).await?;
                    *described_at = Some(Instant::now());
                }
                Err(error) => problem = Some(format!("describe failed: {}", failure(&error).message)),
            }
        }
        let listed = Box::pin(self.compare(driver, &mut record, whole.cluster_id())).await?;
        record.problem = problem.or(listed);
        self.record(&record).await?;
        Ok(record.problem)
    }

    async fn record(&self, record: &autoscaling::Driver) -> Result<(), Error> {
        let known = self.shared.parts.consensus.view().asg().drivers.get(&record.name).cloned();
        if known.as_deref() != Some(record) {
            self.commit(Command::PutDriver(Box::new(record.clone())).into()).await?;
        }
        Ok(())
    }

    /// Compares the driver's machine list with the state, and records the differences. Deletes orphans (machines that
    /// are not in the state) once they expire. Returns the driver's problem, if any.
    async fn compare(
        &self,
        driver: &Driver,
        record: &mut autoscaling::Driver,
        installation: &str,
    ) -> Result<Option<String>, Error> {
        let (before, listed_at) = (self.shared.parts.consensus.view(), self.now());
        let mut all = match driver.list(installation).await {
            Ok(all) => all,
            Err(error) => return Ok(Some(format!("list failed: {}", failure(&error).message))),
        };
        // Read a current view, because a new machine would be missing from a stale view and look like an orphan.
        let whole = self.shared.installation().await?;
        let knows = |view: &berth_state::state::Installation, id: &str| {
            view.every_region().any(|region| region.asg().machine(id).is_some())
        };
        // Do not treat a machine as an orphan if it was deleted from the state during the `list` call.
        all.retain(|it| {
            it.belongs_to(installation) && (knows(&whole, &it.token) || !knows(&before, &it.token))
        });
        let listed: BTreeMap<String, ReportedState> =
            all.iter().map(|it| (it.token.clone(), observed_state(it))).collect();
        let known = record.clone();
        let findings = inventory::compare(&whole, &known, &listed, listed_at);
        record.orphans = findings.orphans;
        for (region, machine) in findings.unconfirmed {
            let Some(id) = &machine.driver_id else { continue };
            background::progress();
            let Ok(confirmed) = driver.get(id).await else { continue };
            let view = self.shared.parts.consensus.view().in_region(region.region());
            let Some(machine) = view.asg().machine(&machine.id) else { continue };
            if let Some(command) = inventory::observed(&view, machine, observed_state(&confirmed), self.now())
            {
                self.commit(view.addressed(command)).await?;
            }
        }
        for orphan in all.iter().filter(|it| findings.expired.contains(&it.token)) {
            tracing::info!(driver = driver.name(), machine = orphan.token, "deleting an orphaned machine");
            background::progress();
            if let Err(error) = driver.delete(Some(&orphan.id), &orphan.token).await {
                return Ok(Some(format!(
                    "orphan {} cannot be deleted: {}",
                    orphan.token,
                    failure(&error).message
                )));
            }
        }
        Ok(findings.problem)
    }
}
