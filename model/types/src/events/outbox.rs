//! The outbox: pending event deliveries, and the outcomes of earlier deliveries. There is one queue for each origin
//! (the sender, such as a rule's target or a schedule).
//!
//! Any service's `apply` can enqueue a delivery. The leader attempts the deliveries that are due and records the
//! results, so delivery is at least once.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::RuleKey;
use super::limits::{ERROR_CHARACTERS, OUTBOX_BYTES, OUTBOX_RESERVE, OVERHEAD_BYTES};
use super::target::Target;
use crate::core::arn::Scope;
use crate::core::time::Timestamp;

/// The delivery queues and delivery statuses of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    /// The queue of each sender (such as a schedule) that has pending deliveries. Empty queues are removed.
    queues: OrdMap<Origin, Queue>,
    statuses: OrdMap<Origin, Status>,
    /// The total size of the pending deliveries in all queues.
    bytes: usize,
}

/// The sender of a delivery, such as a schedule. Code that deletes a sender calls [`Outbox::remove_origin`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    /// One target of an EventBridge rule. `target` is the target's id.
    Rule { rule: RuleKey, target: String },
    /// A schedule of EventBridge Scheduler.
    Schedule { group: String, name: String },
    /// The SNS subscription with this ARN.
    Subscription(String),
    /// One URL action of a CloudWatch alarm.
    Alarm { name: String, url: String },
}

/// The pending event deliveries of one origin, such as a rule's target or a schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    /// The pending deliveries, in the order in which they are due.
    pub pending: OrdMap<Slot, Arc<Delivery>>,
    next: u64,
    bytes: usize,
}

/// A delivery's position in its queue: the time at which it is due, and a sequence number that breaks ties.
pub type Slot = (Timestamp, u64);

/// The pending delivery of one event to one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// An idempotency token of at most 64 ASCII characters, the same in every attempt. It is sent as RunTask's
    /// `clientToken`, or as a request header.
    pub token: String,
    /// The target as it was when the delivery was enqueued, so that a retry repeats the same request.
    pub target: Arc<Target>,
    /// The event text from which the target's input is built.
    pub event: Arc<str>,
    /// The time from which the event's maximum age is measured.
    pub created_at: Timestamp,
    /// The number of failed attempts so far.
    pub attempts: u32,
    /// The number of rule-started tasks in the chain that led to the event, for loop detection.
    pub hops: u8,
}

/// The result of a delivery attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attempt {
    /// The target accepted the delivery. Holds the ARNs of any tasks that it started.
    Delivered(Vec<String>),
    /// The attempt failed, and the delivery will be retried at the given time.
    Retry(DeliveryError, Timestamp),
    /// The attempt failed, and the delivery will not be retried.
    Failed(DeliveryError),
}

/// The reason why a delivery attempt failed, or was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryError {
    /// An AWS error code, or one of Berth's such as `OutboxFull`.
    pub code: String,
    /// A human-readable description of the problem.
    pub message: String,
}

/// The delivery statistics and latest error of one sender of events, such as a rule's target or a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The number of deliveries that the target accepted.
    pub delivered: u64,
    /// The number of deliveries that failed permanently.
    pub failed: u64,
    /// The number of deliveries that were dropped without an attempt.
    pub dropped: u64,
    /// The time of the last successful delivery.
    pub delivered_at: Option<Timestamp>,
    /// The time and reason of the last failed attempt or dropped delivery.
    pub last_problem: Option<(Timestamp, DeliveryError)>,
    /// Whether no delivery has succeeded since `last_problem`.
    pub is_failing: bool,
    /// The time at which a delivery problem was last added to the history, for rate limiting.
    pub noted_at: Option<Timestamp>,
    /// The start of the current loop detection window, and the number of possibly looping deliveries in it.
    pub repeats: Option<(Timestamp, u32)>,
}

// === impl Outbox ===

impl Outbox {
    /// Returns whether the outbox has no queues and no statuses.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.statuses.is_empty()
    }

    /// Returns the queue of each sender (such as a schedule) that has pending deliveries.
    pub fn queues(&self) -> &OrdMap<Origin, Queue> {
        &self.queues
    }

    /// Returns the delivery status of every sender (such as a rule's target or a schedule) that has had a delivery.
    pub fn statuses(&self) -> &OrdMap<Origin, Status> {
        &self.statuses
    }

    /// Returns the delivery status of a sender of events, such as a rule's target, or `None` if it has had no
    /// deliveries.
    pub fn status(&self, origin: &Origin) -> Option<&Status> {
        self.statuses.get(origin)
    }

    /// Returns the number of pending deliveries from one sender, such as a schedule.
    pub fn pending(&self, origin: &Origin) -> usize {
        self.queues.get(origin).map_or(0, |queue| queue.pending.len())
    }

    /// Returns whether the delivery with this idempotency token is pending, by a linear search of the sender's queue.
    pub fn contains(&self, origin: &Origin, token: &str) -> bool {
        self.queues.get(origin).is_some_and(|queue| queue.pending.values().any(|it| it.token == token))
    }

    /// Adds a delivery that is due at `due_at`. If the outbox is full, counts the delivery as dropped and returns an
    /// error.
    pub fn enqueue(
        &mut self,
        origin: &Origin,
        delivery: Delivery,
        due_at: Timestamp,
    ) -> Result<(), DeliveryError> {
        let queued = self.queues.get(origin).map_or(0, |queue| queue.bytes);
        if self.bytes + delivery.bytes() + queued * OUTBOX_RESERVE > OUTBOX_BYTES {
            let pending = self.pending(origin);
            let message =
                format!("An event was dropped: the outbox is full, and {pending} wait for this target.");
            let problem = DeliveryError::new("OutboxFull", &message);
            self.count_drop(origin, &problem, delivery.created_at);
            return Err(problem);
        }
        if !self.statuses.contains_key(origin) {
            self.statuses.insert(origin.clone(), Status::default());
        }
        self.insert(origin, delivery, due_at);
        Ok(())
    }

    /// Removes the status and the pending deliveries of one sender, such as a schedule. Returns the removed deliveries.
    pub fn remove_origin(&mut self, origin: &Origin) -> Vec<Arc<Delivery>> {
        self.remove_status(origin);
        let Some(queue) = self.queues.remove(origin) else { return Vec::new() };
        self.bytes -= queue.bytes;
        queue.pending.values().cloned().collect()
    }

    /// Removes the delivery status of a sender, such as a rule's target or a schedule. Its pending deliveries are still
    /// attempted.
    pub fn remove_status(&mut self, origin: &Origin) {
        self.statuses.remove(origin);
    }

    /// Records the result of one attempt at a delivery, and returns that delivery. Returns `None` and changes nothing
    /// if the result was already recorded.
    pub fn record_attempt(
        &mut self,
        origin: &Origin,
        (slot, token): (Slot, &str),
        attempt: &Attempt,
        now: Timestamp,
    ) -> Option<Arc<Delivery>> {
        self.queues.get(origin)?.pending.get(&slot).filter(|delivery| delivery.token == token)?;
        let delivery = self.remove(origin, slot)?;
        if let Attempt::Retry(_, due_at) = attempt {
            let next = Delivery { attempts: delivery.attempts + 1, ..Delivery::clone(&delivery) };
            self.insert(origin, next, *due_at);
        }
        if let Some(status) = self.statuses.get_mut(origin) {
            status.record(attempt, now);
        }
        Some(delivery)
    }

    pub fn count_drop(&mut self, origin: &Origin, delivery_error: &DeliveryError, now: Timestamp) {
        let status = self.status_mut(origin);
        status.dropped += 1;
        status.fail(delivery_error, now);
    }

    pub fn status_mut(&mut self, origin: &Origin) -> &mut Status {
        self.statuses.entry(origin.clone()).or_default()
    }

    fn insert(&mut self, origin: &Origin, delivery: Delivery, due_at: Timestamp) {
        let (queue, bytes) = (self.queues.entry(origin.clone()).or_default(), delivery.bytes());
        queue.pending.insert((due_at, queue.next), Arc::new(delivery));
        queue.next += 1;
        queue.bytes += bytes;
        self.bytes += bytes;
    }

    fn remove(&mut self, origin: &Origin, slot: Slot) -> Option<Arc<Delivery>> {
        let queue = self.queues.get_mut(origin)?;
        let delivery = queue.pending.remove(&slot)?;
        queue.bytes -= delivery.bytes();
        self.bytes -= delivery.bytes();
        if queue.pending.is_empty() {
            self.queues.remove(origin);
        }
        Some(delivery)
    }
}

// === impl Origin ===

impl Origin {
    /// Returns the service principal that assumes the target's role.
    pub fn principal(&self) -> &'static str {
        match self {
            Self::Rule { .. } => "events.amazonaws.com",
            Self::Schedule { .. } => "scheduler.amazonaws.com",
            Self::Subscription(_) => "sns.amazonaws.com",
            Self::Alarm { .. } => "cloudwatch.amazonaws.com",
        }
    }

    /// Returns the sender's `aws:SourceArn` for trust and resource policies. As on AWS, a schedule uses the ARN of its
    /// schedule group.
    pub fn source_arn(&self, scope: &Scope) -> String {
        let Scope { partition, region, account } = scope;
        match self {
            Self::Rule { rule, .. } => rule.arn(scope),
            Self::Schedule { group, .. } => {
                format!("arn:{partition}:scheduler:{region}:{account}:schedule-group/{group}")
            }
            Self::Subscription(arn) => arn.clone(),
            Self::Alarm { name, .. } => scope.alarm(name),
        }
    }
}

// === impl Delivery ===

impl Delivery {
    /// Creates a delivery that has not been attempted yet.
    pub fn new(token: String, target: Arc<Target>, event: Arc<str>, now: Timestamp) -> Self {
        Self { token, target, event, created_at: now, attempts: 0, hops: 0 }
    }

    /// Returns the time after which no further attempt of this delivery starts.
    pub fn expires_at(&self) -> Timestamp {
        self.created_at.plus(Duration::from_secs(self.target.retry.max_age_seconds.into()))
    }

    /// Returns the size that the delivery takes up in a snapshot. A snapshot stores a separate copy of the event and
    /// the target for each delivery.
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.event.len() + self.target.bytes()
    }
}

// === impl DeliveryError ===

impl DeliveryError {
    /// Creates a problem, truncating the code and the message to the maximum stored length.
    pub fn new(code: &str, message: &str) -> Self {
        let cut = |text: &str| text.chars().take(ERROR_CHARACTERS).collect();
        Self { code: cut(code), message: cut(message) }
    }
}

// === impl Status ===

impl Status {
    fn record(&mut self, attempt: &Attempt, now: Timestamp) {
        match attempt {
            Attempt::Delivered(_) => {
                self.delivered += 1;
                self.delivered_at = Some(now);
                self.is_failing = false;
            }
            Attempt::Retry(problem, _) => self.fail(problem, now),
            Attempt::Failed(problem) => {
                self.failed += 1;
                self.fail(problem, now);
            }
        }
    }

    fn fail(&mut self, delivery_error: &DeliveryError, now: Timestamp) {
        self.last_problem = Some((now, delivery_error.clone()));
        self.is_failing = true;
    }
}
