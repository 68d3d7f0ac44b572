//! Holds requests while their service wakes, or replaces its only task.
//!
//! The requests of a target group form a queue. The first one checks the group's targets itself, so that it waits
//! neither for a health check interval nor for the verdict of other proxies. If it gives up, the next takes over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

use super::Traffic;
use crate::balancing::group::Group;
use crate::health::check;
use crate::http::fault::ProxyError;
use crate::limits::{HELD_REQUESTS, INITIAL_CHECK_INTERVAL, RELEASE_INTERVAL};

/// The shortest pause between checks. It grows with the wait, to which it adds at most 2 percent.
const MIN_PAUSE: Duration = Duration::from_millis(5);

/// The connect timeout of the first check. A new task may not be routed yet, and TCP would retry only after a second.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_millis(25);

/// How long requests wait for the other ports of a task whose own port is ready. An application may never open one.
const OTHER_PORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// The held requests of a proxy.
#[derive(Debug, Default)]
pub(super) struct Held {
    total: usize,
    /// The length of each target group's queue, and the permit of its first request.
    queues: BTreeMap<String, (usize, Arc<Semaphore>)>,
}

/// A request's place in a queue, which it leaves when dropped.
struct Place<'a> {
    traffic: &'a Traffic,
    arn: &'a str,
    front: Arc<Semaphore>,
}

// === impl Traffic ===

impl Traffic {
    /// Returns the sorted ARNs of the target groups that have held requests.
    pub(crate) fn waking(&self) -> Vec<String> {
        self.0.held.lock().queues.keys().cloned().collect()
    }

    /// Waits until `group` has a ready target or stops holding requests. The caller must then read the routes again.
    pub(crate) async fn hold(&self, group: &Group, deadline: Instant) -> Result<(), ProxyError> {
        let config = group.config();
        let place = self.enqueue(group, &config.arn).ok_or(ProxyError::TooManyHeld)?;
        let waiting = timeout_at(deadline, async {
            let _front = place.until_first().await;
            self.until_ready(place.arn).await;
        });
        let waited = self.scope().token().run_until_cancelled(waiting).await;
        waited.ok_or(ProxyError::NoTarget)?.map_err(|_| ProxyError::WakeTimeout)
    }

    fn enqueue<'a>(&'a self, group: &Group, arn: &'a str) -> Option<Place<'a>> {
        let held = &mut *self.0.held.lock();
        if held.total >= self.client_limit() / 2 {
            return None;
        }
        let (length, front) = held.queues.entry(arn.to_owned()).or_insert_with(|| {
            group.signal.report();
            (0, Arc::new(Semaphore::new(1)))
        });
        if *length >= HELD_REQUESTS {
            return None;
        }
        *length += 1;
        held.total += 1;
        Some(Place { traffic: self, arn, front: Arc::clone(front) })
    }

    async fn until_ready(&self, arn: &str) {
        let (began, mut checks) = (Instant::now(), 0_u32);
        let waiting = || self.routes().groups.get(arn).filter(|it| it.must_hold()).map(|it| it.targets());
        while let Some(targets) = waiting() {
            if !targets.is_empty() {
                let target = &targets[checks as usize % targets.len()];
                checks += 1;
                let check = check::passes(target, MIN_CONNECT_TIMEOUT * checks);
                if target.scope.token().run_until_cancelled(check).await == Some(true) {
                    self.until_other_ports_ready(arn).await;
                    return target.set_ready_early();
                }
            }
            pause(began).await;
        }
        // The regular health checks were first.
        if checks > 0 {
            self.until_other_ports_ready(arn).await;
        }
    }

    /// Waits for the service's other target groups, because one port may need another: Gitea's SSH server calls its
    /// HTTP server.
    async fn until_other_ports_ready(&self, arn: &str) {
        let began = Instant::now();
        let Some(config) = self.routes().groups.get(arn).map(|group| group.config()) else { return };
        let waiting = async {
            for other in &config.wakes_with {
                let unready = || {
                    self.routes().groups.get(other).filter(|it| it.must_hold())?.targets().first().cloned()
                };
                while let Some(target) = unready() {
                    if check::passes(&target, INITIAL_CHECK_INTERVAL).await {
                        break;
                    }
                    pause(began).await;
                }
            }
        };
        let _ = timeout_at(began + OTHER_PORTS_TIMEOUT, waiting).await;
    }
}

async fn pause(began: Instant) {
    sleep((began.elapsed() / 50).clamp(MIN_PAUSE, INITIAL_CHECK_INTERVAL)).await;
}

// === impl Place ===

impl Place<'_> {
    /// Waits for the front of the queue, and then keeps its distance from the request that was there before.
    async fn until_first(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.front.try_acquire() {
            return Some(permit);
        }
        let permit = self.front.acquire().await.ok();
        sleep(RELEASE_INTERVAL).await;
        permit
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut held = self.traffic.0.held.lock();
        held.total -= 1;
        match held.queues.get_mut(self.arn) {
            Some((length, _)) if *length > 1 => *length -= 1,
            _ => drop(held.queues.remove(self.arn)),
        }
    }
}
