//! CPU time and latency under h2load, with 32 requests in flight.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;

use super::setup::Testbed;
use super::{Contender, cpu_ns};
use crate::report;

/// The number of requests in one measurement round. Another `WARM_UP` requests are sent before the first round, to open
/// connections to the targets.
const REQUESTS: u32 = 25_000;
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
    all: &[Contender; 3],
    site: &Testbed,
    (case, protocol, group): (&str, Protocol, usize),
    rounds: usize,
) -> Result<()> {
    let port = |one: &Contender| one.ports[group][usize::from(protocol != Protocol::Http1)];
    for one in all {
        run(site, protocol, port(one), WARM_UP)?;
    }
    let mut samples: [(Vec<f64>, Vec<f64>); 3] = Default::default();
    for round in 0..rounds {
        for turn in 0..all.len() {
            let at = (round + turn) % all.len();
            let before = cpu_ns(all[at].pid)?;
            run(site, protocol, port(&all[at]), REQUESTS)?;
            samples[at].0.push((cpu_ns(all[at].pid)? - before) as f64 / 1e3 / f64::from(REQUESTS));
            samples[at].1.push(p99_ms(site)?);
        }
    }
    let medians = samples.map(|(costs, latencies)| (median(costs), median(latencies)));
    for (one, (cost, latency)) in all.iter().zip(medians) {
        report(
            &format!("proxy: {case}, CPU a request and p99, {}", one.name),
            &format!("{cost:.1} us, {latency:.2} ms"),
        );
    }
    report(
        &format!("proxy: {case}, Berth's CPU to HAProxy's"),
        &format!("{:.2}", medians[0].0 / medians[1].0),
    );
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

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}
