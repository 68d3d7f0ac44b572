//! Reliable, ordered delivery on a data channel, even across reconnections. Every sequenced message is retained and
//! resent until it is acknowledged. Duplicates are dropped, and out-of-order messages are buffered.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::message::Message;

/// The maximum number of unacknowledged messages. When the window is full, the command's output is paused.
pub(super) const WINDOW: usize = 128;

/// The maximum number of buffered out-of-order messages. Further ones are dropped, and the client resends them.
const EARLY: usize = 64;

/// The timeout after which an unacknowledged message is resent. The client's own timeout is between 0.2 and 1 s.
pub(super) const RESEND_AFTER: Duration = Duration::from_millis(500);

/// The send window: the messages to the client that have not been acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    next: i64,
    kept: VecDeque<Kept>,
}

#[derive(Debug)]
struct Kept {
    sequence: i64,
    bytes: Bytes,
    sent_at: Instant,
}

/// The receive window, which puts the client's messages in order.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    expected: i64,
    early: BTreeMap<i64, Message>,
}

/// The classification of a received message by its sequence number.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The message is the next in sequence.
    Next,
    /// The message is a duplicate, or was buffered because it is out of order. It must be acknowledged.
    Noted,
    /// The out-of-order buffer is full. The client will resend the message.
    Dropped,
}

// === impl Outgoing ===

impl Outgoing {
    /// Returns whether the send window has room for another message.
    pub(super) fn has_room(&self) -> bool {
        self.kept.len() < WINDOW
    }

    /// Returns whether all sent messages have been acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    /// Returns the sequence number for the next message.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Retains a message that is being sent with the next sequence number, until it is acknowledged.
    pub(super) fn keep(&mut self, bytes: Bytes) {
        self.kept.push_back(Kept { sequence: self.next, bytes, sent_at: Instant::now() });
        self.next += 1;
    }

    /// Removes a message that the client has acknowledged.
    pub(super) fn acknowledge(&mut self, sequence: i64) {
        self.kept.retain(|kept| kept.sequence != sequence);
    }

    /// Returns when the oldest unacknowledged message must be resent.
    pub(super) fn resend_at(&self) -> Option<Instant> {
        self.kept.front().map(|oldest| oldest.sent_at + RESEND_AFTER)
    }

    /// Returns the oldest unacknowledged message for resending, and restarts its timer.
    pub(super) fn resend(&mut self) -> Option<Bytes> {
        let oldest = self.kept.front_mut()?;
        oldest.sent_at = Instant::now();
        Some(oldest.bytes.clone())
    }

    /// Returns all unacknowledged messages for resending on a new connection, and restarts their timers.
    pub(super) fn resend_all(&mut self) -> Vec<Bytes> {
        let now = Instant::now();
        for kept in &mut self.kept {
            kept.sent_at = now;
        }
        self.kept.iter().map(|kept| kept.bytes.clone()).collect()
    }
}

// === impl Incoming ===

impl Incoming {
    /// Classifies a received message, and buffers it if it is out of order. Does not advance the expected sequence
    /// number; [`Self::took`] does that.
    pub(super) fn arrive(&mut self, message: &Message) -> Arrival {
        if message.sequence == self.expected {
            return Arrival::Next;
        }
        if message.sequence < self.expected || self.early.contains_key(&message.sequence) {
            return Arrival::Noted;
        }
        if self.early.len() >= EARLY {
            return Arrival::Dropped;
        }
        self.early.insert(message.sequence, message.clone());
        Arrival::Noted
    }

    /// Returns the next message in sequence, if it is in the buffer.
    pub(super) fn waiting(&self) -> Option<Message> {
        self.early.get(&self.expected).cloned()
    }

    /// Advances the expected sequence number, once the message with that number has been processed.
    pub(super) fn took(&mut self) {
        self.early.remove(&self.expected);
        self.expected += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::super::message::Kind;
    use super::*;

    fn message(sequence: i64) -> Message {
        Message {
            kind: Kind::Input,
            sequence,
            flags: 0,
            id: 0,
            payload_type: 1,
            payload: Bytes::copy_from_slice(&sequence.to_be_bytes()),
        }
    }

    #[test]
    fn reordered_and_duplicate_messages_are_delivered_once_in_order() {
        let mut incoming = Incoming::default();
        let mut taken = Vec::new();
        for sequence in [1, 0, 0, 1, 3, 4, 3, 2, 4, 5, 0] {
            let message = message(sequence);
            if incoming.arrive(&message) == Arrival::Next {
                incoming.took();
                taken.push(message.sequence);
            }
            while let Some(early) = incoming.waiting() {
                incoming.took();
                taken.push(early.sequence);
            }
        }
        assert_eq!(taken, [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn the_out_of_order_buffer_is_bounded() {
        let mut incoming = Incoming::default();
        let last = i64::try_from(EARLY).unwrap();
        assert!((1..=last).all(|sequence| incoming.arrive(&message(sequence)) == Arrival::Noted));
        assert_eq!(incoming.arrive(&message(last + 1)), Arrival::Dropped);
        assert_eq!(incoming.arrive(&message(1)), Arrival::Noted, "a copy of one that waits");
    }

    #[tokio::test(start_paused = true)]
    async fn unacknowledged_messages_are_resent_and_bounded() {
        let mut outgoing = Outgoing::default();
        for number in 0..WINDOW {
            assert!(outgoing.has_room());
            outgoing.keep(Bytes::from(vec![u8::try_from(number).unwrap()]));
        }
        assert!(!outgoing.has_room());
        outgoing.acknowledge(1);
        assert!(outgoing.has_room());
        assert_eq!(outgoing.resend_at(), Some(Instant::now() + RESEND_AFTER));
        tokio::time::advance(RESEND_AFTER).await;
        assert_eq!(outgoing.resend(), Some(Bytes::from_static(&[0])));
        assert_eq!(outgoing.resend_at(), Some(Instant::now() + RESEND_AFTER));
        outgoing.acknowledge(0);
        assert_eq!(outgoing.resend_all().len(), WINDOW - 2);
        outgoing.acknowledge(0);
        assert_eq!(outgoing.resend_all()[0], Bytes::from_static(&[2]));
    }
}
