//! The ledger is the agent's durable state: the instance's identity, the last accepted manifest, and the latest report
//! of every task.
//!
//! Invariants:
//! * A manifest is validated ([`rules`]) and written to disk before any other component sees it.
//! * A report is on disk before it is sent, so a version number is never reused for different content, and a task that
//!   was reported as stopped is never launched again.
//! * A crash only loses changes that were never reported. They are recovered from the runtime's list of containers and
//!   their labels.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use berth_process::entropy::Entropy;
use berth_process::token::proof::Proof;
use berth_proto::agent::v1 as wire;
use parking_lot::Mutex;

use crate::definition::Interner;
use crate::limits::CACHED_PULL_RESULTS;
use crate::manifest::DesiredSet;

pub mod disk;
pub mod memory;
pub mod repair;
mod reserve;
pub mod rules;

use rules::Decision;

/// A storage failure of the agent's on-disk task ledger. An agent must not act without its ledger.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("open the ledger at {path}")]
    Open {
        path: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error(
        "this host's identity is lost, because the ledger and {path} are both damaged or missing. Restore that file from a \
         backup of the host, or follow \"A lost identity\" in the manual's reference/files.md"
    )]
    IdentityLost { path: String },
    #[error("read {what} from the ledger")]
    Read {
        /// The kind of record that could not be read from the agent's task ledger.
        what: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("write {what} to the ledger")]
    Write {
        /// The kind of record that could not be written to the agent's on-disk task store.
        what: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// An image that this agent itself pulled to the host, and may therefore remove.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PulledImage {
    /// The image reference, as the task definition writes it.
    pub reference: String,
    /// When the image was first pulled.
    pub pulled_at_ms: i64,
    /// When a task last used the image.
    pub used_at_ms: i64,
}

/// A destination of container logs. Shipping progress is tracked separately for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum LogDestination {
    /// The log archive on the controllers.
    #[default]
    Archive,
    /// An external OpenTelemetry collector.
    Collector,
}

/// The position up to which a container's log has been shipped to one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LogProgress {
    /// The container's id in the container runtime.
    pub runtime_id: String,
    #[serde(default)]
    pub destination: LogDestination,
    /// The timestamp of the last delivered log event, in nanoseconds since the Unix epoch.
    pub position_ns: i64,
    /// Whether the container has exited and all its log events were shipped.
    pub is_done: bool,
}

/// The records that the agent loads from its durable task store at startup.
#[derive(Debug, Default)]
pub struct StoredRecords {
    /// The secret that proves the instance's identity. Empty before the agent's first start.
    pub proof: String,
    /// The generation of the last accepted manifest.
    pub generation: u64,
    /// The tasks of the manifest.
    pub tasks: Vec<wire::ManifestTask>,
    /// The ids of the manifest's quarantined tasks.
    pub quarantined: Vec<String>,
    /// The latest report of every task that the agent still tracks.
    pub reports: Vec<wire::TaskReport>,
    /// Images that the agent pulled.
    pub images: Vec<PulledImage>,
    /// The id of the image that the latest pull of each tag brought. Unlike `images`, this includes tags that the host
    /// already had, which the agent must not remove.
    pub pulled_ids: BTreeMap<String, String>,
    /// The controller addresses that a controller last sent.
    pub controllers: Vec<String>,
    /// The shipping progress of each container's log.
    pub logs: Vec<LogProgress>,
}

/// The storage backend of the agent's task ledger. A write method returns only once its change would survive a power
/// loss.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Returns whether there is enough disk space for the records of new tasks.
    fn has_disk_space(&self) -> bool {
        true
    }
    /// Reads all records.
    fn load(&self) -> Result<StoredRecords, Error>;
    /// Stores the secret from which the instance id is derived.
    async fn put_proof(&self, proof: &str) -> Result<(), Error>;
    /// Atomically updates the manifest's tasks and generation.
    async fn put_manifest(
        &self,
        generation: u64,
        changed: Vec<wire::ManifestTask>,
        removed: Vec<String>,
    ) -> Result<(), Error>;
    /// Stores the ids of the quarantined tasks.
    async fn put_quarantined(&self, task_ids: Vec<String>) -> Result<(), Error>;
    /// Stores the latest reports of tasks.
    async fn put_reports(&self, reports: Vec<Arc<wire::TaskReport>>) -> Result<(), Error>;
    /// Removes the reports of these tasks.
    async fn remove_reports(&self, task_ids: Vec<String>) -> Result<(), Error>;
    /// Stores the record of a pulled image.
    async fn put_image(&self, image: PulledImage) -> Result<(), Error>;
    /// Removes the record of a pulled image.
    async fn remove_image(&self, reference: &str) -> Result<(), Error>;
    /// Stores the id of the image that a pull brought, or removes it.
    async fn put_pulled_id(&self, reference: &str, id: Option<&str>) -> Result<(), Error>;
    /// Stores the controller addresses.
    async fn put_controllers(&self, addresses: Vec<String>) -> Result<(), Error>;
    /// Stores the log shipping positions in `changed`, and removes those in `gone`, whose containers were deleted.
    async fn put_logs(&self, changed: Vec<LogProgress>, gone: Vec<LogProgress>) -> Result<(), Error>;
}

/// The durable state of one instance: its identity, its manifest and its task reports.
pub struct Ledger {
    instance_id: String,
    proof: Proof,
    interner: Arc<Interner>,
    store: Box<dyn Store>,
    manifest: Mutex<Arc<DesiredSet>>,
    quarantined: Mutex<Vec<String>>,
    pulled_ids: Mutex<BTreeMap<String, String>>,
}

/// The records of the agent's previous run, as loaded from its task ledger at startup.
#[derive(Debug, Default)]
pub struct RestoredRecords {
    /// The latest report of every task that the agent still tracks.
    pub reports: Vec<wire::TaskReport>,
    /// Images that the agent pulled.
    pub images: Vec<PulledImage>,
    /// The controller addresses that a controller last sent.
    pub controllers: Vec<String>,
    /// The shipping progress of each container's log.
    pub logs: Vec<LogProgress>,
}

/// The result of offering a new manifest (list of desired tasks) to the agent's durable task store.
#[derive(Debug)]
pub struct Verdict {
    /// The reply to send to the controller.
    pub reply: wire::ManifestReply,
    /// The tasks that the agent must run, or `None` if the controller's manifest was not accepted.
    pub set: Option<Arc<DesiredSet>>,
}

// === impl LogProgress ===

impl LogProgress {
    /// Returns the key under which this record is stored.
    fn key(&self) -> String {
        match self.destination {
            LogDestination::Archive => self.runtime_id.clone(),
            LogDestination::Collector => format!("collector/{}", self.runtime_id),
        }
    }
}

// === impl Ledger ===

impl Ledger {
    /// Opens the agent's durable task store, and generates the instance's identity on the first start.
    pub async fn open(
        store: Box<dyn Store>,
        interner: Arc<Interner>,
        entropy: &Entropy,
    ) -> Result<(Self, RestoredRecords), Error> {
        let stored = store.load()?;
        let proof = match stored.proof {
            text if !text.is_empty() => Proof::from_text(text),
            _ => {
                let proof = Proof::new(entropy);
                store.put_proof(proof.text()).await?;
                proof
            }
        };
        let instance_id = proof.id();
        let manifest =
            wire::Manifest { generation: stored.generation, tasks: stored.tasks, ..Default::default() };
        let set = DesiredSet::from_message(manifest, &interner);
        let ledger = Self {
            instance_id,
            proof,
            interner,
            store,
            manifest: Mutex::new(Arc::new(set)),
            quarantined: Mutex::new(stored.quarantined),
            pulled_ids: Mutex::new(stored.pulled_ids),
        };
        let StoredRecords { reports, images, controllers, logs, .. } = stored;
        Ok((ledger, RestoredRecords { reports, images, controllers, logs }))
    }

    /// Returns the container instance id, which never changes.
    #[must_use]
    pub fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Returns the secret that proves the instance's identity to the controllers.
    #[must_use]
    pub fn proof(&self) -> &Proof {
        &self.proof
    }

    /// Returns whether there is enough disk space for the records of new tasks.
    #[must_use]
    pub fn has_disk_space(&self) -> bool {
        self.store.has_disk_space()
    }

    /// Returns the last accepted manifest.
    #[must_use]
    pub fn manifest(&self) -> Arc<DesiredSet> {
        self.manifest.lock().clone()
    }

    /// Returns the ids of the tasks that are killed instead of stopped, and whose containers are kept.
    #[must_use]
    pub fn quarantined(&self) -> Vec<String> {
        self.quarantined.lock().clone()
    }

    /// Validates a full manifest, and stores it if it is accepted.
    pub async fn accept(&self, manifest: wire::Manifest) -> Result<Verdict, Error> {
        let (generation, quarantined) = (manifest.generation, manifest.quarantined_task_ids.clone());
        let judgement = rules::evaluate(&self.manifest(), manifest, &self.interner);
        self.apply_decision(generation, judgement, quarantined).await
    }

    /// Validates a manifest delta, and stores the resulting manifest if it is accepted.
    pub async fn accept_delta(&self, delta: wire::ManifestDelta) -> Result<Verdict, Error> {
        let (generation, quarantined) = (delta.to_generation, delta.quarantined_task_ids.clone());
        let judgement = rules::evaluate_delta(&self.manifest(), delta, &self.interner);
        self.apply_decision(generation, judgement, quarantined).await
    }

    /// Stores task reports. Call this before sending them.
    pub async fn record(&self, reports: Vec<Arc<wire::TaskReport>>) -> Result<(), Error> {
        self.store.put_reports(reports).await
    }

    /// Removes the reports of tasks that have stopped and left the manifest, once a controller has acknowledged those
    /// reports.
    pub async fn forget(&self, task_ids: Vec<String>) -> Result<(), Error> {
        self.store.remove_reports(task_ids).await
    }

    /// Stores the record of a pulled image.
    pub async fn record_image(&self, image: PulledImage) -> Result<(), Error> {
        self.store.put_image(image).await
    }

    /// Removes the record of a pulled image.
    pub async fn forget_image(&self, reference: &str) -> Result<(), Error> {
        let had_id = self.pulled_ids.lock().remove(reference).is_some();
        if had_id {
            self.store.put_pulled_id(reference, None).await?;
        }
        self.store.remove_image(reference).await
    }

    /// Returns the id of the image that the latest pull of this tag brought.
    #[must_use]
    pub fn pulled_id(&self, reference: &str) -> Option<String> {
        Some(self.pulled_ids.lock().get(reference)?.split('@').next()?.to_owned())
    }

    /// Returns the digest that the registry had for this tag at its latest pull. Earlier versions did not record it.
    #[must_use]
    pub fn pulled_digest(&self, reference: &str) -> Option<String> {
        Some(self.pulled_ids.lock().get(reference)?.split_once('@')?.1.to_owned())
    }

    /// Stores what a pull of this tag brought, as `ID[@DIGEST]`. At the limit, it replaces the record of another tag.
    pub async fn record_pulled_id(
        &self,
        reference: &str,
        id: &str,
        digest: Option<&str>,
    ) -> Result<(), Error> {
        let id = &*digest.map_or_else(|| id.to_owned(), |digest| format!("{id}@{digest}"));
        let replaced = {
            let mut ids = self.pulled_ids.lock();
            let is_full = ids.len() >= CACHED_PULL_RESULTS && !ids.contains_key(reference);
            let replaced = if is_full { ids.pop_first() } else { None };
            if ids.insert(reference.to_owned(), id.to_owned()).as_deref() == Some(id) {
                return Ok(());
            }
            replaced
        };
        if let Some((other, _)) = replaced {
            self.store.put_pulled_id(&other, None).await?;
        }
        self.store.put_pulled_id(reference, Some(id)).await
    }

    /// Stores the controller addresses.
    pub async fn record_controllers(&self, addresses: Vec<String>) -> Result<(), Error> {
        self.store.put_controllers(addresses).await
    }

    /// Stores the log shipping positions in `changed`, and removes those in `gone`, whose containers were deleted.
    pub async fn record_logs(&self, changed: Vec<LogProgress>, gone: Vec<LogProgress>) -> Result<(), Error> {
        self.store.put_logs(changed, gone).await
    }

    async fn apply_decision(
        &self,
        generation: u64,
        decision: Decision,
        quarantined: Vec<String>,
    ) -> Result<Verdict, Error> {
        if matches!(decision, Decision::Accepted { .. } | Decision::Unchanged)
            && quarantined != self.quarantined()
        {
            self.store.put_quarantined(quarantined.clone()).await?;
            *self.quarantined.lock() = quarantined;
        }
        let (verdict, reason, set) = match decision {
            Decision::Accepted { set, changed, removed } => {
                self.store.put_manifest(generation, changed, removed).await?;
                let set = Arc::new(set);
                *self.manifest.lock() = set.clone();
                (wire::manifest_reply::Verdict::Accepted, String::new(), Some(set))
            }
            // Pass the task manifest to the task engine even though it is a repeat. The engine then asks the controller
            // again whether to stop tasks that are not in the manifest, in case its earlier request was lost.
            Decision::Unchanged => {
                (wire::manifest_reply::Verdict::Accepted, String::new(), Some(self.manifest()))
            }
            Decision::Rejected(reason) => (wire::manifest_reply::Verdict::Refused, reason, None),
            Decision::Gap(reason) => (wire::manifest_reply::Verdict::Gap, reason, None),
        };
        Ok(Verdict { reply: wire::ManifestReply { generation, verdict: verdict.into(), reason }, set })
    }
}

#[cfg(test)]
mod tests;
