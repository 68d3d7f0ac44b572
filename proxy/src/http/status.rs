//! Finds the status codes of HTTP/1 responses in a TCP connection that the proxy relays without parsing it.
//!
//! Message framing is not followed. A response is expected only at the start of a turn: the first bytes that the target sends after the
//! client has sent something. So the codes are a sample, without pipelined responses and status lines that are split over reads.

use crate::limits::{STATUS_BYTES, WATCHED_TURNS};

/// The state of watching one connection. The default watches nothing.
#[derive(Debug, Default)]
pub(crate) struct StatusWatcher {
    turns_left: u8,
    is_reply_due: bool,
    has_seen_http: bool,
}

// === impl StatusWatcher ===

impl StatusWatcher {
    pub(crate) fn start() -> Self {
        Self { turns_left: WATCHED_TURNS, ..Self::default() }
    }

    /// Records that the client has sent something.
    pub(crate) const fn record_request(&mut self) {
        self.is_reply_due = self.turns_left > 0;
    }

    /// Returns whether the target's next bytes start a turn that is watched.
    pub(crate) const fn is_reply_due(&self) -> bool {
        self.is_reply_due
    }

    /// Takes the start of a read from the target. Returns the status if a final response begins there.
    pub(crate) fn record_reply(&mut self, bytes: &[u8]) -> Option<u16> {
        if !self.is_reply_due || bytes.is_empty() {
            return None;
        }
        let status = parse(bytes);
        self.has_seen_http |= status.is_some();
        let is_other_protocol = !self.has_seen_http || status == Some(101);
        self.turns_left = if is_other_protocol { 0 } else { self.turns_left.saturating_sub(1) };
        // The final response may follow an interim one, such as 103, without another byte from the client.
        let is_interim = matches!(status, Some(100..200));
        self.is_reply_due = is_interim && self.turns_left > 0;
        status.filter(|_| !is_interim)
    }
}

/// Returns the code of the status line at the start of `bytes`.
fn parse(bytes: &[u8]) -> Option<u16> {
    let line = bytes.first_chunk::<STATUS_BYTES>()?;
    let [b'0' | b'1', b' ', digits @ .., b' ' | b'\r' | b'\n'] = line.strip_prefix(b"HTTP/1.")? else {
        return None;
    };
    http::StatusCode::from_bytes(digits).ok().map(|status| status.as_u16())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\n";
    const FAILED: &str = "HTTP/1.1 500 Internal Server Error\r\n";

    /// Returns the statuses found in a connection. Each turn is a request and the reads from the target that follow it.
    fn statuses(turns: &[&[&str]]) -> Vec<u16> {
        let mut watcher = StatusWatcher::start();
        let mut found = Vec::new();
        for reads in turns {
            watcher.record_request();
            found.extend(reads.iter().filter_map(|read| watcher.record_reply(read.as_bytes())));
        }
        found
    }

    #[test]
    fn only_a_complete_status_code_is_parsed() {
        let rows = [
            (OK, Some(200)),
            ("HTTP/1.0 502 ", Some(502)),
            ("HTTP/1.1 404\r\n", Some(404)),
            ("HTTP/1.1 500", None),
            ("HTTP/1.1 5000 ", None),
            ("HTTP/1.1 099 ", None),
            ("HTTP/1.1 +50 ", None),
            ("HTTP/2.0 200 ", None),
            ("http/1.1 200 ", None),
            ("", None),
        ];
        for (text, expected) in rows {
            assert_eq!(parse(text.as_bytes()), expected, "{text:?}");
        }
    }

    #[test]
    fn only_the_start_of_a_turn_counts() {
        assert_eq!(statuses(&[&[OK, FAILED], &["", FAILED]]), [200, 500]);
        assert_eq!(StatusWatcher::start().record_reply(FAILED.as_bytes()), None, "nothing was requested");
    }

    #[test]
    fn another_protocol_ends_the_watching() {
        assert_eq!(statuses(&[&["+PONG\r\n"], &[FAILED]]), [0; 0]);
        assert_eq!(statuses(&[&[OK], &["HTTP/1.1 101 Switching Protocols\r\n", FAILED], &[FAILED]]), [200]);
    }

    #[test]
    fn an_interim_response_is_skipped() {
        assert_eq!(statuses(&[&["HTTP/1.1 100 Continue\r\n\r\n"], &[FAILED]]), [500]);
        assert_eq!(statuses(&[&["HTTP/1.1 103 Early Hints\r\n\r\n", OK]]), [200]);
    }

    #[test]
    fn a_split_status_line_loses_only_its_own_response() {
        assert_eq!(statuses(&[&[OK], &["HTTP/1.1 5", "00 Oops\r\n"], &[FAILED]]), [200, 500]);
    }

    #[test]
    fn the_watched_turns_are_bounded() {
        assert_eq!(statuses(&[&[OK][..]; 100]).len(), usize::from(WATCHED_TURNS));
        assert_eq!(statuses(&[&["HTTP/1.1 102 Processing\r\n\r\n"; 100], &[OK]]), [0; 0]);
    }
}
