//! A gRPC echo server: every call gets its messages back and ends with status OK. It implements only as much cleartext
//! HTTP/2 as that needs.
//!
//! Request headers make no difference here, so they are not decoded. Source: RFC 9113.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The HTTP/2 connection preface, which distinguishes an HTTP/2 connection from HTTP/1.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How often an idle connection checks whether the server is shutting down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const BODY: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// HTTP/2 frame flags. The meaning of the lowest bit depends on the frame type.
const END_STREAM: u8 = 1;
const ACKNOWLEDGED: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

/// `:status: 200` and `content-type: application/grpc`, encoded with indexes into HPACK's static table.
const HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";
const TRAILERS: &[u8] = b"\x00\x0bgrpc-status\x010";

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: Vec<u8>,
}

/// Whether the connection starts with the HTTP/2 preface.
pub(crate) fn is_http2(connection: &TcpStream) -> bool {
    let mut begin = [0; 3];
    matches!(connection.peek(&mut begin), Ok(3)) && PREFACE.starts_with(&begin)
}

/// Serves gRPC calls until the client disconnects, or until the server is shutting down and no call is in progress.
pub(crate) fn serve(mut connection: &TcpStream, is_ending: impl Fn() -> bool) -> io::Result<()> {
    connection.read_exact(&mut [0; PREFACE.len()])?;
    send(connection, (SETTINGS, 0, 0), &[])?;
    let mut calls = BTreeSet::new();
    loop {
        connection.set_read_timeout(Some(POLL_INTERVAL))?;
        match connection.peek(&mut [0]) {
            Ok(0) => return Ok(()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if calls.is_empty() && is_ending() {
                    return send(connection, (GO_AWAY, 0, 0), &[0; 8]);
                }
                continue;
            }
            Err(error) => return Err(error),
        }
        connection.set_read_timeout(None)?;
        let Frame { kind, flags, stream, payload } = receive(connection)?;
        match kind {
            SETTINGS if flags & ACKNOWLEDGED == 0 => send(connection, (SETTINGS, ACKNOWLEDGED, 0), &[])?,
            PING if flags & ACKNOWLEDGED == 0 => send(connection, (PING, ACKNOWLEDGED, 0), &payload)?,
            HEADERS => {
                calls.insert(stream);
                send(connection, (HEADERS, END_HEADERS, stream), HEAD)?;
            }
            BODY if !payload.is_empty() => {
                let grant = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
                send(connection, (WINDOW_UPDATE, 0, 0), &grant)?;
                let padding = if flags & PADDED == 0 { None } else { payload.first() };
                let own =
                    usize::from(padding.is_some())..payload.len() - padding.map_or(0, |it| usize::from(*it));
                send(connection, (BODY, 0, stream), payload.get(own).unwrap_or_default())?;
                if flags & END_STREAM == 0 {
                    send(connection, (WINDOW_UPDATE, 0, stream), &grant)?;
                }
            }
            RESET => drop(calls.remove(&stream)),
            GO_AWAY => return Ok(()),
            _ => {}
        }
        if matches!(kind, HEADERS | BODY) && flags & END_STREAM != 0 {
            calls.remove(&stream);
            send(connection, (HEADERS, END_HEADERS | END_STREAM, stream), TRAILERS)?;
        }
    }
}

fn receive(mut connection: &TcpStream) -> io::Result<Frame> {
    let mut head = [0; 9];
    connection.read_exact(&mut head)?;
    let [long, longer, longest, kind, flags, stream @ ..] = head;
    let length = usize::from(long) << 16 | usize::from(longer) << 8 | usize::from(longest);
    let mut payload = vec![0; length];
    connection.read_exact(&mut payload)?;
    Ok(Frame { kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1), payload })
}

fn send(mut connection: &TcpStream, (kind, flags, stream): (u8, u8, u32), payload: &[u8]) -> io::Result<()> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX).to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    connection.write_all(&[head.as_slice(), payload].concat())
}
