//! One chaos run: deploys the shop example, starts the clients, and injects faults in rounds. All checks must pass
//! before the next round starts.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::software::POSTGRES;
use berth_tests::harness::wait::try_until;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::changes;
use crate::checks::exclusive::{GRACE, Watcher};
use crate::checks::recovery::{self, Roles};
use crate::checks::{calm, disruption, durability, leaks, monitoring};
use crate::clients::Clients;
use crate::cluster::{Cluster, VOLUME};
use crate::faults::{self, ActiveFault};
use crate::planted_bugs::PlantedBug;
use crate::progress::print_line;
use crate::report::{self, Summary};
use crate::schedule::{self, Cut, Fault, HOSTS, Kind, Round, Target};
use crate::violation::{Check, Violation};

/// The deadline for each condition that must hold after the faults are healed. It covers the backoff of a service that
/// crashed repeatedly.
const DEADLINE: Duration = Duration::from_secs(420);
/// A shorter deadline than `DEADLINE`, for the check that is expected to time out because of a planted bug.
const PLANTED_DEADLINE: Duration = Duration::from_secs(60);
/// How long a chaos test may exceed its planned length before it counts as hung.
const OVERTIME: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) seed: u64,
    pub(crate) length: Duration,
    pub(crate) first_round: u64,
    pub(crate) every: usize,
    pub(crate) hold: Duration,
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    clients: Clients,
    /// The check that must detect the planted bug.
    planted: Option<Check>,
    summary: Summary,
}

pub(crate) async fn run(options: Options, plants: &[PlantedBug], logs: &Path) -> Result<()> {
    let mut cluster = Cluster::prepare(logs, options.length + options.hold + OVERTIME).await?;
    let result = Box::pin(play(&mut cluster, options, plants)).await;
    if let Err(error) = &result {
        report::save_state(&cluster);
        if !options.hold.is_zero() {
            print_line(&format!("{error:#}\nthe cluster in {} keeps running", cluster.host_dir(0).display()));
            sleep_until(Instant::now() + options.hold).await;
        }
    }
    result
}

async fn play(cluster: &mut Cluster, options: Options, plants: &[PlantedBug]) -> Result<()> {
    let watcher = Watcher::start(cluster);
    cluster.deploy().await.context("deploy the shop")?;
    disruption::deploy_group(cluster, DEADLINE).await?;
    changes::register_job(&cluster.apis[0]).await?;
    let mut tasks = JoinSet::new();
    let clients = Clients::start(cluster, options.seed, &mut tasks);
    let mut run = Run { cluster, clients, planted: None, summary: Summary::default() };
    let mut roles = run.verify(0).await?;
    print_line("the shop is running, and all checks pass");
    if !plants.is_empty() {
        return Box::pin(run.prove(plants, roles)).await;
    }
    let start = Instant::now();
    let rounds = schedule::rounds(options.seed).skip_while(|round| round.number < options.first_round);
    for round in rounds.step_by(options.every).take_while(|_| start.elapsed() < options.length) {
        roles = run.round(&round, roles).await?;
        ensure!(tasks.try_join_next().is_none(), "a client has panicked");
    }
    Box::pin(run.lose_the_database(roles)).await?;
    let (clients, last_key) = (run.clients.clone(), run.clients.current_key());
    let is_checked =
        async |_: &Cluster| clients.has_checked(last_key).then_some(()).context("a history is incomplete");
    run.cluster.require(Check::Recovery, DEADLINE, is_checked).await?;
    monitoring::check(run.cluster, DEADLINE).await?;
    run.cluster.alarm.check()?;
    let summary = Summary {
        counts: clients.records().counts.clone(),
        writer_samples: watcher.samples.writer.load(Ordering::Relaxed),
        address_samples: watcher.samples.addresses.load(Ordering::Relaxed),
        ..run.summary
    };
    summary.check_coverage()?;
    summary.print();
    print_line(&format!(
        "no violation in {} minutes with seed {}",
        start.elapsed().as_secs() / 60,
        options.seed
    ));
    Ok(())
}

// === impl Run ===

impl Run<'_> {
    /// Plants bugs to prove that the checks detect them. With a single bug, its violation ends the run. With several,
    /// each bug is undone, and all checks must pass before the next is planted.
    async fn prove(&mut self, plants: &[PlantedBug], mut roles: Roles) -> Result<()> {
        for plant in plants {
            print_line(&format!("planting {}", plant.name));
            let undo = plant.cause(self.cluster, &self.clients, roles).await.context("plant the bug")?;
            self.planted = Some(plant.check);
            let hold = if plant.check == Check::FalseCalm { schedule::LONG_HOLD } else { 2 * GRACE };
            let round = Round { number: 0, change: None, faults: Vec::new(), hold };
            let checked = self.round(&round, roles).await.and_then(|_| self.verify_backups());
            let error = checked.err().context("no check caught the planted bug")?;
            self.planted = None;
            let violation: Violation = error.downcast()?;
            ensure!(
                plant.explains(&violation),
                "{} must fail {:?}, and caused a {violation}",
                plant.name,
                plant.check
            );
            if plants.len() == 1 {
                return Err(violation.into());
            }
            print_line(&format!("  caught: {violation}"));
            undo.apply(self.cluster, &self.clients).await.context("undo the bug")?;
            // The background checks may report the bug again until they have covered the period in which it was active.
            let key = self.clients.current_key() + 1;
            try_until(DEADLINE, async || {
                self.clients.has_checked(key).then_some(()).context("a history is incomplete")
            })
            .await?;
            self.cluster.alarm.check().or_else(|error| {
                let is_same = error.downcast_ref().is_some_and(|again| plant.explains(again));
                if is_same { Ok(()) } else { Err(error) }
            })?;
            roles = self.verify(0).await?;
        }
        print_line(&format!("each of the {} planted bugs failed its check, and no other", plants.len()));
        Ok(())
    }

    fn verify_backups(&self) -> Result<()> {
        let verified = output(self.cluster.berth()?.args(["backup", "verify"]));
        Ok(verified.map(drop).map_err(|error| Check::Backups.violated(error))?)
    }

    /// Verifies the backups that were made under faults. Then cuts the database's host off until the database is recovered
    /// on another one, and lets it return. This comes last, because it discards acknowledged orders.
    async fn lose_the_database(&mut self, roles: Roles) -> Result<()> {
        print_line("last round: automatic recovery");
        let berth = |cluster: &Cluster, line: &str| output(cluster.berth()?.args(line.split(' ')));
        self.cluster.apply("services: {db: {x-berth: {backup: {recover: true}}}}")?;
        let saved = self.clients.records().orders.clone();
        berth(self.cluster, "backup run").map_err(|error| Check::Backups.violated(error))?;
        self.verify_backups()?;
        let fault = Fault {
            kind: Kind::Partition(Cut::FromHosts),
            target: Target::Database,
            delay: Duration::ZERO,
            choice: 0,
        };
        let cut = faults::inject(self.cluster, fault, roles.database, 0).await?;
        let runs_elsewhere = async |cluster: &Cluster| {
            let mut tasks = cluster.kernel.containers().into_iter().filter(|it| it.task_id().is_some());
            tasks
                .any(|it| it.host != roles.database && it.can_write(VOLUME))
                .then_some(())
                .context("it is not recovered")
        };
        self.cluster.require(Check::Backups, DEADLINE, runs_elsewhere).await?;
        self.clients.records().orders = saved;
        cut.heal(self.cluster).await?;
        self.cluster.require(Check::Recovery, DEADLINE, async |cluster| berth(cluster, "status")).await?;
        let (engine, mount) = (self.cluster.hosts.engine(roles.database), format!("{VOLUME}:/old:ro"));
        let kept = engine.docker(&[
            "run",
            "--rm",
            "--network=none",
            "-v",
            &mount,
            POSTGRES,
            "cat",
            "/old/PG_VERSION",
        ]);
        kept.map_err(|error| Check::Backups.violated(error.context("the old copy is gone")))?;
        durability::check_stored_rows(self.cluster, &self.clients, DEADLINE).await.map(drop)
    }

    async fn round(&mut self, round: &Round, roles: Roles) -> Result<Roles> {
        let mut request = JoinSet::new();
        if let Some(change) = round.change {
            print_line(&format!("round {}: {change:?}", round.number));
            request.spawn(changes::request(self.cluster, change, round.number));
        }
        let active = self.inject(round, roles).await?;
        calm::watch(self.cluster, &self.clients, &active, round.hold).await?;
        for fault in active.into_iter().rev() {
            fault.heal(self.cluster).await?;
        }
        let healed = Instant::now();
        print_line("  healed");
        if let Some(change) = round.change {
            let is_acknowledged =
                async |_: &Cluster| Ok(request.try_join_next().context("the change is rejected")??);
            self.cluster.require(Check::Recovery, DEADLINE, is_acknowledged).await?;
            disruption::finish_reboots(self.cluster, DEADLINE).await?;
            *self.summary.changes.entry(format!("{change:?}").replace('"', "")).or_default() += 1;
        }
        let roles = self.verify(round.number).await?;
        for note in self.cluster.notes.drain(..) {
            print_line(&format!("  {note}"));
            *self.summary.notes.entry(note).or_default() += 1;
        }
        let seconds = healed.elapsed().as_secs();
        print_line(&format!("  all checks pass after {seconds} s"));
        self.summary.rounds += 1;
        self.summary.slowest_recovery_s = self.summary.slowest_recovery_s.max(seconds);
        Ok(roles)
    }

    async fn inject(&mut self, round: &Round, roles: Roles) -> Result<Vec<ActiveFault>> {
        let mut active: Vec<ActiveFault> = Vec::new();
        for fault in &round.faults {
            self.cluster.hold(fault.delay).await?;
            let mut host = match fault.target {
                Target::Leader => roles.leader,
                Target::VirtualIp => roles.virtual_ip,
                Target::Database => roles.database,
                Target::Host(host) => host,
            };
            if active.iter().any(|other| other.host == host && other.kind.collides_with(fault.kind)) {
                host = (host + 1) % HOSTS;
            }
            let injected = faults::inject(self.cluster, *fault, host, active.len()).await;
            let injected = injected.with_context(|| format!("{:?} had no effect", fault.kind))?;
            let role = |(name, at): (&'static str, usize)| (at == host).then_some(name);
            let roles =
                [("leader", roles.leader), ("virtual IP", roles.virtual_ip), ("database", roles.database)];
            print_line(&format!(
                "  {} [{}]",
                injected.description,
                roles.into_iter().filter_map(role).collect::<Vec<_>>().join(", ")
            ));
            *self.summary.faults.entry(format!("{:?}", fault.kind)).or_default() += 1;
            active.push(injected);
        }
        Ok(active)
    }

    async fn verify(&mut self, round: u64) -> Result<Roles> {
        let (cluster, clients, planted) = (&mut *self.cluster, &self.clients, self.planted);
        let deadline = |check| if planted == Some(check) { PLANTED_DEADLINE } else { DEADLINE };
        let before = clients.records().counts.clone();
        let has_recovered = async |cluster: &Cluster| {
            let now = clients.records().counts.clone();
            Box::pin(recovery::check(cluster, &before, &now)).await
        };
        let roles = cluster.require(Check::Recovery, deadline(Check::Recovery), has_recovered).await?;
        durability::check_writes(cluster, clients, round, DEADLINE).await?;
        durability::check_rows(cluster, clients, DEADLINE).await?;
        cluster
            .require(Check::Leaks, deadline(Check::Leaks), async |it| Box::pin(leaks::check(it)).await)
            .await?;
        monitoring::check(cluster, DEADLINE).await?;
        disruption::check_hosts(cluster)?;
        if let Some(panic) = cluster.panics().first() {
            return Err(Check::Crash.violated(panic).into());
        }
        Ok(roles)
    }
}
