//! Diskless stores for the agent's task ledger, which let one process run thousands of simulated agents cheaply.
//!
//! [`NullStore`] stores nothing. Records are only useful if their containers outlive the process, and simulated
//! containers do not. [`MemoryStore`] holds everything in memory, for tests that restart an agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use berth_proto::agent::v1 as wire;
use parking_lot::Mutex;

use super::{Error, LogProgress, PulledImage, Store, StoredRecords};

/// A backend for the agent's on-disk task store that discards every write.
#[derive(Debug, Default)]
pub struct NullStore;

/// Stores the agent's task records in memory. Clones share the records, which last until the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    proof: String,
    generation: u64,
    tasks: BTreeMap<String, wire::ManifestTask>,
    reports: BTreeMap<String, wire::TaskReport>,
    images: BTreeMap<String, PulledImage>,
    pulled_ids: BTreeMap<String, String>,
    controllers: Vec<String>,
    quarantined: Vec<String>,
    logs: BTreeMap<String, LogProgress>,
}

// === impl NullStore ===

#[async_trait]
impl Store for NullStore {
    fn load(&self) -> Result<StoredRecords, Error> {
        Ok(StoredRecords::default())
    }

    async fn put_proof(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn put_manifest(&self, _: u64, _: Vec<wire::ManifestTask>, _: Vec<String>) -> Result<(), Error> {
        Ok(())
    }

    async fn put_reports(&self, _: Vec<Arc<wire::TaskReport>>) -> Result<(), Error> {
        Ok(())
    }

    async fn remove_reports(&self, _: Vec<String>) -> Result<(), Error> {
        Ok(())
    }

    async fn put_image(&self, _: PulledImage) -> Result<(), Error> {
        Ok(())
    }

    async fn remove_image(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn put_pulled_id(&self, _: &str, _: Option<&str>) -> Result<(), Error> {
        Ok(())
    }

    async fn put_quarantined(&self, _: Vec<String>) -> Result<(), Error> {
        Ok(())
    }

    async fn put_controllers(&self, _: Vec<String>) -> Result<(), Error> {
        Ok(())
    }

    async fn put_logs(&self, _: Vec<LogProgress>, _: Vec<LogProgress>) -> Result<(), Error> {
        Ok(())
    }
}

// === impl MemoryStore ===

#[async_trait]
impl Store for MemoryStore {
    fn load(&self) -> Result<StoredRecords, Error> {
        let records = self.records.lock();
        Ok(StoredRecords {
            proof: records.proof.clone(),
            generation: records.generation,
            tasks: records.tasks.values().cloned().collect(),
            reports: records.reports.values().cloned().collect(),
            images: records.images.values().cloned().collect(),
            pulled_ids: records.pulled_ids.clone(),
            controllers: records.controllers.clone(),
            quarantined: records.quarantined.clone(),
            logs: records.logs.values().cloned().collect(),
        })
    }

    async fn put_proof(&self, proof: &str) -> Result<(), Error> {
        proof.clone_into(&mut self.records.lock().proof);
        Ok(())
    }

    async fn put_manifest(
        &self,
        generation: u64,
        changed: Vec<wire::ManifestTask>,
        removed: Vec<String>,
    ) -> Result<(), Error> {
        let mut records = self.records.lock();
        records.generation = generation;
        records.tasks.retain(|id, _| !removed.contains(id));
        records.tasks.extend(changed.into_iter().map(|task| (task.task_id.clone(), task)));
        Ok(())
    }

    async fn put_reports(&self, reports: Vec<Arc<wire::TaskReport>>) -> Result<(), Error> {
        let reports = reports.into_iter().map(|report| (report.task_id.clone(), (*report).clone()));
        self.records.lock().reports.extend(reports);
        Ok(())
    }

    async fn remove_reports(&self, task_ids: Vec<String>) -> Result<(), Error> {
        self.records.lock().reports.retain(|id, _| !task_ids.contains(id));
        Ok(())
    }

    async fn put_image(&self, image: PulledImage) -> Result<(), Error> {
        self.records.lock().images.insert(image.reference.clone(), image);
        Ok(())
    }

    async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        self.records.lock().images.remove(reference);
        Ok(())
    }

    async fn put_pulled_id(&self, reference: &str, id: Option<&str>) -> Result<(), Error> {
        let ids = &mut self.records.lock().pulled_ids;
        match id {
            Some(id) => ids.insert(reference.to_owned(), id.to_owned()),
            None => ids.remove(reference),
        };
        Ok(())
    }

    async fn put_quarantined(&self, task_ids: Vec<String>) -> Result<(), Error> {
        self.records.lock().quarantined = task_ids;
        Ok(())
    }

    async fn put_controllers(&self, addresses: Vec<String>) -> Result<(), Error> {
        self.records.lock().controllers = addresses;
        Ok(())
    }

    async fn put_logs(&self, changed: Vec<LogProgress>, gone: Vec<LogProgress>) -> Result<(), Error> {
        let mut records = self.records.lock();
        gone.iter().for_each(|progress| drop(records.logs.remove(&progress.key())));
        records.logs.extend(changed.into_iter().map(|progress| (progress.key(), progress)));
        Ok(())
    }
}
