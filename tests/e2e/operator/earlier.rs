//! Upgrades a cluster of version 0.4.0 that has volumes and backups.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::package;
use berth_tests::harness::site::{SSH_CONFIG, System};
use tokio::time::Instant;

use super::oracle::Fault;
use super::project::Project;
use super::sequence::{Action, Event, Sequence};
use super::stage::{Effect, Stage, require_tools};

#[tokio::test(flavor = "multi_thread")]
async fn backups_from_before_and_after_an_upgrade_from_format_4_are_restored() {
    let Some(tools) = require_tools(System::Debian12) else { return };
    // This compiles for many minutes the first time, so it comes before the site and its time limit.
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/upgrade.sh"));
    let earlier = output(build.args(["4d875c61", "package"])).unwrap();
    let stage = Stage::start(&tools, Some(Path::new(earlier.trim()))).await.unwrap();
    Box::pin(upgrade_and_restore(&stage)).await.unwrap();
}

async fn upgrade_and_restore(stage: &Stage) -> Result<()> {
    let sequences = [Sequence::default(), Sequence { has_data_folder: true, recovers: true, steps: vec![] }];
    let mut projects = Vec::new();
    for (number, sequence) in sequences.iter().enumerate() {
        let mut project = Project::new(stage, sequence, format!("p{number}"));
        projects.push((project.deploy().await?, project));
    }
    package::build(&stage.site.shared())?;
    stage
        .run(&format!("rm -r earlier; berth upgrade --package /srv/package --ssh-config {SSH_CONFIG}"))
        .await?;

    for (before, project) in &mut projects {
        project.act(Action::DownAndUp).await?;
        let after = project.back_up().await?;
        let restored = project.restore(before).await?;
        ensure!(
            after.rows.keys().any(|file| !restored.rows.contains_key(file)),
            "the later backup was restored"
        );
        project.restore(&after).await?;
        project.restore(before).await?;
    }
    // The head of the history is now a backup of 0.4.0.
    stage.run("berth backup verify").await?;
    stage.play(Event::Rebuild, "").await?;
    for (_, project) in &mut projects {
        project.check(Effect::Discards, Instant::now()).await?;
        // The first deployment after the upgrade gives a service its lasting host name.
        let faults: Vec<Fault> = project.faults.iter().map(|(fault, _)| *fault).collect();
        ensure!(faults == [Fault::NewHostName], "{:#?}", project.faults);
    }
    Ok(())
}
