//! Measures two everyday updates beside Docker Compose: a changed line on a large base image, and a site on SQLite.
//!
//! Each contender has a machine of its own, on which a script deploys and measures. The script prints a JSON object with
//! the figures of each round.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use berth_tests::harness::requirement::require_docker_compose;
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::{SHOP, require_software};

use super::gauge::{Gauge, in_turn};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/updates");

const BERTH: Contender = Contender { name: "Berth", host: "m1", program: "berth compose" };
const COMPOSE: Contender =
    Contender { name: "Docker Compose", host: "m2", program: "/var/tmp/docker-compose" };

/// These figures are summed over the rounds of a start, because a median would hide a rare failure.
const TOTALS: [&str; 2] = ["failed requests", "lost or doubled rows"];

struct Contender {
    name: &'static str,
    host: &'static str,
    program: &'static str,
}

struct Benchmark {
    title: &'static str,
    script: &'static str,
    system: System,
    rounds: usize,
}

pub(crate) async fn measure_changed_line(gauge: &mut Gauge) {
    let stores = [
        ("changed line, containerd store", System::Debian13),
        ("changed line, classic store", System::Debian12),
    ];
    for (title, system) in stores {
        Benchmark { title, script: "changed_line.py", system, rounds: 3 }.measure(gauge).await;
    }
}

pub(crate) async fn measure_single_writer(gauge: &mut Gauge) {
    let benchmark = Benchmark {
        title: "site on SQLite",
        script: "single_writer.py",
        system: System::Debian13,
        rounds: 10,
    };
    benchmark.measure(gauge).await;
}

impl Benchmark {
    async fn measure(&self, gauge: &mut Gauge) {
        let Some(compose) = require_docker_compose() else { return };
        let Some(disk) = require_system(self.system).filter(|_| require_software(&[SHOP])) else { return };
        gauge.repeat(3, async |gauge| self.compare(gauge, &disk, &compose).await).await;
    }

    #[expect(clippy::print_stderr, reason = "shows progress")]
    async fn compare(&self, gauge: &mut Gauge, disk: &Path, compose: &Path) -> Result<()> {
        let rounds = std::env::var("BERTH_BENCH_ROUNDS").map_or(Ok(self.rounds), |rounds| rounds.parse())?;
        let site = Site::boot(disk, 2).await?;
        site.load_images(&[SHOP])?;
        site.install(BERTH.host)?;
        site.share_profile(BERTH.host)?;
        site.upload(COMPOSE.host, compose)?;

        let contenders = [BERTH, COMPOSE];
        let mut totals = BTreeMap::new();
        // Round 0 is the first deployment.
        for round in 0..=rounds {
            for contender in in_turn(&contenders, round) {
                let Contender { name, host, program } = contender;
                site.upload(host, &Path::new(FILES).join(self.script))?;
                let line =
                    format!("python3 /var/tmp/{} {round} {} {program}", self.script, site.address(host));
                let figures: BTreeMap<String, f64> = serde_json::from_str(&site.run(host, &line)?)?;
                for (figure, value) in figures {
                    eprintln!("{name}, {figure}: {value:.2}");
                    if TOTALS.contains(&figure.as_str()) {
                        *totals.entry((figure, *name)).or_insert(0.0) += value;
                    } else {
                        gauge.record(&format!("{}: {figure}", self.title), name, value);
                    }
                }
            }
        }

        for ((figure, name), total) in totals {
            gauge.record(&format!("{}: {figure} in {rounds} updates", self.title), name, total);
        }
        Ok(())
    }
}
