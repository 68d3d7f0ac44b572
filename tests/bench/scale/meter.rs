//! Measures the CPU time and network traffic that a simulation's processes use between two moments.

use std::time::Duration;

use anyhow::{Context as _, Result};
use berth_tests::harness::fleet::Member;
use berth_tests::harness::simulation::Simulation;
use tokio::time::Instant;

/// The unit of times in `/proc`. Source: proc(5), `USER_HZ`.
const TICK: Duration = Duration::from_millis(10);

/// A snapshot of the CPU and network counters.
pub(super) struct Meter {
    at: Instant,
    totals: Usage,
}

/// The resources used in an interval: CPU time in seconds, and network traffic in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    pub(super) seconds: f64,
    pub(super) controllers: [f64; 3],
    /// The CPU time of the simulator processes, which run all agents and all proxies but one.
    pub(super) simulators: f64,
    pub(super) full_proxy: f64,
    /// The bytes that crossed the loopback interface, including TLS and TCP/IP headers.
    pub(super) bytes: f64,
}

// === impl Meter ===

impl Meter {
    pub(super) fn start(simulation: &Simulation) -> Result<Self> {
        let controller = |number| cpu_seconds(simulation.fleet.pid(Member::Controller(number)));
        let totals = Usage {
            seconds: 0.0,
            controllers: [controller(0)?, controller(1)?, controller(2)?],
            simulators: cpu_seconds(simulation.agents.pid())? + cpu_seconds(simulation.proxies.pid())?,
            full_proxy: cpu_seconds(simulation.full_proxy.pid())?,
            bytes: loopback_bytes()?,
        };
        Ok(Self { at: Instant::now(), totals })
    }

    /// Returns the usage since this meter was started.
    pub(super) fn read(&self, simulation: &Simulation) -> Result<Usage> {
        let (now, before) = (Self::start(simulation)?.totals, &self.totals);
        Ok(Usage {
            seconds: self.at.elapsed().as_secs_f64(),
            controllers: std::array::from_fn(|number| now.controllers[number] - before.controllers[number]),
            simulators: now.simulators - before.simulators,
            full_proxy: now.full_proxy - before.full_proxy,
            bytes: now.bytes - before.bytes,
        })
    }
}

// === impl Usage ===

impl Usage {
    pub(super) fn all_controllers(&self) -> f64 {
        self.controllers.iter().sum()
    }

    /// Returns this usage minus the usage that the rates in `idle` would add up to over the same duration.
    pub(super) fn above(&self, idle: &Self) -> Self {
        let extra = |used: f64, usual: f64| used - usual * self.seconds / idle.seconds;
        Self {
            seconds: self.seconds,
            controllers: std::array::from_fn(|at| extra(self.controllers[at], idle.controllers[at])),
            simulators: extra(self.simulators, idle.simulators),
            full_proxy: extra(self.full_proxy, idle.full_proxy),
            bytes: extra(self.bytes, idle.bytes),
        }
    }

    /// Converts CPU time to a percentage of one core.
    pub(super) fn percent(&self, cpu_seconds: f64) -> f64 {
        100.0 * cpu_seconds / self.seconds
    }
}

/// Returns a process's user and system time, including that of threads that have exited. Returns zero for a process
/// that was killed.
pub(crate) fn cpu_seconds(pid: Option<u32>) -> Result<f64> {
    let Some(pid) = pid else { return Ok(0.0) };
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(") ").context("a process name in /proc/PID/stat")?.1.split(' ');
    let ticks = fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks * TICK.as_secs_f64())
}

pub(crate) fn loopback_bytes() -> Result<f64> {
    let devices = std::fs::read_to_string("/proc/net/dev")?;
    let counters = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    Ok(counters.and_then(|line| line.split_whitespace().next()).context("lo in /proc/net/dev")?.parse()?)
}
