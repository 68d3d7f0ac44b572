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
const MAX_OUT_OF_ORDER: usize = 64;

/// The timeout after which an unacknowledged message is resent. The client's own timeout is between 0.2 and 1 s.
pub(super) const RESEND_AFTER: Duration = Duration::from_millis(500);

/// The send window: the messages to the client that have not been acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct SendWindow {
    next: i64,
    unacknowledged: VecDeque<Unacknowledged>,
}

#[derive(Debug)]
struct Unacknowledged {
    sequence: i64,
    bytes: Bytes,
    sent_at: Instant,
}

/// The receive window, which puts the client's messages in order.
#[derive(Debug, Default)]
pub(super) struct ReceiveWindow {
    expected: i64,
    out_of_order: BTreeMap<i64, Message>,
}

/// The classification of a received message by its sequence number.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The message is the next in sequence.
    Next,
    /// The message is a duplicate, or was buffered because it is out of order. It must be acknowledged.
    DuplicateOrBuffered,
    /// The out-of-order buffer is full. The client will resend the message.
    Dropped,
}

// === impl SendWindow ===

impl SendWindow {
    /// Returns whether the send window has room for another message.
    pub(super) fn has_room(&self) -> bool {
        self.unacknowledged.len() < WINDOW
    }

    /// Returns whether all sent messages have been acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.unacknowledged.is_empty()
    }

    /// Returns the sequence number for the next message.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Retains a message that is being sent with the next sequence number, until it is acknowledged.
    pub(super) fn push(&mut self, bytes: Bytes) {
        self.unacknowledged.push_back(Unacknowledged { sequence: self.next, bytes, sent_at: Instant::now() });
        self.next += 1;
    }

    /// Removes a message that the client has acknowledged.
    pub(super) fn acknowledge(&mut self, sequence: i64) {
        self.unacknowledged.retain(|kept| kept.sequence != sequence);
    }

    /// Returns when the oldest unacknowledged message must be resent.
    pub(super) fn resend_at(&self) -> Option<Instant> {
        self.unacknowledged.front().map(|oldest| oldest.sent_at + RESEND_AFTER)
    }

    /// Returns the oldest unacknowledged message for resending, and restarts its timer.
    pub(super) fn resend(&mut self) -> Option<Bytes> {
        let oldest = self.unacknowledged.front_mut()?;
        oldest.sent_at = Instant::now();
        Some(oldest.bytes.clone())
    }

    /// Returns all unacknowledged messages for resending on a new connection, and restarts their timers.
    pub(super) fn resend_all(&mut self) -> Vec<Bytes> {
        let now = Instant::now();
        for kept in &mut self.unacknowledged {
            kept.sent_at = now;
        }
        self.unacknowledged.iter().map(|kept| kept.bytes.clone()).collect()
    }
}

// === impl ReceiveWindow ===

impl ReceiveWindow {
    /// Classifies a received message, and buffers it if it is out of order. Does not advance the expected sequence
    /// number; [`Self::advance`] does that.
    pub(super) fn classify(&mut self, message: &Message) -> Arrival {
        if message.sequence == self.expected {
            return Arrival::Next;
        }
        if message.sequence < self.expected || self.out_of_order.contains_key(&message.sequence) {
            return Arrival::DuplicateOrBuffered;
        }
        if self.out_of_order.len() >= MAX_OUT_OF_ORDER {
            return Arrival::Dropped;
        }
        self.out_of_order.insert(message.sequence, message.clone());
        Arrival::DuplicateOrBuffered
    }

    /// Returns the next message in sequence, if it is in the buffer.
    pub(super) fn next_buffered(&self) -> Option<Message> {
        self.out_of_order.get(&self.expected).cloned()
    }

    /// Advances the expected sequence number, once the message with that number has been processed.
    pub(super) fn advance(&mut self) {
        self.out_of_order.remove(&self.expected);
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
        let mut incoming = ReceiveWindow::default();
        let mut taken = Vec::new();
        for sequence in [1, 0, 0, 1, 3, 4, 3, 2, 4, 5, 0] {
            let message = message(sequence);
            if incoming.classify(&message) == Arrival::Next {
                incoming.advance();
                taken.push(message.sequence);
            }
            while let Some(early) = incoming.next_buffered() {
                incoming.advance();
                taken.push(early.sequence);
            }
        }
        assert_eq!(taken, [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn the_out_of_order_buffer_is_bounded() {
        let mut incoming = ReceiveWindow::default();
        let last = i64::try_from(MAX_OUT_OF_ORDER).unwrap();
        assert!(
            (1..=last).all(|sequence| incoming.classify(&message(sequence)) == Arrival::DuplicateOrBuffered)
        );
        assert_eq!(incoming.classify(&message(last + 1)), Arrival::Dropped);
        assert_eq!(incoming.classify(&message(1)), Arrival::DuplicateOrBuffered, "a copy of one that waits");
    }

    #[tokio::test(start_paused = true)]
    async fn unacknowledged_messages_are_resent_and_bounded() {
        let mut outgoing = SendWindow::default();
        for number in 0..WINDOW {
            assert!(outgoing.has_room());
            outgoing.push(Bytes::from(vec![u8::try_from(number).unwrap()]));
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
