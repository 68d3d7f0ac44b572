//! `berth logs`: prints and follows container logs.

use berth_proto::agent::v1::LogChunk;
use clap::Args;
use regex::bytes::Regex;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::logs::{LinePrinter, Prefix};
use crate::subject::{Access, Folder, Project, Subject, complete_names};
use crate::time::unix_ms;
use crate::time_spec::{TimeSpec, parse_time_spec};

mod origins;
mod show;

use origins::Origins;

/// Show container logs
#[derive(Debug, Args)]
#[command(after_help = "\
For a service, shows the logs of its running and stopped tasks in order of time; `-f` also follows new tasks.
With --tail, stopped tasks add only the lines that the running ones lack.

Examples:
  berth logs 3f2a91c0b7e4 --tail 100
  berth logs -f web
  berth logs web --since 2h --until 1h --grep 'Error|Timeout'
  berth logs service/web --since 5m -c app -o json")]
pub(crate) struct Logs {
    /// Tasks (ID, ID prefix or ARN), services (NAME or service/NAME) and projects [default: the project of this folder]
    #[arg(value_name = "TASK|SERVICE")]
    pub(crate) targets: Vec<String>,
    /// Stream new log lines
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Number of most recent lines per container
    #[arg(long, value_name = "LINES")]
    pub(crate) tail: Option<u32>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// Only this container
    #[arg(short, long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// The prefix of each line. By default it depends on the number of tasks and containers.
    #[arg(skip)]
    pub(crate) prefix: Option<Prefix>,
    /// Whether to leave out the tasks that have already stopped.
    #[arg(skip)]
    pub(crate) skips_stopped: bool,
}

// The options that choose lines. A doc comment would become the description of the commands that have them.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Filter {
    /// Only lines newer than this: an age such as 90s or 1h30m, an RFC 3339 time or a Unix time
    #[arg(long, value_parser = parse_time_spec, value_name = "TIME")]
    since: Option<TimeSpec>,
    /// Only lines older than this
    #[arg(long, value_parser = parse_time_spec, conflicts_with = "follow", value_name = "TIME")]
    until: Option<TimeSpec>,
    /// Only lines that match this regular expression; begin it with (?i) to ignore case
    #[arg(long, value_parser = Regex::new, allow_hyphen_values = true, value_name = "PATTERN")]
    grep: Option<Regex>,
}

/// Returns the project of a name that no task or service has. Errors are left for the search of those to find.
async fn project_named(session: &Session, name: &str) -> Option<Project> {
    let given = [name.to_owned()];
    let is_service = api::services(session, &given).await.is_ok_and(|found| !found.services.is_empty());
    if is_service || api::expand_task_ids(session, &given).await.is_ok_and(|ids| ids != given) {
        return None;
    }
    match Box::pin(Subject::find(session, Some(name), Access::Read)).await {
        Ok(Subject::Project(project)) => Some(project),
        Ok(Subject::Service(_)) | Err(_) => None,
    }
}

fn services_of(project: &Project) -> Result<Vec<String>, Failure> {
    let services = project.require_deployed()?.iter();
    Ok(services.map(|service| format!("service/{}", service.service_name())).collect())
}

// === impl Logs ===

impl Logs {
    /// Runs `berth logs` itself, whose names may be those of the folder's project.
    pub(crate) async fn run_in_folder(mut self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        Box::pin(complete_names(context, &session, &mut self.targets, Access::Read)).await?;
        let mut targets = Vec::new();
        if self.targets.is_empty() {
            targets = services_of(&Box::pin(Folder::require(&session, Access::Read)).await?)?;
        }
        for name in std::mem::take(&mut self.targets) {
            match Box::pin(project_named(&session, &name)).await {
                Some(project) => targets.extend(services_of(&project)?),
                None => targets.push(name),
            }
        }
        self.targets = targets;
        Box::pin(self.run(context)).await
    }

    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (since_ms, until_ms) = self.filter.span_ms(context.now_unix_ms());
        if since_ms > until_ms {
            // A script may pass such a span, so it stays a success without lines.
            context.output.note("no line can match, because --since is later than --until");
        }
        let session = context.connect()?;
        let session = if self.follow { session.for_waits() } else { session };
        let (origins, found) = Box::pin(Origins::find(&self, context, session)).await?;
        let prefix = self.prefix.unwrap_or_else(|| origins.prefix(&found));
        let printer = LinePrinter::new(&context.output, prefix, self.timestamps);
        Box::pin(show::all(&self, context, origins, found, printer)).await?;
        Ok(Exit::Success)
    }
}

// === impl Filter ===

impl Filter {
    /// Returns the times of the oldest and of the newest line to show.
    fn span_ms(&self, now_unix_ms: i64) -> (i64, i64) {
        let ms = |time: Option<TimeSpec>| time.map(|it| unix_ms(&it.at(now_unix_ms)));
        (ms(self.since).unwrap_or(i64::MIN), ms(self.until).unwrap_or(i64::MAX))
    }

    /// Returns whether the last lines of a log may not be the last ones that pass.
    fn hides_last_lines(&self) -> bool {
        self.until.is_some() || self.grep.is_some()
    }

    /// Checks what the controllers have not. They take an age in whole seconds, and know no pattern.
    fn passes(&self, line: &LogChunk) -> bool {
        let is_early = matches!((self.since, line.time), (Some(TimeSpec::At(since)), Some(at)) if unix_ms(&at) < unix_ms(&since));
        let text = line.bytes.strip_suffix(b"\r").unwrap_or(&line.bytes);
        !is_early && self.grep.as_ref().is_none_or(|pattern| pattern.is_match(text))
    }
}
