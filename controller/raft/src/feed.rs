//! The change feed: publishes the newest view of the state, and the changes that produced it.
//!
//! The only publisher is the state machine. A view is published before its changes, so a subscriber that receives a
//! change at revision R finds it in [`Feed::view`]. A change only names the resource to re-read, and never prescribes
//! an action. The publisher does not wait for slow subscribers: a subscriber that falls more than [`CHANGE_RING`]
//! batches behind gets [`Event::Missed`], re-reads the whole view, and continues from there.

use std::sync::Arc;
use std::time::Duration;

use berth_state::change::Change;
use berth_state::state::{Installation, View};
use berth_types::core::id::{Region, Revision};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep_until};

use crate::history::History;
use crate::limits::{CHANGE_RING, RECORDED_VIEWS};

/// The reading side of the change feed, which provides views and changes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Feed {
    views: watch::Receiver<View>,
    /// A weak sender, so that the feed closes when the publisher is dropped, even if readers remain.
    changes: broadcast::WeakSender<Published>,
    recorded: broadcast::WeakSender<View>,
    history: History,
}

/// The versions of the replicated state that were published since [`Feed::record`] was called. They are retained only
/// while a recording needs them.
#[derive(Debug, Default)]
pub struct Recording(Option<broadcast::Receiver<View>>);

/// One reader's position in the sequence of state snapshots. It returns owned snapshots, because holding the watch
/// channel's lock guard across a second read would deadlock with the publisher.
#[derive(Clone, Debug)]
pub struct Views {
    receiver: watch::Receiver<View>,
    pause: Duration,
    /// The end of the pause that follows the last change.
    not_before: Option<Instant>,
}

/// One reader's position in the stream of changes.
#[derive(Debug)]
pub struct Subscription {
    views: watch::Receiver<View>,
    changes: Option<broadcast::Receiver<Published>>,
}

/// An event that a subscriber receives from the change feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The listed resources changed.
    Changed(Changes),
    /// Anything may have changed, because the subscriber was too slow or the state was loaded from a snapshot. Later
    /// events may repeat changes that the latest state already includes.
    Missed {
        /// The newest published state has at least this revision.
        revision: Revision,
    },
}

/// The changes that one log entry made in one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The index of the log entry.
    pub revision: Revision,
    /// The region of the changes. `None` is the installation's home region.
    pub region: Option<Region>,
    /// The changed resources. Never empty.
    pub changes: Arc<[Change]>,
}

/// The error that the change feed returns once it has closed, because this controller is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this controller is stopping")]
pub struct FeedClosed;

/// The writing side of the change feed. There is only one publisher.
#[derive(Debug)]
pub(crate) struct Publisher {
    views: watch::Sender<View>,
    changes: broadcast::Sender<Published>,
    recorded: broadcast::Sender<View>,
    pub(crate) history: History,
}

#[derive(Clone, Debug)]
enum Published {
    /// Behind a pointer, because the channel allocates all its slots at once.
    Changes(Arc<Changes>),
    Everything,
}

/// Creates a feed whose first view is the empty state.
pub(crate) fn channel() -> (Publisher, Feed) {
    let (views, newest) = watch::channel(Arc::new(Installation::default()));
    let (changes, _nobody_yet) = broadcast::channel(CHANGE_RING);
    let (recorded, _nobody_yet) = broadcast::channel(RECORDED_VIEWS);
    let history = History::default();
    let feed = Feed {
        history: history.clone(),
        views: newest,
        changes: changes.downgrade(),
        recorded: recorded.downgrade(),
    };
    (Publisher { views, changes, recorded, history }, feed)
}

// === impl Publisher ===

impl Publisher {
    /// Publishes a new version of the cluster state, with its changes since the previous version.
    pub(crate) fn publish(&self, view: View, changes: Vec<Changes>) {
        // Send the new state to any active recording before publishing it, so that the recording has every state that a
        // reader has seen. Sending fails if no recording is active.
        drop(self.recorded.send(Arc::clone(&view)));
        self.views.send_replace(view);
        for changes in changes {
            self.send(Published::Changes(Arc::new(changes)));
        }
    }

    /// Publishes a view without a list of changes, so subscribers must assume that anything changed.
    pub(crate) fn replace(&self, view: View) {
        self.history.reset(view.clone());
        self.views.send_replace(view);
        self.send(Published::Everything);
    }

    fn send(&self, published: Published) {
        // Sending fails only if there are no subscribers, which is harmless.
        drop(self.changes.send(published));
    }
}

// === impl Feed ===

impl Feed {
    /// Returns the newest view.
    pub fn view(&self) -> View {
        Arc::clone(&self.views.borrow())
    }

    /// Returns a reader of the newest view and of later ones.
    pub fn views(&self) -> Views {
        self.views.clone().into()
    }

    /// The revision of the newest published state.
    pub fn revision(&self) -> Revision {
        self.views.borrow().revision()
    }

    /// Waits until the local state has reached `revision`, and returns that state. The caller must apply its own
    /// timeout.
    pub async fn wait_for_revision(&self, revision: Revision) -> Result<View, FeedClosed> {
        self.views().wait_for(|view| view.revision() >= revision).await
    }

    /// Returns the newest view, and a subscription to all later changes. The subscription may first yield changes that
    /// the view already includes.
    pub fn subscribe(&self) -> (View, Subscription) {
        let changes = self.changes.upgrade().map(|changes| changes.subscribe());
        let subscription = Subscription { views: self.views.clone(), changes };
        (self.view(), subscription)
    }

    pub fn history(&self) -> History {
        self.history.clone()
    }

    /// Starts to record each version of the state that is published from now on.
    pub fn record(&self) -> Recording {
        Recording(self.recorded.upgrade().map(|recorded| recorded.subscribe()))
    }
}

// === impl Views ===

impl From<watch::Receiver<View>> for Views {
    fn from(receiver: watch::Receiver<View>) -> Self {
        Self { receiver, pause: Duration::ZERO, not_before: None }
    }
}

impl Views {
    /// Makes this reader notice at most one change in each `pause`, so that a stream of writes does not wake its thread
    /// for each of them. A change after a quiet time is still noticed at once.
    #[must_use]
    pub fn paced(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Returns the newest view, and marks it as seen.
    pub fn latest(&mut self) -> View {
        Arc::clone(&self.receiver.borrow_and_update())
    }

    /// Waits for a version of the state that this receiver has not seen yet. Cancel-safe.
    pub async fn changed(&mut self) -> Result<(), FeedClosed> {
        if let Some(not_before) = self.not_before {
            sleep_until(not_before).await;
            self.not_before = None;
        }
        self.receiver.changed().await.map_err(|_closed| FeedClosed)?;
        self.not_before = (!self.pause.is_zero()).then(|| Instant::now() + self.pause);
        Ok(())
    }

    /// Waits for a version of the replicated state that meets `condition`, checking the current version first.
    /// Cancel-safe.
    pub async fn wait_for(&mut self, mut condition: impl FnMut(&View) -> bool) -> Result<View, FeedClosed> {
        loop {
            let view = self.latest();
            if condition(&view) {
                return Ok(view);
            }
            drop(view);
            self.changed().await?;
        }
    }
}

// === impl Recording ===

impl Recording {
    /// Returns the oldest recorded snapshot of the state that includes `revision`. That snapshot cannot yet contain any
    /// reconciler's reaction to the revision.
    pub fn first_with(self, revision: Revision) -> Option<View> {
        let mut views = self.0?;
        loop {
            match views.try_recv() {
                Ok(view) if view.revision() >= revision => return Some(view),
                Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return None,
            }
        }
    }
}

// === impl Subscription ===

impl Subscription {
    /// Waits for the next event. Cancel-safe: no event is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Event, FeedClosed> {
        match self.changes.as_mut().ok_or(FeedClosed)?.recv().await {
            Ok(Published::Changes(changes)) => Ok(Event::Changed(Arc::unwrap_or_clone(changes))),
            Ok(Published::Everything) | Err(RecvError::Lagged(_)) => {
                Ok(Event::Missed { revision: self.views.borrow().revision() })
            }
            Err(RecvError::Closed) => Err(FeedClosed),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn view(revision: Revision) -> View {
        let mut state = Installation::default();
        state.skip(revision);
        Arc::new(state)
    }

    fn changes(revision: Revision) -> Changes {
        Changes { revision, region: None, changes: [Change::History].into() }
    }

    #[tokio::test]
    async fn a_change_is_in_the_view_when_subscribers_receive_it() {
        let (publisher, feed) = channel();
        let (_before, mut subscription) = feed.subscribe();
        publisher.publish(view(3), vec![changes(2), changes(3)]);
        for revision in [2, 3] {
            assert_eq!(subscription.next().await, Ok(Event::Changed(changes(revision))));
            assert!(feed.revision() >= revision);
        }
        assert_eq!(subscription.next().now_or_never(), None);
    }

    #[test]
    fn a_recording_finds_a_revision_and_releases_its_views() {
        let (publisher, feed) = channel();
        let (recording, other) = (feed.record(), feed.record());
        let views = [2, 4, 5].map(view);
        for view in &views {
            publisher.publish(Arc::clone(view), vec![]);
        }
        assert_eq!(recording.first_with(3).map(|view| view.revision()), Some(4));
        assert!(other.first_with(6).is_none());
        assert_eq!(views.each_ref().map(Arc::strong_count), [1, 1, 2], "only the newest is retained");
    }

    #[tokio::test]
    async fn a_slow_subscriber_gets_a_missed_event() {
        let (publisher, feed) = channel();
        let (_before, mut subscription) = feed.subscribe();
        let newest = u64::try_from(CHANGE_RING).unwrap() + 5;
        for revision in 1..=newest {
            publisher.publish(view(revision), vec![changes(revision)]);
        }
        assert_eq!(subscription.next().await, Ok(Event::Missed { revision: newest }));
        assert!(matches!(subscription.next().await, Ok(Event::Changed(_))));
    }

    #[tokio::test]
    async fn replacing_the_state_sends_a_missed_event() {
        let (publisher, feed) = channel();
        let (_before, mut subscription) = feed.subscribe();
        publisher.replace(view(40));
        assert_eq!(subscription.next().await, Ok(Event::Missed { revision: 40 }));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_revision_returns_once_it_is_reached() {
        let (publisher, feed) = channel();
        let waited = async { feed.wait_for_revision(7).await.map(|view| view.revision()) };
        let published = async {
            publisher.publish(view(6), vec![]);
            tokio::task::yield_now().await;
            publisher.publish(view(9), vec![]);
        };
        assert_eq!(tokio::join!(waited, published).0, Ok(9));
        let never = tokio::time::timeout(Duration::from_secs(60), feed.wait_for_revision(10)).await;
        assert!(never.is_err());
    }

    #[tokio::test]
    async fn a_reader_holds_no_lock_while_it_examines_a_view() {
        let (publisher, feed) = channel();
        let mut views = feed.views();
        let found = views.wait_for(|seen| {
            // This would deadlock if `wait_for` held the channel's guard.
            publisher.replace(view(seen.revision() + 1));
            seen.revision() == 2
        });
        assert_eq!(found.await.map(|view| view.revision()), Ok(2));
    }

    #[tokio::test]
    async fn the_feed_ends_with_its_publisher() {
        let (publisher, feed) = channel();
        let (_before, mut subscription) = feed.subscribe();
        drop(publisher);
        assert_eq!(subscription.next().await, Err(FeedClosed));
        assert_eq!(feed.wait_for_revision(1).await.map(|_view| ()), Err(FeedClosed));
        assert_eq!(feed.subscribe().1.next().await, Err(FeedClosed));
    }

    #[tokio::test(start_paused = true)]
    async fn a_paced_reader_notices_the_first_change_at_once_and_the_next_ones_together() {
        let (publisher, feed) = channel();
        let pause = Duration::from_millis(10);
        let mut views = feed.views().paced(pause);
        publisher.publish(view(1), Vec::new());
        assert_eq!(views.changed().now_or_never(), Some(Ok(())));

        let began = Instant::now();
        publisher.publish(view(2), Vec::new());
        publisher.publish(view(3), Vec::new());
        assert_eq!(views.changed().now_or_never(), None);
        views.changed().await.unwrap();
        assert_eq!((began.elapsed(), views.latest().revision()), (pause, 3));
    }
}
