//! The test application's HTTP server, with one thread per connection and one request per connection.
//!
//! * `/` returns the server's revision, host name and task environment.
//! * `/healthz` returns 200 while the server is serving, and 503 while it drains.
//! * `/slow?ms=N` responds after a delay, and `/busy?ms=N` after using that much CPU time.
//! * `/ask` forwards a request to the task endpoint.
//! * `/echo` upgrades to a connection that echoes all bytes.
//!
//! gRPC calls are echoed too. Requests in flight are always finished, so a client that sees a broken request has found
//! a bug in the scheduler, not in this server.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::settings::Settings;
use crate::{grpc, print_line};

/// A client that sends no request in this time is dropped, so that it cannot hold up a drain.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: u64 = 16 * 1024;

/// A handle to the HTTP server. Clones are cheap and share its state.
#[derive(Clone)]
pub(crate) struct Server {
    settings: Arc<Settings>,
    draining: Arc<AtomicBool>,
    in_flight: Arc<AtomicUsize>,
}

/// Implements `--check`: a container health check for an image without a shell.
pub(crate) fn check(port: u16) -> ExitCode {
    match get(port, "/healthz") {
        Ok(response) if response.starts_with("HTTP/1.1 200") => ExitCode::SUCCESS,
        Ok(_) | Err(_) => ExitCode::FAILURE,
    }
}

// === impl Server ===

impl Server {
    pub(crate) fn new(settings: Arc<Settings>) -> Self {
        Self { settings, draining: Arc::default(), in_flight: Arc::default() }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Accepts and serves connections until the process exits.
    pub(crate) fn serve(&self) -> io::Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, self.settings.port))?;
        print_line(&format!("serving revision {:?} on port {}", self.settings.revision, self.settings.port));
        for connection in listener.incoming() {
            let server = self.clone();
            let connection = connection?;
            self.in_flight.fetch_add(1, Ordering::SeqCst);
            thread::spawn(move || {
                // Ignore errors, such as a client that disconnected.
                let _ = server.serve_connection(&connection);
                server.in_flight.fetch_sub(1, Ordering::SeqCst);
            });
        }
        Ok(())
    }

    /// Starts failing health checks, and returns when the drain time has passed and the last request has finished.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
        thread::sleep(self.settings.drain);
        while self.in_flight.load(Ordering::SeqCst) > 0 {
            thread::sleep(Duration::from_millis(5));
        }
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    fn serve_connection(&self, connection: &TcpStream) -> io::Result<()> {
        connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        if grpc::is_http2(connection) {
            return grpc::serve(connection, || self.is_draining());
        }
        let target = read_target(connection)?;
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        match path {
            "/" => respond(connection, "200 OK", &self.identity()),
            "/healthz" if self.is_draining() => respond(connection, "503 Service Unavailable", "draining\n"),
            "/healthz" => respond(connection, "200 OK", "ok\n"),
            "/slow" => {
                let ms = query.strip_prefix("ms=").and_then(|ms| ms.parse().ok()).unwrap_or(1000);
                thread::sleep(Duration::from_millis(ms));
                respond(connection, "200 OK", &self.identity())
            }
            "/busy" => {
                let ms = query.strip_prefix("ms=").and_then(|ms| ms.parse().ok()).unwrap_or(10);
                work(Duration::from_millis(ms));
                respond(connection, "200 OK", &self.identity())
            }
            "/ask" => match crate::fetch::fetch(query) {
                Ok(answer) => respond(connection, "200 OK", &answer),
                Err(error) => respond(connection, "502 Bad Gateway", &format!("{error}\n")),
            },
            "/echo" => echo(connection),
            _ => respond(connection, "404 Not Found", "no such page\n"),
        }
    }

    /// Returns `name=value` lines that identify this server, including the environment variables that the scheduler
    /// set.
    fn identity(&self) -> String {
        let mut lines = vec![
            format!("revision={}", self.settings.revision),
            format!("hostname={}", std::fs::read_to_string("/etc/hostname").unwrap_or_default().trim()),
        ];
        let reported =
            |name: &str| ["ECS_", "AWS_", "BERTH_", "TASK_"].iter().any(|prefix| name.starts_with(prefix));
        let mut reported: Vec<_> = std::env::vars().filter(|(name, _)| reported(name)).collect();
        reported.sort();
        lines.extend(reported.into_iter().map(|(name, value)| format!("{name}={value}")));
        lines.join("\n") + "\n"
    }
}

/// Uses this much CPU time, also on a busy machine.
#[expect(clippy::disallowed_methods, reason = "this program does not use tokio's clock")]
fn work(time: Duration) {
    // A gap longer than this between two readings of the clock means that the thread was preempted or throttled.
    const LONGEST_STEP: Duration = Duration::from_micros(100);
    let (mut used, mut last) = (Duration::ZERO, Instant::now());
    while used < time {
        let now = Instant::now();
        used += (now - last).min(LONGEST_STEP);
        last = now;
    }
}

/// Reads a whole HTTP request and returns its path and query. The rest is read too, because closing a socket with
/// unread bytes resets the connection.
fn read_target(connection: &TcpStream) -> io::Result<String> {
    let mut request = BufReader::new(connection.take(REQUEST_BYTES_MAX));
    let (mut first, mut line, mut length) = (String::new(), String::new(), 0);
    request.read_line(&mut first)?;
    while request.read_line(&mut line)? > 2 {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap_or(0);
        }
        line.clear();
    }
    io::copy(&mut request.take(length), &mut io::sink())?;
    Ok(first.split(' ').nth(1).unwrap_or_default().to_owned())
}

fn echo(mut connection: &TcpStream) -> io::Result<()> {
    let head = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n";
    connection.write_all(head.as_bytes())?;
    let mut buffer = [0; 1_024];
    loop {
        match connection.read(&mut buffer)? {
            0 => return Ok(()),
            length => connection.write_all(&buffer[..length])?,
        }
    }
}

fn respond(mut connection: &TcpStream, status: &str, body: &str) -> io::Result<()> {
    let length = body.len();
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n");
    connection.write_all(format!("{head}connection: close\r\n\r\n{body}").as_bytes())
}

fn get(port: u16, path: &str) -> io::Result<String> {
    let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    connection.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serve(variables: &[(&str, String)]) -> (Server, u16) {
        // Find a free port by binding and releasing it. The server binds it a moment later.
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        let variable = |name: &str| match name {
            "PORT" => Some(port.to_string()),
            name => variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.clone()),
        };
        let server = Server::new(Arc::new(Settings::from_environment(variable).unwrap()));
        let serving = server.clone();
        thread::spawn(move || serving.serve());
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            thread::yield_now();
        }
        (server, port)
    }

    #[test]
    fn the_root_page_reports_the_revision() {
        let (_server, port) = serve(&[("REVISION", "two".to_owned())]);
        assert!(get(port, "/").unwrap().contains("revision=two\n"));
        assert!(get(port, "/nowhere").unwrap().starts_with("HTTP/1.1 404"));
    }

    #[test]
    fn the_echo_endpoint_returns_what_it_receives() {
        let (_server, port) = serve(&[]);
        let mut connection = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        connection.write_all(b"GET /echo HTTP/1.1\r\n\r\n").unwrap();
        let mut reader = BufReader::new(connection.try_clone().unwrap());
        let mut line = String::new();
        while reader.read_line(&mut line).unwrap() > 2 {}
        connection.write_all(b"hello\n").unwrap();
        line.clear();
        reader.read_line(&mut line).unwrap();
        assert_eq!(line, "hello\n");
    }

    #[test]
    fn a_drain_waits_for_the_request_in_flight_and_is_unhealthy_meanwhile() {
        let (server, port) = serve(&[]);
        let slow = thread::spawn(move || get(port, "/slow?ms=300").unwrap());
        while server.in_flight.load(Ordering::SeqCst) == 0 {
            thread::yield_now();
        }
        let draining = server.clone();
        let drain = thread::spawn(move || draining.drain());
        while !server.draining.load(Ordering::SeqCst) {
            thread::yield_now();
        }
        assert!(get(port, "/healthz").unwrap().starts_with("HTTP/1.1 503"));
        drain.join().unwrap();
        assert!(slow.join().unwrap().starts_with("HTTP/1.1 200"));
    }
}
