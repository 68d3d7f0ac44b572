//! Calls `describe` and `list` of each driver at intervals, and records what they show.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_driver::{Description, Driver, State as Power, feature};
use berth_model::autoscaling::machine::Phase;
use berth_model::autoscaling::plan::inventory::{self, Seen};
use berth_model::autoscaling::view::is_connected;
use berth_model::autoscaling::{self, Command, Shape};
use berth_model::core::time::Timestamp;
use tokio::time::{Instant, sleep};

use super::{PERIOD, Worker, failure};
use crate::api::error::Error;

const DESCRIBE_INTERVAL: Duration = Duration::from_secs(600);
/// Short enough for the two minutes of a Spot notice.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while a machine has not joined or its host is lost, and the first one after a failure.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// The longest interval of a driver that keeps failing.
const LONGEST_INTERVAL: Duration = Duration::from_secs(300);

fn seen(machine: &berth_driver::Machine) -> Seen {
    match (machine.state, &machine.notice) {
        (Power::Gone, _) => Seen::Gone,
        (Power::Stopping | Power::Stopped, _) => Seen::Stopped,
        (Power::Starting | Power::Running, None) => Seen::Alive,
        (Power::Starting | Power::Running, Some(notice)) => {
            Seen::Noticed(Timestamp::from_unix_ms(notice.deadline.saturating_mul(1000)))
        }
    }
}

/// A driver has an entry for each zone of a shape. The state has one for the shape.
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

impl Worker {
    pub(super) async fn watch(&self, driver: &Driver) {
        let (mut described_at, mut failures) = (None, 0_u32);
        loop {
            let began = Instant::now();
            match self.survey(driver, &mut described_at).await {
                Ok(true) => failures = 0,
                Ok(false) => failures += 1,
                Err(error) => {
                    tracing::debug!(%error, driver = driver.name(), "a machine driver's state was not recorded");
                    sleep(PERIOD).await;
                    continue;
                }
            }
            let backoff = SHORT_INTERVAL.saturating_mul(1 << failures.saturating_sub(1).min(16));
            sleep(backoff.min(LONGEST_INTERVAL)).await;
            while failures == 0 && began.elapsed() < LIST_INTERVAL && !self.is_in_doubt(driver) {
                sleep(PERIOD).await;
            }
        }
    }

    /// Removes the drivers that this controller does not have.
    pub(super) async fn forget_drivers(&self) {
        let known = self.shared.parts.consensus.view().asg().drivers.clone();
        for name in known.keys().filter(|name| self.drivers.get(name).is_none()).cloned().collect::<Vec<_>>()
        {
            tracing::info!(driver = name, "a machine driver is not configured on this leader");
            while self.commit(Command::RemoveDriver(name.clone()).into()).await.is_err() {
                sleep(PERIOD).await;
            }
        }
    }

    fn is_in_doubt(&self, driver: &Driver) -> bool {
        let whole = self.shared.parts.consensus.view();
        inventory::machines(&whole, driver.name()).any(|(view, machine)| {
            machine.is_active() && machine.phase >= Phase::Running && !is_connected(view, machine)
        })
    }

    /// One round of calls. Returns whether the driver worked.
    async fn survey(&self, driver: &Driver, described_at: &mut Option<Instant>) -> Result<bool, Error> {
        let whole = self.shared.parts.consensus.view();
        if whole.cluster_id().is_empty() || whole.level() < autoscaling::LEVEL {
            return Err(Error::Behind);
        }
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
        Ok(record.problem.is_none())
    }

    async fn record(&self, record: &autoscaling::Driver) -> Result<(), Error> {
        let known = self.shared.parts.consensus.view().asg().drivers.get(&record.name).cloned();
        if known.as_deref() != Some(record) {
            self.commit(Command::PutDriver(Box::new(record.clone())).into()).await?;
        }
        Ok(())
    }

    /// Acts on the driver's list, and updates the orphans. Returns what is wrong with the driver.
    async fn compare(
        &self,
        driver: &Driver,
        record: &mut autoscaling::Driver,
        installation: &str,
    ) -> Result<Option<String>, Error> {
        let (before, listed_at) = (self.shared.parts.consensus.view(), self.shared.now());
        let mut all = match driver.list(installation).await {
            Ok(all) => all,
            Err(error) => return Ok(Some(format!("list failed: {}", failure(&error).message))),
        };
        // A stale view must not make a new machine an orphan.
        let whole = self.shared.linearized_view(None).await?;
        let knows = |view: &berth_model::state::State, id: &str| {
            view.every_region().any(|region| region.asg().machine(id).is_some())
        };
        // Nor is a machine an orphan that was deleted during the call.
        all.retain(|it| {
            it.belongs_to(installation) && (knows(&whole, &it.token) || !knows(&before, &it.token))
        });
        let listed: BTreeMap<String, Seen> = all.iter().map(|it| (it.token.clone(), seen(it))).collect();
        let known = record.clone();
        let findings = inventory::compare(&whole, &known, &listed, listed_at);
        record.orphans = findings.orphans;
        for (region, machine) in findings.doubtful {
            let Some(id) = &machine.driver_id else { continue };
            let Ok(confirmed) = driver.get(id).await else { continue };
            let view = self.shared.parts.consensus.view().in_region(region.region());
            let Some(machine) = view.asg().machine(&machine.id) else { continue };
            if let Some(command) = inventory::observed(&view, machine, seen(&confirmed), self.shared.now()) {
                self.commit(view.addressed(command)).await?;
            }
        }
        for orphan in all.iter().filter(|it| findings.expired.contains(&it.token)) {
            tracing::info!(driver = driver.name(), machine = orphan.token, "deleting an orphaned machine");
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
