//! The queue of audit events, and the task that writes them to the archive.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::peer::v1::{LogEvent, StoreLogsRequest};
use berth_types::core::arn::{Scope, uuid};
use berth_types::logs::Position;
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use prost::Message as _;
use serde_json::json;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};
use tonic::transport::server::TcpConnectInfo;

use super::super::auth::Principal;
use super::super::edge::RequestId;
use super::activity::{Activities, Entry};
use super::event::{Call, Failure, Subject, is_internal, last_segment, principal_name};
use super::limits::{
    BATCH_BYTES, CONCURRENT_WRITES, FLUSH_TIMEOUT, PRINCIPAL_RATES, QUEUE_BYTES, SUMMARY_PERIOD,
    UNAUTHENTICATED_RATES, WRITE_PERIOD,
};
use super::operation::Kind;
use super::source::{self, Source};
use super::throttle::Throttle;
use super::{operation, resource};
use crate::store::audit::{EVENTS, event_stream};
use crate::store::logs::LogArchive;

/// The audit trail of one controller. Clones share the queue.
#[derive(Clone)]
pub struct Trail(Arc<Shared>, Option<Arc<Mutex<Vec<Call>>>>);

struct Shared {
    /// The archive that stores the events. `None` in a simulation, which records nothing.
    archive: Option<Arc<dyn LogArchive>>,
    scope: Scope,
    clock: Clock,
    entropy: Entropy,
    queue: Mutex<Queue>,
    activities: Mutex<Activities>,
    unauthenticated: Mutex<Throttle>,
    principals: Mutex<Throttle>,
    /// Wakes the writer before its next periodic write.
    urgent: Notify,
    stored: Counter,
    suppressed: Counter,
    dropped: Counter,
}

#[derive(Default)]
struct Queue {
    calls: Vec<Call>,
    bytes: usize,
    activities: Vec<Entry>,
    flushes: Vec<oneshot::Sender<()>>,
}

/// The state of the task that writes events to the archive.
struct Writer {
    trail: Trail,
    archive: Arc<dyn LogArchive>,
    /// A counter that orders events within one millisecond.
    sequence: u64,
    /// The batches that did not reach a quorum and await a retry, and their total size.
    backlog: (VecDeque<StoreLogsRequest>, usize),
    next_summary: Instant,
    dropped_before: u64,
}

// === impl Trail ===

impl Trail {
    /// Creates an audit trail that writes to `archive` while [`Self::run`] runs.
    pub fn new(archive: Option<Arc<dyn LogArchive>>, scope: Scope, clock: Clock, entropy: Entropy) -> Self {
        // Build the operation table in advance, so that the first call does not wait for it.
        let _ = operation::all();
        Self(
            Arc::new(Shared {
                archive,
                scope,
                clock,
                entropy,
                queue: Mutex::default(),
                activities: Mutex::new(Activities::new()),
                unauthenticated: Mutex::new(Throttle::new(UNAUTHENTICATED_RATES)),
                principals: Mutex::new(Throttle::new(PRINCIPAL_RATES)),
                urgent: Notify::new(),
                stored: Counter::default(),
                suppressed: Counter::default(),
                dropped: Counter::default(),
            }),
            None,
        )
    }

    /// Returns a trail for calls on a copy of the state. It records reads and denials, and holds changes back.
    pub(crate) fn for_copy(&self) -> Self {
        Self(Arc::clone(&self.0), Some(Arc::default()))
    }

    /// Records the changes that the trail of a copy has held back.
    pub(crate) fn take_over(&self, of_copy: &Self) {
        let held = of_copy.1.as_ref().map(|held| std::mem::take(&mut *held.lock()));
        for mut call in held.unwrap_or_default() {
            let request = call.request.take();
            self.observe(call, || request);
        }
    }

    /// Writes queued events to the archive until this future is dropped.
    pub async fn run(self) {
        let Some(archive) = self.0.archive.clone() else { return };
        let (backlog, next_summary) = (Default::default(), Instant::now() + SUMMARY_PERIOD);
        let mut writer =
            Writer { trail: self, archive, sequence: 0, backlog, next_summary, dropped_before: 0 };
        loop {
            let _ = timeout(WRITE_PERIOD, writer.trail.0.urgent.notified()).await;
            writer.write().await;
        }
    }

    /// Waits for one attempt to store all queued audit events, or until a timeout.
    pub async fn flush(&self) {
        if self.0.archive.is_some() {
            let (sender, flushed) = oneshot::channel();
            self.0.queue.lock().flushes.push(sender);
            self.0.urgent.notify_one();
            let _ = timeout(FLUSH_TIMEOUT, flushed).await;
        }
    }

    /// Returns the log archive, for looking up audit events.
    pub(crate) fn archive(&self) -> Option<&dyn LogArchive> {
        self.0.archive.as_deref()
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        let Shared { stored, suppressed, dropped, .. } = &*self.0;
        registry.register("berth_audit_events", "Audit events stored on a quorum", stored.clone());
        let help = "Rejected calls over the audit trail's rate limit";
        registry.register("berth_audit_events_suppressed", help, suppressed.clone());
        let help = "Audit records dropped because they could not be stored in time";
        registry.register("berth_audit_events_dropped", help, dropped.clone());
    }

    /// Records that the client that the current tokio task serves failed authentication. `path` identifies the
    /// operation, if it is known.
    pub(crate) fn unauthenticated(&self, path: Option<&str>, key: Option<&str>, code: &str, id: &RequestId) {
        let source = Source::current().unwrap_or_default();
        self.authentication_failed(source, path, key, code.to_owned(), Some(id.clone()));
    }

    /// Records that a Session Manager client opened a data channel with a token that is not valid.
    pub(crate) fn invalid_session_token(&self, from: Option<&TcpConnectInfo>) {
        let source = Source { address: from.and_then(source::address), ..Source::default() };
        self.authentication_failed(source, None, None, "InvalidSessionToken".to_owned(), None);
    }

    /// Records a console login by the client that the current tokio task serves. `result` is the principal on success,
    /// or else the access key id that the client claimed and the exception name.
    pub(crate) fn console_login(&self, result: Result<&Principal, (Option<&str>, &str)>) {
        let mut call = Call::new(None, Source::current().unwrap_or_default());
        call.subject = Subject::ConsoleLogin;
        match result {
            Ok(principal) => call.principal = Some(principal.clone()),
            Err((key, code)) => {
                (call.claimed_key, call.failure) =
                    (claimed(key), Some(Failure::unauthenticated(code.to_owned())));
            }
        }
        self.observe(call, || None);
    }

    /// Records that a person logged in through the API. A refused login is recorded like any denied call.
    pub(crate) fn login(&self, person: &Principal, extensions: &http::Extensions, headers: &http::HeaderMap) {
        let call = Call::new(None, Source::of(extensions, headers));
        self.observe(Call { subject: Subject::Login, principal: Some(person.clone()), ..call }, || None);
    }

    pub(super) fn authentication_failed(
        &self,
        source: Source,
        path: Option<&str>,
        key: Option<&str>,
        code: String,
        request_id: Option<RequestId>,
    ) {
        let (claimed_key, failure) = (claimed(key), Some(Failure::unauthenticated(code)));
        let call =
            Call { claimed_key, failure, request_id, ..Call::new(path.and_then(operation::by_path), source) };
        self.observe(call, || None);
    }

    /// Records which actions and resources a finished call was checked for. Also queues the call if it may be an audit
    /// event.
    pub(super) fn observe(&self, mut call: Call, request: impl FnOnce() -> Option<Bytes>) {
        if self.0.archive.is_none() {
            return;
        }
        let is_change = matches!(call.subject, Subject::Operation(it) if matches!(it.kind, Kind::Change | Kind::ChangeWith(_)));
        if let Some(held) = self.1.as_ref().filter(|_| is_change && !call.is_denial()) {
            return held.lock().push(Call { request: request(), ..call });
        }
        call.time_ms = self.0.clock.unix_ms();
        self.note_activity(&call);
        if !call.may_be_event() {
            return;
        }
        if call.is_rejected() && !self.admits(&call) {
            self.0.suppressed.inc();
            return;
        }
        call.request = request();
        let (bytes, mut queue) = (call.bytes(), self.0.queue.lock());
        if queue.bytes + bytes > QUEUE_BYTES {
            self.0.dropped.inc();
            return;
        }
        queue.bytes += bytes;
        queue.calls.push(call);
        if queue.bytes > QUEUE_BYTES / 4 {
            self.0.urgent.notify_one();
        }
    }

    fn note_activity(&self, call: &Call) {
        if call.checks.is_empty() {
            return;
        }
        let caller = call.principal.as_ref().filter(|principal| !is_internal(principal));
        let caller = caller.map(|principal| principal_name(principal, &self.0.scope));
        // A request with a malformed resource name is authorised against `*`, and then fails. Do not record such a
        // check, because it would widen the policy that is suggested from recorded calls.
        let has_failed = call.failure.is_some() && !call.is_denial();
        for (role, check) in call.checks.iter().filter(|(_, check)| !(has_failed && check.resource == "*")) {
            let role = role.as_deref().map(|role| format!("role/{}", last_segment(role)));
            let Some(principal) = role.as_ref().or(caller.as_ref()) else { continue };
            let entry = self.0.activities.lock().record(principal, check, call.time_ms);
            if let Some(entry) = entry {
                self.0.queue.lock().activities.push(entry);
            }
        }
    }

    fn admits(&self, call: &Call) -> bool {
        match &call.principal {
            Some(principal) => {
                self.0.principals.lock().try_acquire(&principal_name(principal, &self.0.scope))
            }
            None => {
                let address = call.source.address.map(|address| address.to_string()).unwrap_or_default();
                self.0.unauthenticated.lock().try_acquire(&address)
            }
        }
    }
}

fn claimed(key: Option<&str>) -> Option<String> {
    key.filter(|key| resource::is_access_key_id(key)).map(str::to_owned)
}

// === impl Writer ===

impl Writer {
    /// Writes the queued audit events. New events are written before failed writes are retried, so that they reach the
    /// available controllers' disks even without a quorum.
    async fn write(&mut self) {
        let Queue { mut calls, mut activities, flushes, .. } =
            std::mem::take(&mut *self.trail.0.queue.lock());
        calls.extend(self.summary());
        if !calls.is_empty() {
            let (trail, first) = (self.trail.clone(), self.sequence);
            self.sequence += calls.len() as u64;
            let rendered = tokio::task::spawn_blocking(move || render(&trail.0, &calls, first)).await;
            activities.extend(rendered.unwrap_or_default());
        }
        let batches = batches(activities, self.trail.0.clock.unix_ms());
        let writes =
            batches.into_iter().map(|batch| store(self.trail.clone(), Arc::clone(&self.archive), batch));
        let writes: Vec<_> = writes.collect();
        let results: Vec<_> =
            futures::stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).collect().await;
        for flush in flushes {
            // Ignore a failed send, because the caller that requested the flush may have timed out.
            let _ = flush.send(());
        }
        if results.iter().all(Result::is_ok) {
            self.retry().await;
        }
        for batch in results.into_iter().filter_map(Result::err) {
            self.postpone(batch);
        }
    }

    async fn retry(&mut self) {
        for _ in 0..CONCURRENT_WRITES {
            let Some(batch) = self.backlog.0.pop_front() else { return };
            self.backlog.1 -= batch.encoded_len();
            if let Err(batch) = store(self.trail.clone(), Arc::clone(&self.archive), batch).await {
                return self.postpone(batch);
            }
        }
    }

    fn postpone(&mut self, batch: StoreLogsRequest) {
        let (batches, bytes) = &mut self.backlog;
        if *bytes + batch.encoded_len() > QUEUE_BYTES {
            self.trail.0.dropped.inc_by(batch.events.len() as u64);
        } else {
            *bytes += batch.encoded_len();
            batches.push_back(batch);
        }
    }

    /// Returns an audit event that reports how many events were not recorded, if such a summary is due.
    fn summary(&mut self) -> Option<Call> {
        if Instant::now() < self.next_summary {
            return None;
        }
        self.next_summary = Instant::now() + SUMMARY_PERIOD;
        let shared = &self.trail.0;
        let total = shared.dropped.get();
        let dropped = total - std::mem::replace(&mut self.dropped_before, total);
        let (strangers, principals) =
            (shared.unauthenticated.lock().take_suppressed(), shared.principals.lock().take_suppressed());
        if dropped > 0 {
            tracing::warn!(
                dropped,
                "audit events were dropped: they could not be stored on a quorum in time"
            );
        }
        let details = json!({
            "failedAuthentications": strangers.count,
            "addresses": strangers.sources,
            "rejectedCalls": principals.count,
            "principals": principals.sources,
            "dropped": dropped,
        });
        (dropped + strangers.count + principals.count > 0).then(|| Call {
            subject: Subject::NotRecorded(details),
            time_ms: shared.clock.unix_ms(),
            ..Call::new(None, Source::default())
        })
    }
}

/// Writes a batch to the archive, and returns the batch if it has to be retried.
async fn store(
    trail: Trail,
    archive: Arc<dyn LogArchive>,
    batch: StoreLogsRequest,
) -> Result<(), StoreLogsRequest> {
    if let Err(error) = archive.store(batch.clone()).await {
        tracing::debug!(%error, "audit events are not on a quorum yet");
        return Err(batch);
    }
    if batch.group_id == EVENTS {
        trail.0.stored.inc_by(batch.events.len() as u64);
    }
    Ok(())
}

fn render(shared: &Shared, calls: &[Call], first: u64) -> Vec<Entry> {
    let entry = |(call, order): (&Call, u64)| {
        let event_id = uuid(shared.entropy.u128());
        let record = call.record(&shared.scope, &event_id)?;
        let at = Position { timestamp_ms: call.time_ms, order, origin: shared.entropy.u64() };
        let event = LogEvent {
            key: Some(at.to_message()),
            ingested_at_ms: call.time_ms,
            message: serde_json::to_string(&record).ok()?,
        };
        let region = call.region.as_ref().unwrap_or(&shared.scope.region);
        Some(Entry { group: EVENTS, stream: event_stream(region, call.is_denial()), event })
    };
    calls.iter().zip(first..).filter_map(entry).collect()
}

/// Groups entries into one request per stream, or several if a stream exceeds the batch size.
fn batches(entries: Vec<Entry>, at_ms: i64) -> Vec<StoreLogsRequest> {
    let mut batches: Vec<StoreLogsRequest> = Vec::new();
    // The index and size of each stream's last batch.
    let mut open = BTreeMap::<(u64, String), (usize, usize)>::new();
    for Entry { group, stream, event } in entries {
        let (place, bytes) = open.entry((group, stream.clone())).or_insert((0, BATCH_BYTES));
        if *bytes >= BATCH_BYTES {
            (*place, *bytes) = (batches.len(), 0);
            batches.push(StoreLogsRequest { group_id: group, stream, at_ms, ..Default::default() });
        }
        *bytes += event.message.len();
        batches[*place].events.push(event);
    }
    batches
}
