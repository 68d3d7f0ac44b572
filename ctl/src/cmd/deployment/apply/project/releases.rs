//! `berth compose history`, `rollback` and `cancel`. With `-p` they need no files, and serve every kind of project.

use berth_proto::admin::v1 as pb;
use clap::{Args, value_parser};

use super::super::manifest::plain_name;
use super::super::{Detail, Preview, show_release, submit};
use super::{Files, WaitLimit, history};
use crate::context::{Context, Session};
use crate::failure::Failure;

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Show this release in full
    #[arg(value_parser = value_parser!(i32).range(1..))]
    pub(crate) release: Option<i32>,
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// The release to return to [default: the last good one before the newest]
    #[arg(value_parser = value_parser!(i32).range(1..))]
    pub(crate) release: Option<i32>,
    #[command(flatten)]
    pub(crate) options: RollbackOptions,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackOptions {
    /// Exit when the tasks have started, instead of when the services are stable
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Let services start on new storage in place of this volume
    #[arg(long, value_name = "NAME")]
    pub(crate) replace_volume: Vec<String>,
    #[command(flatten)]
    pub(crate) limit: WaitLimit,
}

#[derive(Debug, Args)]
pub(crate) struct Cancel {
    /// The release to end [default: all that are in progress]
    #[arg(value_parser = value_parser!(i32).range(1..))]
    pub(crate) release: Option<i32>,
}

impl History {
    pub(crate) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (session, project) = connect(context, files).await?;
        let output = &context.output;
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
                || found.release.iter().map(history::details).collect(),
            );
        }
        let none = format!("Project {project} has no releases. Its next deployment is the first.");
        let found = submit::send(&session, pb::ListReleasesRequest { cluster, project }).await?;
        let table = history::table(&found.releases);
        output.result(&found, || numbers(&found.releases), || output.table(&table, &none))?;
        let newest = found.releases.iter().max_by_key(|release| release.number);
        if let Some(failed) = newest.filter(|newest| newest.status == "FAILED" && output.is_human_readable())
        {
            output.note(&format!("Release {} has failed: {}", failed.number, failed.reason));
        }
        Ok(())
    }
}

impl Rollback {
    pub(crate) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (session, project) = connect(context, files).await?;
        let options = self.options;
        let timeout = options.limit.wait_timeout;
        let request = pb::RollBackProjectRequest {
            cluster: session.cluster.clone(),
            project,
            release: self.release.unwrap_or(0),
            dry_run: options.dry_run,
            timeout_seconds: submit::options(None, timeout, false).timeout_seconds,
            replace_volumes: options.replace_volume,
            client_token: None,
        };
        let started = submit::send(&session, request).await?;
        let steps = submit::steps(&started);
        let preview = Preview { steps: &steps, notes: &started.notes, unsent: &[] };
        show_release(context, preview, &started, Detail::of(options.dry_run))?;
        for warning in started.warnings.iter().chain([&started.quota_excess]).filter(|it| !it.is_empty()) {
            context.reporter.warn(warning);
        }
        let Some(release) = started.release else { return Ok(()) };
        if release.rollback_to > 0 {
            context
                .output
                .note(&format!("Release {} restores release {}.", release.number, release.rollback_to));
        }
        let until = if options.detach { submit::Until::Started } else { submit::Until::Stable };
        submit::follow(context, &session, release, until, timeout).await.map(drop)
    }
}

impl Cancel {
    pub(crate) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (session, project) = connect(context, files).await?;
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

/// Returns a session, and the name of the project.
async fn connect(context: &Context, files: &Files) -> Result<(Session, String), Failure> {
    let given = files
        .project_name
        .clone()
        .or_else(|| std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty()));
    if let Some(name) = given {
        return Ok((context.connect()?, name));
    }
    let project =
        files.load(&[]).map_err(|failure| failure.hint("with `-p PROJECT`, this command needs no files"))?;
    let session = context.connect()?;
    files.check_repository(&session, &project, &plain_name(&project.given_name)).await?;
    Ok((session, project.name))
}

fn numbers(releases: &[pb::Release]) -> Vec<String> {
    releases.iter().map(|it| it.number.to_string()).collect()
}
