//! Upgrades a cluster of version 0.4.0 that has volumes and backups, and uses the CLI of 0.5.0 beside this one.

use anyhow::{Result, ensure};
use berth_tests::harness::package;
use berth_tests::harness::site::{SSH_CONFIG, System};
use tokio::time::Instant;

use super::oracle::Fault;
use super::project::Project;
use super::sequence::{Action, Event, Sequence, Step, Tool};
use super::stage::{Effect, Stage, require_tools};

#[tokio::test(flavor = "multi_thread")]
async fn backups_from_before_and_after_an_upgrade_from_format_4_are_restored() {
    let Some(tools) = require_tools(System::Debian12) else { return };
    let stage = Stage::start(&tools, Some(&package::earlier("4d875c61").unwrap())).await.unwrap();
    Box::pin(upgrade_and_restore(&stage)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_of_format_5_adds_no_writer_and_restarts_nothing() {
    use Action::{DownAndUp, RenameService, Restart, Scale, SwitchCli};
    let Some(tools) = require_tools(System::Debian13) else { return };
    let older = package::earlier("17ff75ec").unwrap();
    let stage = Stage::start(&tools, None).await.unwrap();
    std::fs::copy(older, stage.site.shared().join("older.deb")).unwrap();
    stage.run("dpkg-deb --extract /srv/older.deb older").await.unwrap();
    let sequences = [
        (Tool::OlderCompose, [RenameService, SwitchCli, Scale, RenameService]),
        (Tool::Compose, [SwitchCli, Restart, DownAndUp, RenameService]),
    ]
    .map(|(tool, actions)| Sequence {
        tool,
        steps: actions.map(Step::Own).to_vec(),
        ..Sequence::default()
    });
    let findings = Box::pin(super::play(&stage, &sequences, "p")).await;
    assert!(findings.is_empty(), "{findings:#?}");
}

async fn upgrade_and_restore(stage: &Stage) -> Result<()> {
    let sequences =
        [Sequence::default(), Sequence { has_data_folder: true, recovers: true, ..Sequence::default() }];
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
