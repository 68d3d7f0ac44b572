//! `berth compose history`, `rollback` and `cancel`. With `-p` they need no files, and serve every kind of project.

use berth_proto::admin::v1 as pb;
use clap::{Args, value_parser};

use super::super::{show, submit};
use super::{Files, WaitLimit};
use crate::context::Context;
use crate::failure::Failure;
use crate::table::Table;
use crate::table::Visibility::Always;
use crate::terminal::one_line;
use crate::time::date_time;

/// The differences that a row of the history shows.
const SHOWN_DIFFERENCES: usize = 3;

#[derive(Debug, Args)]
pub(super) struct History {
    /// Show this release in full
    #[arg(value_parser = value_parser!(i32).range(1..))]
    release: Option<i32>,
}

#[derive(Debug, Args)]
pub(super) struct Rollback {
    /// The release to return to [default: the last good one before the newest]
    #[arg(value_parser = value_parser!(i32).range(1..))]
    release: Option<i32>,
    /// Exit when the tasks have started, instead of when the services are stable
    #[arg(short, long)]
    detach: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Let services start on new storage in place of this volume
    #[arg(long, value_name = "NAME")]
    replace_volume: Vec<String>,
    #[command(flatten)]
    limit: WaitLimit,
}

#[derive(Debug, Args)]
pub(super) struct Cancel {
    /// The release to end [default: all that are in progress]
    #[arg(value_parser = value_parser!(i32).range(1..))]
    release: Option<i32>,
}

impl History {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (project, session, output) = (name(files)?, context.connect()?, &context.output);
        let cluster = session.cluster.clone();
        if let Some(release) = self.release {
            let found = submit::send(
                &session,
                pb::DescribeReleaseRequest { cluster, project, release, after_generation: 0 },
            )
            .await?;
            return output.result(
                &found,
                || vec![release.to_string()],
                || found.release.iter().map(details).collect(),
            );
        }
        let none = format!("Project {project} has no releases. Its next deployment is the first.");
        let found = submit::send(&session, pb::ListReleasesRequest { cluster, project }).await?;
        let mut table = Table::new(&[
            ("RELEASE", Always),
            ("STATUS", Always),
            ("CREATED", Always),
            ("BY", Always),
            ("COMMIT", Always),
            ("CHANGES", Always),
        ]);
        for it in &found.releases {
            let mut changes =
                Vec::from_iter((it.rollback_to > 0).then(|| format!("rollback to {}", it.rollback_to)));
            changes.extend(it.differences.iter().take(SHOWN_DIFFERENCES).map(|line| abridged(line)));
            changes.extend(
                (it.differences.len() > SHOWN_DIFFERENCES)
                    .then(|| format!("{} more", it.differences.len() - SHOWN_DIFFERENCES)),
            );
            let by = it.created_by.splitn(6, ':').last().unwrap_or_default().to_owned();
            table.row(
                [
                    it.number.to_string(),
                    it.status.clone(),
                    date_time(it.created_at.as_ref()),
                    by,
                    format!("{:.12}", it.commit),
                    changes.join("; "),
                ]
                .map(Into::into),
            );
        }
        output.result(&found, || numbers(&found.releases), || output.table(&table, &none))
    }
}

impl Rollback {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (project, session, timeout) = (name(files)?, context.connect()?, self.limit.wait_timeout);
        let request = pb::RollBackProjectRequest {
            cluster: session.cluster.clone(),
            project,
            release: self.release.unwrap_or(0),
            dry_run: self.dry_run,
            timeout_seconds: submit::options(None, timeout, false).timeout_seconds,
            replace_volumes: self.replace_volume,
            client_token: None,
        };
        let started = submit::send(&session, request).await?;
        show(context, &submit::steps(&started), &started.notes, &[])?;
        for warning in started.warnings.iter().chain([&started.quota_excess]).filter(|it| !it.is_empty()) {
            context.reporter.warn(warning);
        }
        let Some(release) = started.release else { return Ok(()) };
        if release.rollback_to > 0 {
            context
                .output
                .note(&format!("Release {} restores release {}.", release.number, release.rollback_to));
        }
        let until = if self.detach { submit::Until::Started } else { submit::Until::Stable };
        submit::follow(context, &session, release, until, timeout).await.map(drop)
    }
}

impl Cancel {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (project, session) = (name(files)?, context.connect()?);
        let request = pb::CancelReleaseRequest {
            cluster: session.cluster.clone(),
            project,
            release: self.release.unwrap_or(0),
        };
        let ended = submit::send(&session, request).await?;
        let text = || match ended.releases.first() {
            Some(it) => format!(
                "Cancelled release {}. Deployments that have started go on; {} takes them back.\n",
                numbers(&ended.releases).join(", "),
                submit::command(it, "rollback")
            ),
            None => "No release is in progress.\n".to_owned(),
        };
        context.output.result(&ended, || numbers(&ended.releases), text)
    }
}

fn name(files: &Files) -> Result<String, Failure> {
    let given = files
        .project_name
        .clone()
        .or_else(|| std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|it| !it.is_empty()));
    given.map_or_else(
        || {
            files
                .load(&[])
                .map(|it| it.name)
                .map_err(|it| it.hint("with `-p PROJECT`, this command needs no files"))
        },
        Ok,
    )
}

fn numbers(releases: &[pb::Release]) -> Vec<String> {
    releases.iter().map(|it| it.number.to_string()).collect()
}

/// Shortens the names of built images to the start of their digests.
fn abridged(line: &str) -> String {
    let words = line.split(' ').map(|word| {
        word.split_once("@sha256:").map_or_else(|| word.to_owned(), |(_, digest)| format!("{digest:.12}"))
    });
    Vec::from_iter(words).join(" ")
}

fn details(release: &pb::Release) -> String {
    let facts = [
        ("Release", release.number.to_string()),
        ("Status", release.status.clone()),
        ("Reason", release.reason.clone()),
        ("Hint", release.hint.clone()),
        ("Created", date_time(release.created_at.as_ref())),
        ("By", release.created_by.clone()),
        ("Commit", release.commit.clone()),
        ("Restores", if release.rollback_to > 0 { release.rollback_to.to_string() } else { String::new() }),
    ];
    let given = facts.iter().filter(|(_, value)| !value.is_empty());
    let mut lines = Vec::from_iter(given.map(|(label, value)| format!("{label:<10}{}", one_line(value))));
    for (title, list) in [("Changes", &release.differences), ("Notes", &release.notes)] {
        lines.extend((!list.is_empty()).then(|| format!("\n{title}")));
        lines.extend(list.iter().map(|line| format!("  {}", one_line(line))));
    }
    lines.join("\n") + "\n"
}
