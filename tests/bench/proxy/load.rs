//! CPU time and latency under h2load, with 32 requests in flight.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;

use super::setup::Testbed;
use super::{Contender, cpu_ns};
use crate::gauge::{Gauge, in_turn};

/// The number of requests in one round. The machine's speed changes within a second, so short rounds compare best.
const REQUESTS: u32 = 1_500;
/// Each round opens its connections anew. With TLS, rounds are this many times longer and fewer, so that handshakes do not
/// dominate.
const TLS_FACTOR: u8 = 5;
/// The requests before the first round, which open the connections to the targets.
const WARM_UP: u32 = 3_000;

const CIPHER: &str = "TLS_AES_128_GCM_SHA256";

/// The protocol between clients and the proxy. Targets always get HTTP/1.1 without TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Tls,
    Http2,
}

pub(super) fn measure(
    gauge: &mut Gauge,
    all: &[Contender],
    site: &Testbed,
    (case, protocol, group): (&str, Protocol, usize),
    rounds: usize,
) -> Result<()> {
    let port = |one: &Contender| one.ports[group][usize::from(protocol != Protocol::Http1)];
    for one in all {
        run(site, protocol, port(one), WARM_UP)?;
    }
    let factor = if protocol == Protocol::Http1 { 1 } else { TLS_FACTOR };
    let (requests, rounds) = (REQUESTS * u32::from(factor), rounds.div_ceil(factor.into()));
    for one in (0..rounds).flat_map(|round| in_turn(all, round)) {
        let before = cpu_ns(one.pid)?;
        run(site, protocol, port(one), requests)?;
        // The sum falls if a thread has ended.
        let cost = cpu_ns(one.pid)?.saturating_sub(before) as f64 / 1e3 / f64::from(requests);
        gauge.record(&format!("proxy: {case}, CPU for a request, µs"), one.name, cost);
        gauge.record(&format!("proxy: {case}, p99, ms"), one.name, p99_ms(site)?);
    }
    Ok(())
}

// === impl Protocol ===

impl Protocol {
    pub(super) const ALL: [Self; 3] = [Self::Http1, Self::Tls, Self::Http2];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Http1 => "h1",
            Self::Tls => "tls",
            Self::Http2 => "h2",
        }
    }
}

/// Runs h2load. Fails unless every request succeeds with the expected protocol and cipher.
fn run(testbed: &Testbed, protocol: Protocol, port: u16, requests: u32) -> Result<()> {
    let (scheme, flags, negotiated) = match protocol {
        Protocol::Http1 => ("http", ["-c32", "--h1"], "http/1.1"),
        Protocol::Tls => ("https", ["-c32", "--h1"], "http/1.1"),
        Protocol::Http2 => ("https", ["-c8", "-m4"], "h2"),
    };
    let log = testbed.dir.join("requests.tsv");
    // Truncate the log, because h2load appends to it.
    std::fs::write(&log, "")?;
    let mut command = Command::new("h2load");
    command.args(flags).args([
        "-N",
        "10",
        "--tls13-ciphers",
        CIPHER,
        "-n",
        &requests.to_string(),
        "--log-file",
    ]);
    let printed = output(command.arg(log).arg(format!("{scheme}://127.0.0.1:{port}/")))?;
    ensure!(printed.contains(&format!("status codes: {requests} 2xx")), "{printed}");
    ensure!(printed.contains(&format!("Application protocol: {negotiated}")), "{printed}");
    ensure!(protocol == Protocol::Http1 || printed.contains(CIPHER), "{printed}");
    Ok(())
}

/// Returns the p99 latency of the last h2load run. The third column of its log is in microseconds.
fn p99_ms(testbed: &Testbed) -> Result<f64> {
    let log = std::fs::read_to_string(testbed.dir.join("requests.tsv"))?;
    let micros = log.lines().map(|line| line.rsplit('\t').next()?.parse().ok()).collect::<Option<Vec<u32>>>();
    let mut micros = micros.filter(|all| !all.is_empty()).context("read h2load's log")?;
    let at = micros.len() * 99 / 100;
    Ok(f64::from(*micros.select_nth_unstable(at).1) / 1e3)
}
