//! The outbox: deliveries that wait for an attempt, in one queue for each origin, and what became of earlier ones.
//!
//! Any service's `apply` can enqueue. The leader attempts what is due and records the result, so delivery is at least once.

use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::RuleKey;
use super::limits::{ERROR_CHARACTERS, OUTBOX_BYTES, OUTBOX_RESERVE, OVERHEAD_BYTES};
use super::target::Target;
use crate::core::arn::Scope;
use crate::core::time::Timestamp;

/// All queues of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outbox {
    /// None is empty.
    queues: OrdMap<Origin, Queue>,
    statuses: OrdMap<Origin, Status>,
    /// Of all queues.
    bytes: usize,
}

/// Who sends a delivery. Its owner calls [`Outbox::forget`] when it is deleted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    /// One target of a rule, by its id.
    Rule { rule: RuleKey, target: String },
    /// A schedule of EventBridge Scheduler.
    Schedule { group: String, name: String },
    /// The SNS subscription with this ARN.
    Subscription(String),
    /// One action of an alarm.
    Alarm { name: String, url: String },
}

/// The pending deliveries of one origin.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Queue {
    /// In the order in which they are due.
    pub pending: OrdMap<Slot, Arc<Delivery>>,
    next: u64,
    bytes: usize,
}

/// When a delivery is due, and a number that orders those of the same time.
pub type Slot = (Timestamp, u64);

/// One event on its way to one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The same in every attempt, and at most 64 ASCII characters: RunTask's `clientToken`, or a request header.
    pub token: String,
    /// The target as it was when the delivery was enqueued, so that a retry repeats the same request.
    pub target: Arc<Target>,
    /// The text that the target's input is made from.
    pub event: Arc<str>,
    /// The maximum age counts from here.
    pub created_at: Timestamp,
    /// Failed attempts.
    pub attempts: u32,
    /// How many tasks that rules started led to the event.
    pub hops: u8,
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attempt {
    /// The target accepted it. These are the ARNs of the tasks that it started.
    Delivered(Vec<String>),
    /// It failed, and is due again at this time.
    Retry(Problem, Timestamp),
    /// It is given up.
    Failed(Problem),
}

/// Why an attempt failed, or was not made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// An AWS error code, or one of Berth's such as `OutboxFull`.
    pub code: String,
    /// For people.
    pub message: String,
}

/// What became of an origin's deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Accepted by the target.
    pub delivered: u64,
    /// Given up.
    pub failed: u64,
    /// Never attempted.
    pub dropped: u64,
    /// When the last one was delivered.
    pub delivered_at: Option<Timestamp>,
    /// The last failed attempt or drop.
    pub last_problem: Option<(Timestamp, Problem)>,
    /// Whether nothing was delivered since.
    pub is_failing: bool,
    /// When a problem was last added to the history.
    pub(super) noted_at: Option<Timestamp>,
    /// Deliveries that may be part of a loop: when the current window began, and their number in it.
    pub(super) repeats: Option<(Timestamp, u32)>,
}

// === impl Outbox ===

impl Outbox {
    /// Whether nothing is stored.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.statuses.is_empty()
    }

    /// The queues that have deliveries.
    pub fn queues(&self) -> &OrdMap<Origin, Queue> {
        &self.queues
    }

    /// The statuses of all origins that have sent something.
    pub fn statuses(&self) -> &OrdMap<Origin, Status> {
        &self.statuses
    }

    /// What became of an origin's deliveries, if it had any.
    pub fn status(&self, origin: &Origin) -> Option<&Status> {
        self.statuses.get(origin)
    }

    /// How many deliveries of an origin are pending.
    pub fn pending(&self, origin: &Origin) -> usize {
        self.queues.get(origin).map_or(0, |queue| queue.pending.len())
    }

    /// Whether the delivery with this token is pending. It searches the origin's queue.
    pub fn contains(&self, origin: &Origin, token: &str) -> bool {
        self.queues.get(origin).is_some_and(|queue| queue.pending.values().any(|it| it.token == token))
    }

    /// Adds a delivery that is due at `due_at`. If there is no room, it is counted as dropped.
    pub fn enqueue(&mut self, origin: &Origin, delivery: Delivery, due_at: Timestamp) -> Result<(), Problem> {
        let queued = self.queues.get(origin).map_or(0, |queue| queue.bytes);
        if self.bytes + delivery.bytes() + queued * OUTBOX_RESERVE > OUTBOX_BYTES {
            let pending = self.pending(origin);
            let message =
                format!("An event was dropped: the outbox is full, and {pending} wait for this target.");
            let problem = Problem::new("OutboxFull", &message);
            self.count_drop(origin, &problem, delivery.created_at);
            return Err(problem);
        }
        if !self.statuses.contains_key(origin) {
            self.statuses.insert(origin.clone(), Status::default());
        }
        self.insert(origin, delivery, due_at);
        Ok(())
    }

    /// Removes an origin's status and its deliveries, and returns those.
    pub fn forget(&mut self, origin: &Origin) -> Vec<Arc<Delivery>> {
        self.forget_status(origin);
        let Some(queue) = self.queues.remove(origin) else { return Vec::new() };
        self.bytes -= queue.bytes;
        queue.pending.values().cloned().collect()
    }

    /// Removes an origin's status. Its pending deliveries are still made.
    pub fn forget_status(&mut self, origin: &Origin) {
        self.statuses.remove(origin);
    }

    /// Records an attempt, and returns its delivery. A result that was recorded already changes nothing.
    pub(super) fn settle(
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

    pub(super) fn count_drop(&mut self, origin: &Origin, problem: &Problem, now: Timestamp) {
        let status = self.status_mut(origin);
        status.dropped += 1;
        status.fail(problem, now);
    }

    pub(super) fn status_mut(&mut self, origin: &Origin) -> &mut Status {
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
    /// The service principal that assumes the target's role.
    pub fn principal(&self) -> &'static str {
        match self {
            Self::Rule { .. } => "events.amazonaws.com",
            Self::Schedule { .. } => "scheduler.amazonaws.com",
            Self::Subscription(_) => "sns.amazonaws.com",
            Self::Alarm { .. } => "cloudwatch.amazonaws.com",
        }
    }

    /// `aws:SourceArn` in trust and resource policies. As on AWS, that of a schedule is its group.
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
    /// A delivery that was not attempted yet.
    pub fn new(token: String, target: Arc<Target>, event: Arc<str>, now: Timestamp) -> Self {
        Self { token, target, event, created_at: now, attempts: 0, hops: 0 }
    }

    /// No attempt starts after this time.
    pub fn expires_at(&self) -> Timestamp {
        self.created_at.plus(Duration::from_secs(self.target.retry.max_age_seconds.into()))
    }

    /// Its share of a snapshot, in which nothing is shared.
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.event.len() + self.target.bytes()
    }
}

// === impl Problem ===

impl Problem {
    /// Cuts both texts to the length that is stored.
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

    fn fail(&mut self, problem: &Problem, now: Timestamp) {
        self.last_problem = Some((now, problem.clone()));
        self.is_failing = true;
    }
}
