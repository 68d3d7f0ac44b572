//! The machines on which the operator works, and the events that affect all projects there.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::run;
use berth_tests::harness::require_shell_image;
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};
use berth_tests::harness::wait::try_until;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep_until};

use super::sequence::Event;
use crate::install::restore::{SEAWEED, STORE};

pub(super) const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
/// The timeout of each command and wait. Dozens of projects may share two cores.
pub(super) const PATIENCE: Duration = Duration::from_secs(400);
const DRILL_HOST: &str = "m4";
const LEDGER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/operator/ledger.py");
/// How long a host must be lost before its volumes are recovered.
const RECOVERY_WAIT: Duration = Duration::from_secs(120);
/// How long it may take to declare a host lost, or for a host that has booted to connect.
const DETECTION: Duration = Duration::from_secs(20);

pub(super) struct Tools {
    disk: PathBuf,
    weed: PathBuf,
}

pub(super) struct Stage {
    _ledger: Child,
    pub(super) site: Site,
    /// The writer's image. It is in Berth's registry, so that a rebuild has it.
    pub(super) image: String,
}

/// What an event may have done to the rows that are in no backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Keeps,
    /// Discards them if Berth announces a recovery.
    MayRecover,
    Discards,
}

/// `None` means that the test is skipped.
pub(super) fn require_tools(system: System) -> Option<Tools> {
    let disk = require_system(system).filter(|_| require_shell_image())?;
    Some(Tools { disk, weed: require_seaweed()? })
}

// === impl Stage ===

impl Stage {
    /// Installs a cluster with backups. With an `earlier` Debian package, the operator uses that version until the folder
    /// `earlier` is removed from the client.
    pub(super) async fn start(tools: &Tools, earlier: Option<&Path>) -> Result<Self> {
        let site = Site::boot(&tools.disk, HOSTS.len() + 1).await?;
        let shared = site.shared();
        fs::copy(&tools.weed, shared.join("weed"))?;
        site.run(CLIENT, SEAWEED)?;
        run(&format!("docker save --output {}/shell.tar berth-shell:1", shared.display()))?;
        run(&format!("chmod 644 {}/shell.tar", shared.display()))?;
        fs::create_dir(shared.join("ledger"))?;
        let ledger = site.on_gateway("python3")?.arg(LEDGER).current_dir(shared.join("ledger")).spawn()?;
        let mut stage = Self { _ledger: ledger, site, image: String::new() };

        let mut package = PROGRAMS;
        if let Some(earlier) = earlier {
            package = "/srv/earlier.deb";
            fs::copy(earlier, shared.join("earlier.deb"))?;
            stage.run(&format!("dpkg-deb --extract {package} earlier")).await?;
        }
        stage.run(&format!("berth install m1 m2 m3 --package {package} --ssh-config {SSH_CONFIG}")).await?;
        stage.image = stage.run("berth image push --archive /srv/shell.tar shell:1").await?.trim().to_owned();
        let enable = format!(
            "curl -sSf -T /bin/sh http://10.0.0.100:8888/buckets/backups/ready; echo correct horse battery >passphrase
            berth backup enable {STORE} --passphrase-file passphrase"
        );
        try_until(PATIENCE, async || stage.run(&enable).await).await?;
        Ok(stage)
    }

    /// Runs a line as the operator, beside those of other projects. Returns its stdout.
    pub(super) async fn run(&self, line: &str) -> Result<String> {
        let command = self.site.command(CLIENT, &format!("PATH=~/earlier/usr/bin:$PATH; {line}"));
        let ended = tokio::time::timeout(PATIENCE, Command::from(command).kill_on_drop(true).output());
        let ended = ended.await.with_context(|| format!("`{line}` does not end"))??;
        let (stdout, stderr) = (String::from_utf8(ended.stdout)?, String::from_utf8_lossy(&ended.stderr));
        ensure!(ended.status.success(), "`{line}`: {}\n{stdout}{stderr}", ended.status);
        Ok(stdout)
    }

    pub(super) async fn play(&self, event: Event, host: &str) -> Result<Effect> {
        let (site, start) = (&self.site, Instant::now());
        match event {
            Event::Drain => {
                self.run(&format!("berth instance drain {host} --move-volumes --wait")).await?;
                self.run(&format!("berth instance activate {host}")).await?;
            }
            // The machine has its own process IDs, so this reaches no other process.
            Event::Pause => drop(site.run(host, "kill -STOP -1; sleep 12; kill -CONT -1")?),
            Event::Reboot | Event::Outage => {
                site.power_off(&[host])?;
                if event == Event::Outage {
                    sleep_until(start + RECOVERY_WAIT + DETECTION * 2).await;
                }
                return self.bring_back(host, start).await;
            }
            Event::Night => {
                let others: Vec<&str> = HOSTS.into_iter().filter(|other| *other != host).collect();
                site.power_off(&[host])?;
                sleep_until(start + DETECTION).await;
                site.power_off(&others)?;
                sleep_until(start + DETECTION + RECOVERY_WAIT).await;
                let morning = Instant::now();
                site.power_on(&others)?;
                sleep_until(morning + Duration::from_secs(45)).await;
                return self.bring_back(host, morning).await;
            }
            Event::Drill => self.drill().await?,
            Event::Rebuild => {
                self.run("berth backup run --installation").await?;
                site.wipe(&HOSTS)?;
                self.restore("m1 m2 m3").await?;
                return Ok(Effect::Discards);
            }
        }
        Ok(Effect::Keeps)
    }

    /// Boots a host, which the controllers may have missed since `missed`.
    async fn bring_back(&self, host: &str, missed: Instant) -> Result<Effect> {
        self.site.power_on(&[host])?;
        let all_connected = "[ $(berth instance list --output json | grep -c 'agentConnected.: true') = 3 ]";
        try_until(PATIENCE, async || self.run(all_connected).await).await?;
        Ok(if missed.elapsed() < RECOVERY_WAIT { Effect::Keeps } else { Effect::MayRecover })
    }

    /// The operator turns on backups in the drill too, out of habit. Those of production must go on.
    async fn drill(&self) -> Result<()> {
        self.run("berth backup run --installation").await?;
        let restored = self.restore(&format!("{DRILL_HOST} --drill --profile drill")).await;
        self.run(&format!("berth backup enable {STORE} --profile drill || true")).await?;
        self.site.wipe(&[DRILL_HOST])?;
        let after = self.run("berth backup run --installation").await;
        after.context("after a drill, production's backups fail").and(restored)
    }

    async fn restore(&self, hosts: &str) -> Result<()> {
        let flags = format!("--passphrase-file passphrase --package {PROGRAMS} --ssh-config {SSH_CONFIG}");
        let line = format!("rm -f .ssh/known_hosts; berth install {hosts} --restore {STORE} {flags}");
        self.run(&line).await.map(drop)
    }
}
