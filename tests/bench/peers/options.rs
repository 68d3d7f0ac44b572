//! The options that select a benchmark run's orchestrators and measurements, and the numbers of containers and rounds.

use std::num::NonZeroUsize;

use anyhow::{Context as _, Result, bail, ensure};

const SYSTEMS: [&str; 3] = ["berth", "nomad", "swarm"];
const MEASUREMENTS: [&str; 5] = ["memory", "launch", "update", "host-loss", "leader-loss"];

pub(super) struct Options {
    systems: Vec<String>,
    measurements: Vec<String>,
    /// The number of containers in the service.
    pub(super) containers: usize,
    /// How often each measurement is repeated. With `None`, the number depends on the measurement's duration.
    pub(super) rounds: Option<usize>,
}

// === impl Options ===

impl Options {
    /// Parses the command line. Arguments without `--` are benchmark names, and are ignored.
    pub(super) fn parse(arguments: &[String]) -> Result<Self> {
        let mut options = Self {
            systems: SYSTEMS.map(str::to_owned).to_vec(),
            measurements: MEASUREMENTS.map(str::to_owned).to_vec(),
            containers: 30,
            rounds: None,
        };
        for argument in arguments.iter().filter(|argument| argument.starts_with("--")) {
            match argument.split_once('=') {
                Some(("--system", list)) => options.systems = choose(list, &SYSTEMS)?,
                Some(("--measure", list)) => options.measurements = choose(list, &MEASUREMENTS)?,
                Some(("--containers", count)) => options.containers = positive(count)?,
                Some(("--rounds", count)) => options.rounds = Some(positive(count)?),
                _ => bail!("{argument} is not --system=LIST, --measure=LIST, --containers=N or --rounds=N"),
            }
        }
        ensure!(options.containers >= super::testbed::HOSTS, "--containers: every host needs one");
        Ok(options)
    }

    pub(super) fn has_system(&self, name: &str) -> bool {
        self.systems.iter().any(|system| system.eq_ignore_ascii_case(name))
    }

    pub(super) fn has(&self, measurement: &str) -> bool {
        self.measurements.iter().any(|wanted| wanted == measurement)
    }
}

fn choose(list: &str, known: &[&str]) -> Result<Vec<String>> {
    let checked = |name: &str| {
        ensure!(known.contains(&name), "{name:?} is not one of {}", known.join(", "));
        Ok(name.to_owned())
    };
    list.split(',').map(checked).collect()
}

fn positive(text: &str) -> Result<usize> {
    text.parse().map(NonZeroUsize::get).with_context(|| format!("{text:?} is not a positive number"))
}
