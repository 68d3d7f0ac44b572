//! Measures how long PostgreSQL is down when its image changes and the pull is slow, beside Docker Compose.
//!
//! Each contender has a machine with its own Docker and its own registry, and deploys the same Compose file.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::requirement::require_docker_compose;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::{POSTGRES, SHOP, require_software};
use berth_tests::harness::wait::try_until;
use tokio::time::Instant;

use super::gauge::{Gauge, in_turn};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/image_change");
const PULL: Duration = Duration::from_secs(30);
const REGISTRY_STARTS_WITHIN: Duration = Duration::from_secs(120);
const ROUNDS: usize = 3;

const BERTH: Contender = Contender { name: "Berth", host: "m1", operator: CLIENT, program: "berth compose" };
const COMPOSE: Contender =
    Contender { name: "Docker Compose", host: "m2", operator: "m2", program: "/var/tmp/docker-compose" };

pub(crate) async fn measure(gauge: &mut Gauge) {
    let Some(compose) = require_docker_compose() else { return };
    let Some(disk) = require_system(System::Debian12).filter(|_| require_software(&[POSTGRES, SHOP])) else {
        return;
    };
    gauge.repeat(3, async |gauge| compare(gauge, &disk, &compose).await).await;
}

struct Contender {
    name: &'static str,
    /// The machine that runs the containers.
    host: &'static str,
    /// The machine that runs `program`.
    operator: &'static str,
    program: &'static str,
}

/// A running `probe.py`.
struct Probe {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

// === impl Contender ===

impl Contender {
    async fn prepare(&self, site: &Site) -> Result<()> {
        site.upload(self.operator, &Path::new(FILES).join("compose.yaml"))?;
        site.upload(self.host, &Path::new(FILES).join("registry.py"))?;
        let seconds = PULL.as_secs();
        site.run(self.host, &format!("systemd-run python3 /var/tmp/registry.py {POSTGRES} {seconds}"))?;
        try_until(REGISTRY_STARTS_WITHIN, async || site.run(self.host, "curl --fail 127.0.0.1:5000/v2/"))
            .await?;
        self.deploy(site, 0)
    }

    fn deploy(&self, site: &Site, tag: usize) -> Result<()> {
        site.run(self.operator, &format!("cd /var/tmp; TAG={tag} {} up --wait", self.program)).map(drop)
    }

    #[expect(clippy::print_stderr, reason = "shows progress")]
    fn change_image(&self, gauge: &mut Gauge, site: &Site, tag: usize) -> Result<()> {
        let inside = "docker exec --interactive $(docker ps --quiet --filter label=probe)";
        let by_name = Probe::start(site, self.host, &format!("{inside} python3 - db {tag}"))?;
        let published = Probe::start(site, CLIENT, &format!("python3 - {} {tag}", site.address(self.host)))?;
        let began = Instant::now();
        self.deploy(site, tag)?;
        let took = began.elapsed();
        ensure!(took >= PULL, "{} took only {took:?}, so it cannot have pulled the image", self.name);
        for (figure, seconds) in [
            ("image change: down by service name, s", by_name.downtime_seconds()?),
            ("image change: down at the published port, s", published.downtime_seconds()?),
            ("image change: compose up --wait, s", took.as_secs_f64()),
        ] {
            eprintln!("{}, {figure}: {seconds:.2}", self.name);
            gauge.record(figure, self.name, seconds);
        }
        Ok(())
    }
}

// === impl Probe ===

impl Probe {
    /// Runs a line that reads the script from stdin, and waits until the database has responded to it.
    fn start(site: &Site, machine: &str, line: &str) -> Result<Self> {
        let script = File::open(Path::new(FILES).join("probe.py"))?;
        let mut child = site.command(machine, line).stdin(script).stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("stdout is piped")?).lines();
        lines.next().with_context(|| format!("`{line}` does not reach the database"))??;
        Ok(Self { child, lines })
    }

    fn downtime_seconds(mut self) -> Result<f64> {
        self.child.wait()?;
        Ok(self.lines.next().context("the new database does not respond")??.parse()?)
    }
}

async fn compare(gauge: &mut Gauge, disk: &Path, compose: &Path) -> Result<()> {
    let rounds = std::env::var("BERTH_BENCH_ROUNDS").map_or(Ok(ROUNDS), |rounds| rounds.parse())?;
    let site = Site::boot(disk, 2).await?;
    site.load_images(&[POSTGRES, SHOP])?;
    site.install(BERTH.host)?;
    site.upload(COMPOSE.operator, compose)?;
    let contenders = [BERTH, COMPOSE];
    for contender in &contenders {
        contender.prepare(&site).await?;
    }
    for round in 0..rounds {
        for contender in in_turn(&contenders, round) {
            contender.change_image(gauge, &site, round + 1)?;
        }
    }
    Ok(())
}
