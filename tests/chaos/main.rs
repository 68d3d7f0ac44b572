//! `make chaos`: runs the shop example on three hosts under a seeded schedule of faults, and checks what Berth
//! guarantees.
//!
//! Exits with 0 if all checks passed, 1 after a violation, and 2 if the run itself failed. `--plant all` introduces
//! bugs on purpose, and exits with 0 if the matching check detected each of them.
#![forbid(unsafe_code)]

mod changes;
mod checks;
mod clients;
mod cluster;
mod faults;
mod history;
mod kernel;
mod planted_bugs;
mod progress;
mod report;
mod run;
mod schedule;
mod violation;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use berth_process::entropy::Entropy;
use berth_tests::harness::require_hosts;
use berth_tests::harness::software::require_software;

use crate::cluster::IMAGES;
use crate::planted_bugs::{PLANTED_BUGS, PlantedBug};
use crate::progress::print_line;
use crate::run::Options;
use crate::violation::Violation;

const USAGE: &str =
    "usage: berth-chaos [--minutes N] [--seed N] [--round N] [--every N] [--hold SECONDS] [--plant NAME|all]
  --round  the round of the schedule to start with
  --every  play only every Nth round; `--round 3 --every 3` plays those with half-alive hosts
  --hold   how long the cluster keeps running after a failure";

#[tokio::main(worker_threads = 1)]
async fn main() -> ExitCode {
    Box::pin(start()).await.unwrap_or_else(|error| {
        print_line(&format!("error: {error:#}"));
        ExitCode::from(2)
    })
}

async fn start() -> Result<ExitCode> {
    let (options, plants) = parse(std::env::args().skip(1))?;
    ensure!(require_hosts() && require_software(&IMAGES), "root, Docker and the images are required");
    let logs = std::env::temp_dir().join(format!("berth-chaos-{}-{}", options.seed, std::process::id()));
    print_line(&format!("seed {}, logs in {}", options.seed, logs.display()));
    let Err(error) = Box::pin(run::run(options, &plants, &logs)).await else {
        if std::env::var_os("BERTH_KEEP").is_none() {
            std::fs::remove_dir_all(&logs).with_context(|| format!("remove {}", logs.display()))?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    print_line(&format!("FAILED with seed {}; logs are in {}", options.seed, logs.display()));
    print_line(&error.downcast::<Violation>()?.to_string());
    Ok(ExitCode::FAILURE)
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<(Options, Vec<PlantedBug>)> {
    let seed = Entropy::system().below(1_000_000);
    let mut options =
        Options { seed, length: Duration::from_secs(600), first_round: 1, every: 1, hold: Duration::ZERO };
    let mut plants = Vec::new();
    while let Some(flag) = arguments.next() {
        let value = arguments.next().context(USAGE)?;
        let number = || value.parse::<u32>().map(u64::from).with_context(|| format!("{flag} {value}"));
        match flag.as_str() {
            "--minutes" => options.length = Duration::from_secs(60 * number()?),
            "--seed" => options.seed = number()?,
            "--round" => options.first_round = number()?,
            "--every" => options.every = usize::try_from(number()?)?.max(1),
            "--hold" => options.hold = Duration::from_secs(number()?),
            "--plant" => {
                plants =
                    PLANTED_BUGS.into_iter().filter(|plant| value == "all" || value == plant.name).collect();
                ensure!(
                    !plants.is_empty(),
                    "--plant takes `all` or one of {:?}",
                    PLANTED_BUGS.map(|it| it.name)
                );
            }
            _ => bail!(USAGE),
        }
    }
    Ok((options, plants))
}
