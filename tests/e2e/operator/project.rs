//! One project: the operator's commands, and the checks after each step.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::wait::try_until;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::oracle::{Fault, Oracle, Report, Rows};
use super::sequence::{Action, Sequence, Tool};
use super::stage::{Effect, PATIENCE, Stage};
use super::without_compose;

const UP: &str = "up --detach --wait";

pub(super) struct Project<'a> {
    stage: &'a Stage,
    sequence: &'a Sequence,
    tool: Tool,
    name: String,
    folder: String,
    service: String,
    volume: String,
    host_name: Option<String>,
    oracle: Oracle,
    /// The number of bytes of the ledger that the oracle has seen.
    recorded: usize,
    /// The rows that the newest backup must have.
    saved: Rows,
    /// The faults of the current step.
    pub(super) faults: Vec<(Fault, String)>,
}

pub(super) struct Backup {
    id: String,
    pub(super) rows: Rows,
}

// === impl Project ===

impl<'a> Project<'a> {
    pub(super) fn new(stage: &'a Stage, sequence: &'a Sequence, name: String) -> Self {
        Self {
            stage,
            sequence,
            tool: sequence.tool,
            folder: name.clone(),
            name,
            service: "db".to_owned(),
            volume: String::new(),
            host_name: None,
            oracle: Oracle::default(),
            recorded: 0,
            saved: Rows::new(),
            faults: Vec::new(),
        }
    }

    pub(super) async fn deploy(&mut self) -> Result<Backup> {
        self.up().await?;
        let volumes = self.stage.run("berth volume list --output name").await?;
        let volume = volumes.lines().find(|volume| volume.starts_with(&format!("{}_", self.name)));
        self.volume = volume.context("the project has no volume")?.to_owned();
        self.check(Effect::Keeps, Instant::now()).await?;
        self.back_up().await
    }

    pub(super) async fn act(&mut self, action: Action) -> Result<()> {
        let (start, mut effect) = (Instant::now(), Effect::Keeps);
        match action {
            Action::Restart if matches!(self.tool, Tool::Up | Tool::Stack) => self.up().await?,
            Action::Restart => self.compose("restart").await?,
            Action::RenameService => {
                self.rename("renamed").await?;
                self.check(effect, start).await?;
                self.rename("db").await?;
            }
            Action::SwitchCli => {
                self.tool = if self.tool == Tool::Compose { Tool::OlderCompose } else { Tool::Compose };
                let before = self.await_report().await?.run;
                self.up().await?;
                ensure!(self.await_report().await?.run == before, "an unchanged file restarted the service");
            }
            Action::RenameProject => {
                self.compose("down").await?;
                // Berth may refuse, because it cannot tell whether the data folder is meant to follow.
                drop(self.visit("renamed").await);
                self.compose(UP).await?;
            }
            Action::Preview => self.visit("preview").await?,
            Action::ApplyFromAnotherFolder => {
                self.folder.push_str("-copy");
                self.write_file().await?;
                self.compose(&format!("{UP} --force-recreate")).await?;
            }
            Action::DownAndUp => {
                self.down().await?;
                self.up().await?;
            }
            Action::Discard => {
                self.compose("down --volumes").await?;
                self.compose(UP).await?;
                if !self.sequence.has_data_folder {
                    self.saved.clear();
                    self.check(Effect::Discards, start).await?;
                    self.back_up().await?;
                }
            }
            Action::Scale => self.scale().await?,
            Action::Run => self.run_once().await?,
            Action::Move => drop(self.stage.run(&format!("berth volume move {}", self.volume)).await?),
            Action::BackUp => drop(self.back_up().await?),
            Action::Restore => {
                self.stage.run(&format!("berth backup restore {}", self.volume)).await?;
                effect = Effect::Discards;
            }
            Action::UndoMistake => {
                let good = self.back_up().await?;
                let delete = format!("exec {} sh -c 'rm /data/*'", self.service);
                try_until(PATIENCE, async || self.compose(&delete).await).await?;
                self.back_up().await?;
                return self.restore(&good).await.map(drop);
            }
        }
        self.check(effect, start).await.map(drop)
    }

    pub(super) async fn back_up(&mut self) -> Result<Backup> {
        self.record()?;
        self.saved = self.oracle.owed.clone();
        let run = self.stage.run(&format!("berth backup run {} --output json", self.volume)).await?;
        let id = serde_json::from_str::<Value>(&run)?["backups"][0]["latest"]["id"].take();
        Ok(Backup { id: id.as_str().context("the backup has no ID")?.to_owned(), rows: self.saved.clone() })
    }

    pub(super) async fn restore(&mut self, backup: &Backup) -> Result<Report> {
        self.stage.run(&format!("berth backup restore {} {}", self.volume, backup.id)).await?;
        self.saved = backup.rows.clone();
        self.check(Effect::Discards, Instant::now()).await
    }

    /// Waits until the service writes, judges the step that began at `start`, and returns what the service has.
    pub(super) async fn check(&mut self, effect: Effect, start: Instant) -> Result<Report> {
        let report = match self.await_report().await {
            Ok(report) => report,
            Err(error) => {
                let explain = format!("berth service explain {}-{} || true", self.name, self.service);
                return Err(error.context(self.stage.run(&explain).await?));
            }
        };
        if effect == Effect::Discards || (effect == Effect::MayRecover && self.was_recovered(start).await?) {
            self.oracle.owed = self.saved.clone();
        }
        let missing = self.oracle.missing(&report);
        if missing > 0 {
            let detail = format!("{missing} rows are missing: {:?} of {:?}", report.rows, self.oracle.owed);
            self.faults.push((Fault::LostRows, detail));
            // Later steps are not to blame for these rows.
            self.oracle.owed.clear();
            self.saved.clear();
        }
        if let Some(file) = std::mem::take(&mut self.oracle.second_writers).first() {
            self.faults.push((Fault::SecondWriter, format!("{file} wrote beside another writer")));
        }
        if let Some(old) =
            self.host_name.replace(report.host_name.clone()).filter(|old| *old != report.host_name)
        {
            self.faults.push((Fault::NewHostName, format!("{old} became {}", report.host_name)));
        }
        Ok(report)
    }

    /// Gives the oracle the new reports, and returns them.
    fn record(&mut self) -> Result<Vec<Report>> {
        let ledger = fs::read_to_string(self.stage.site.shared().join("ledger").join(&self.name));
        let ledger = ledger.unwrap_or_default();
        let complete = ledger.rfind('\n').map_or(0, |end| end + 1);
        let new = &ledger[std::mem::replace(&mut self.recorded, complete)..complete];
        let reports = new.lines().map(Report::read).collect::<Result<Vec<_>>>()?;
        reports.iter().for_each(|report| self.oracle.record(report));
        Ok(reports)
    }

    async fn was_recovered(&self, start: Instant) -> Result<bool> {
        let events = format!("berth events --since {}s", start.elapsed().as_secs() + 1);
        let announcement = format!("recovery of volume {} in cluster default succeeded", self.volume);
        Ok(self.sequence.recovers && self.stage.run(&events).await?.contains(&announcement))
    }

    /// Without Compose, each call changes a variable. `berth up` names the volume after the service, so it never renames that.
    async fn up(&self) -> Result<()> {
        match self.tool {
            Tool::Up => without_compose::up(self.stage, &self.name, self.recorded).await,
            Tool::Stack => {
                without_compose::stack(self.stage, &self.name, Some(&self.service), self.recorded).await
            }
            Tool::Compose | Tool::OlderCompose => {
                self.write_file().await?;
                self.compose(UP).await
            }
        }
    }

    async fn down(&self) -> Result<()> {
        match self.tool {
            Tool::Up => {
                self.stage.run(&format!("berth service delete {} --force --wait", self.name)).await.map(drop)
            }
            Tool::Stack => without_compose::stack(self.stage, &self.name, None, self.recorded).await,
            Tool::Compose | Tool::OlderCompose => self.compose("down").await,
        }
    }

    /// Follows Berth's advice if it refuses.
    async fn rename(&mut self, service: &str) -> Result<()> {
        service.clone_into(&mut self.service);
        let Err(error) = self.up().await else { return Ok(()) };
        ensure!(format!("{error:#}").contains("write to volume"), error);
        if self.tool != Tool::Stack {
            return self.compose(&format!("{UP} --remove-orphans")).await;
        }
        self.down().await?;
        self.up().await
    }

    /// Replicas are declared writers. A service that recovers cannot have two.
    async fn scale(&mut self) -> Result<()> {
        for count in if self.sequence.recovers { [0, 1].as_slice() } else { &[0, 2, 1] } {
            self.compose(&format!("{UP} --scale {}={count}", self.service)).await?;
        }
        self.await_report().await?;
        self.oracle.second_writers.clear();
        Ok(())
    }

    /// A one-off task of the project is a declared writer too, except beside a service with at most one task.
    async fn run_once(&mut self) -> Result<()> {
        let file = format!("once-{}", self.recorded);
        let ran = self.compose(&format!("run {} sh -c 'echo row >/data/{file}'", self.service)).await;
        if self.sequence.recovers {
            let error = format!("{:#}", ran.err().context("a one-off task ran beside the only writer")?);
            ensure!(error.contains("cannot write to volume"), "{error}");
            return Ok(());
        }
        ran?;
        self.await_report().await?;
        self.oracle.second_writers.retain(|writer| *writer != file);
        self.oracle.owed.insert(file, 1);
        Ok(())
    }

    /// Waits for a report that was begun after this call. A writer's first one may have been on its way already.
    async fn await_report(&mut self) -> Result<Report> {
        self.record()?;
        let mut runs = BTreeSet::new();
        try_until(PATIENCE, async || {
            let later = self.record()?.into_iter().filter(|report| !runs.insert(report.run.clone()));
            later.reduce(|_, last| last).context("the service does not write")
        })
        .await
    }

    /// Runs the project's file as another project for a moment, from the same folder.
    async fn visit(&self, suffix: &str) -> Result<()> {
        let compose = format!("DATA=guest berth compose --project-name {}-{suffix}", self.name);
        let line = format!("cd {}; {compose} {UP}; sleep 4; {compose} down --volumes", self.folder);
        self.stage.run(&line).await.map(drop)
    }

    async fn compose(&self, arguments: &str) -> Result<()> {
        let (folder, name) = (&self.folder, &self.name);
        let berth = if self.tool == Tool::OlderCompose { "~/older/usr/bin/berth" } else { "berth" };
        let line = format!("cd {folder}; DATA={name} {berth} compose --project-name {name} {arguments}");
        self.stage.run(&line).await.map(drop)
    }

    async fn write_file(&self) -> Result<()> {
        let service = json!({
            "image": self.stage.image,
            "command": ["sh", "-c", include_str!("writer.sh").replace('$', "$$")],
            "environment": ["DATA"],
            "restart": "always",
            "volumes": [if self.sequence.has_data_folder { "./data:/data" } else { "rows:/data" }],
            "x-berth": {"backup": {"recover": self.sequence.recovers}},
        });
        let file = json!({"services": {&self.service: service}, "volumes": {"rows": {}}});
        let folder = &self.folder;
        self.stage
            .run(&format!("mkdir -p {folder}; cat >{folder}/compose.yaml <<'END'\n{file}\nEND"))
            .await
            .map(drop)
    }
}
