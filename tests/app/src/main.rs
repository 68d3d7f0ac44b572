//! The web server that the demo and the tests deploy.
//!
//! It is one static binary in an otherwise empty image. Environment variables control its behaviour (see [`settings`]),
//! so that one image can act as a healthy service, a slow one, a crashing one and one that will not stop. It knows
//! nothing of Berth: it plays the user's application in every test.
#![forbid(unsafe_code)]

mod fetch;
mod grpc;
mod server;
mod settings;

use std::io::Read as _;
use std::os::unix::net::UnixListener;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use server::Server;
use settings::Settings;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

fn main() -> ExitCode {
    let settings = match Settings::from_environment(|name| std::env::var(name).ok()) {
        Ok(settings) => Arc::new(settings),
        Err(error) => {
            print_line(&error);
            return ExitCode::from(64);
        }
    };
    if std::env::args().any(|argument| argument == "--check") {
        return server::check(settings.port);
    }
    run(settings)
}

fn run(settings: Arc<Settings>) -> ExitCode {
    // Install the handlers before any slow work: PID 1 of a container does not receive signals that it has no handler
    // for.
    let mut signals = match Signals::new([SIGTERM, SIGINT]) {
        Ok(signals) => signals,
        Err(error) => {
            print_line(&format!("cannot listen for signals: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let server = Server::new(Arc::clone(&settings));
    let running = server.clone();
    thread::spawn(move || run_workload(&running));
    for _ in signals.forever() {
        if settings.ignore_term {
            print_line("SIGTERM ignored");
            continue;
        }
        print_line("SIGTERM: draining");
        server.drain();
        print_line("drained");
        return ExitCode::SUCCESS;
    }
    ExitCode::FAILURE
}

/// Listens on a Unix socket, and prints what each connection sends, as text.
fn print_from(path: &str) {
    let listener = match UnixListener::bind(path) {
        Ok(listener) => listener,
        Err(error) => return print_line(&format!("cannot listen at {path}: {error}")),
    };
    for connection in listener.incoming().flatten() {
        thread::spawn(move || {
            let (mut connection, mut piece) = (connection, [0; 4096]);
            while let Ok(length @ 1..) = connection.read(&mut piece) {
                print_line(&format!("got {}", String::from_utf8_lossy(&piece[..length])));
            }
        });
    }
}

/// Runs the configured behaviour: prints log lines, allocates memory, waits, and then serves or exits.
fn run_workload(server: &Server) {
    let settings = server.settings();
    let padding = ".".repeat(settings.log_padding);
    for line in (1..=settings.log_lines).take_while(|_| !server.is_draining()) {
        print_line(&format!("line {line}{padding}"));
    }
    if let Some(path) = settings.listen_at.clone() {
        thread::spawn(move || print_from(&path));
    }
    let hog = take_memory(settings.memory_hog_mib);
    thread::sleep(settings.start_delay);
    if let Some(code) = settings.exits_at_once() {
        std::process::exit(code);
    }
    if let Some(delay) = settings.crash_after {
        let code = settings.exit_code.unwrap_or(1);
        thread::spawn(move || {
            thread::sleep(delay);
            print_line(&format!("exiting with {code}"));
            std::process::exit(code);
        });
    }
    if let Err(error) = server.serve() {
        print_line(&format!("cannot serve on port {}: {error}", settings.port));
        std::process::exit(1);
    }
    drop(hog);
}

/// Allocates memory and writes to every page, because untouched pages do not count as used.
fn take_memory(mib: usize) -> Vec<u8> {
    const PAGE_BYTES: usize = 4096;
    let mut memory = vec![0_u8; mib * 1024 * 1024];
    for byte in memory.iter_mut().step_by(PAGE_BYTES) {
        *byte = 1;
    }
    memory
}

#[expect(clippy::print_stdout, reason = "the log tests read this output")]
fn print_line(line: &str) {
    println!("{line}");
}
