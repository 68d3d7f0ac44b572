//! `berth schedule`: manages scheduled tasks.

use std::time::Duration;

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{KeyValuePair, LaunchType, NetworkConfiguration};
use berth_proto::jobs::v1 as pb;
use clap::{ArgGroup, Args, Subcommand};
use tokio::time::Instant;

use super::task::network::Network;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::progress::Progress;
use crate::syntax;
use crate::time::parse_duration;
use crate::view::schedule as view;
use crate::wait::{POLL, WaitArgs};

const OVERLAP: [&str; 3] = ["allow", "skip", "replace"];

/// Manage scheduled tasks
#[derive(Debug, Subcommand)]
#[command(after_help = "\
NAME is a schedule, GROUP/NAME a schedule in a group, and rule:NAME an EventBridge rule with a schedule expression.

Examples:
  berth schedule create report -t report --cron '0 6 ? * MON-FRI *' --timezone Europe/Berlin
  berth schedule create cleanup -t web --every 15m --run-timeout 10m -- ./cleanup
  berth schedule run report --wait
  berth schedule history report")]
pub(crate) enum Schedule {
    /// Run a task on a schedule
    Create(Box<Create>),
    /// List schedules and scheduled rules
    #[command(visible_alias = "ls")]
    List {
        /// Include those of other clusters, and those that run no task
        #[arg(short, long)]
        all: bool,
    },
    /// Show what became of each fire time
    #[command(visible_alias = "describe")]
    History {
        /// Schedule name
        name: String,
    },
    /// Start a run now
    Run {
        /// Schedule name
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the run policy, or pause and resume
    Update(Update),
    /// Delete a schedule; running tasks continue
    #[command(visible_alias = "rm")]
    Delete {
        /// Schedule name
        name: String,
    },
}

/// Run a task on a schedule
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("when").required(true)))]
pub(crate) struct Create {
    /// Schedule name
    name: String,
    /// The task definition; a family means its current revision, and a service its family and network
    #[arg(short, long, value_name = "FAMILY[:REVISION]")]
    task_definition: String,
    /// AWS's six fields: minutes hours day-of-month month day-of-week year
    #[arg(long, group = "when", value_name = "FIELDS")]
    cron: Option<String>,
    /// Interval in whole minutes, such as 15m or 6h
    #[arg(long, group = "when", value_parser = rate, value_name = "TIME")]
    every: Option<String>,
    /// Run once at this time
    #[arg(long, group = "when", value_name = "YYYY-MM-DDTHH:MM:SS")]
    at: Option<String>,
    /// Time zone of --cron and --at, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// What to do when a run is due while the previous one is active
    #[arg(long, value_parser = OVERLAP, default_value = "skip", value_name = "POLICY")]
    overlap: String,
    /// Stop a run after this time [default: never]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    run_timeout: Option<i32>,
    /// How often to start a failed run again
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    reruns: i32,
    /// Tasks per run
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=10))]
    count: i32,
    /// The launch type
    #[arg(long, value_parser = super::task::launch_type, value_name = "TYPE")]
    launch_type: Option<LaunchType>,
    /// Capacity provider [default: the cluster's default strategy]
    #[arg(long, conflicts_with = "launch_type", value_name = "NAME")]
    capacity_provider: Option<String>,
    #[command(flatten)]
    network: Network,
    /// Description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Replace an existing schedule of this name; its history stays
    #[arg(long)]
    replace: bool,
    /// Environment variable as NAME=VALUE, or NAME to use the local value
    #[arg(short, long = "env", value_parser = syntax::environment, value_name = "NAME=VALUE")]
    environment: Vec<KeyValuePair>,
    /// Container to which the environment and command apply [default: the first essential one]
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// The command, after --
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Change the run policy, or pause and resume
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub(crate) struct Update {
    /// Schedule name
    name: String,
    /// What to do when a run is due while the previous one is active
    #[arg(long, group = "change", value_parser = OVERLAP, value_name = "POLICY")]
    overlap: Option<String>,
    /// Stop a run after this time; 0 for never
    #[arg(long, group = "change", value_parser = seconds, value_name = "TIME")]
    run_timeout: Option<i32>,
    /// How often to start a failed run again
    #[arg(long, group = "change", value_name = "COUNT")]
    reruns: Option<i32>,
    /// Resume the schedule
    #[arg(long, group = "change", conflicts_with = "disable")]
    enable: bool,
    /// Pause the schedule
    #[arg(long, group = "change")]
    disable: bool,
}

// === impl Schedule ===

impl Schedule {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = &context.connect()?;
        let (client, output) = (&session.client, &context.output);
        match self {
            Self::Create(mut create) => {
                // The caller may lack the right to look, and the controller checks the request anyway.
                let inherited = Box::pin(create.follow_service(context, session)).await.unwrap_or_default();
                let response =
                    client.call(create.request(session, inherited)).await.map_err(with_network_hint)?;
                let job = response.job.clone().unwrap_or_default();
                output.result(&response, || vec![job.name.clone()], || summary(&job))?;
            }
            Self::List { all } => {
                let response = list(session, all).await?;
                let names = || response.jobs.iter().map(|job| job.name.clone()).collect();
                let when_empty = if all {
                    "No schedules."
                } else {
                    "No schedules in this cluster; --all lists those of the region."
                };
                output.result(&response, names, || output.table(&view::table(&response.jobs), when_empty))?;
            }
            Self::History { name } => {
                let response = client.call(pb::DescribeJobRequest { name }).await?;
                let job = response.job.clone().unwrap_or_default();
                let details = view::details(&job, &response.runs, context.now_unix_ms());
                let ids = || response.runs.iter().map(|run| run.id.to_string()).collect();
                output.result(&response, ids, || details.render(output.render_options()))?;
            }
            Self::Run { name, wait } => run_now(context, session, &name, &wait).await?,
            Self::Update(update) => {
                let response = client.call(update.request()).await?;
                let job = response.job.clone().unwrap_or_default();
                output.result(&response, || vec![job.name.clone()], || summary(&job))?;
            }
            Self::Delete { name } => {
                let response = client.call(pb::DeleteJobRequest { name: name.clone() }).await?;
                output.result(&response, || vec![name.clone()], || format!("Deleted schedule {name}."))?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Create ===

impl Create {
    /// Resolves a service to its family, and returns the network to use if the flags give none.
    async fn follow_service(
        &mut self,
        context: &Context,
        session: &Session,
    ) -> Result<Option<NetworkConfiguration>, Failure> {
        let (definition, service) =
            super::run::service::resolve(session, &self.task_definition, &self.network).await?;
        let Some(service) = service else { return Ok(None) };
        if !self.task_definition.contains(':') {
            definition.family().clone_into(&mut self.task_definition);
        }
        context.output.note(&format!(
            "It runs {} on the network of service {}.",
            self.task_definition,
            service.service_name()
        ));
        Ok(service.network_configuration)
    }

    fn request(self, session: &Session, inherited: Option<NetworkConfiguration>) -> pb::PutJobRequest {
        let cron = self.cron.map(|fields| format!("cron({fields})"));
        let at = self.at.map(|time| format!("at({time})"));
        let network =
            self.network.apply_to(inherited).and_then(|it| it.awsvpc_configuration).unwrap_or_default();
        let variable = |pair: &KeyValuePair| (pair.name().to_owned(), pair.value().to_owned());
        pb::PutJobRequest {
            name: self.name,
            expression: cron.or(at).or(self.every).unwrap_or_default(),
            timezone: self.timezone.unwrap_or_default(),
            description: self.description.unwrap_or_default(),
            task: Some(pb::TaskTarget {
                cluster: session.cluster.clone(),
                task_definition: self.task_definition,
                count: self.count,
                launch_type: self.launch_type.map(|it| it.aws_name().to_owned()).unwrap_or_default(),
                capacity_provider: self.capacity_provider.unwrap_or_default(),
                subnets: network.subnets,
                security_groups: network.security_groups,
                assign_public_ip: false,
                container: self.container.unwrap_or_default(),
                command: self.command,
                environment: self.environment.iter().map(variable).collect(),
            }),
            policy: Some(pb::RunPolicy {
                overlap: self.overlap,
                timeout_seconds: self.run_timeout.unwrap_or(0),
                reruns: self.reruns,
            }),
            is_disabled: false,
            replace: self.replace,
        }
    }
}

// === impl Update ===

impl Update {
    fn request(self) -> pb::UpdateJobRequest {
        pb::UpdateJobRequest {
            name: self.name,
            overlap: self.overlap,
            timeout_seconds: self.run_timeout,
            reruns: self.reruns,
            is_enabled: (self.enable || self.disable).then_some(self.enable),
        }
    }
}

fn with_network_hint(failure: Failure) -> Failure {
    if failure.message.contains("awsvpc") {
        failure.hint("give --security-group or --subnet, or name a service")
    } else {
        failure
    }
}

fn summary(job: &pb::Job) -> String {
    format!("Schedule {}: {}. Next run: {}.", job.name, job.expression, view::next_run(job))
}

async fn list(session: &Session, is_region_wide: bool) -> Result<pb::ListJobsResponse, Failure> {
    let cluster = if is_region_wide { String::new() } else { session.cluster.clone() };
    let mut all = pb::ListJobsResponse::default();
    loop {
        let request = pb::ListJobsRequest { cluster: cluster.clone(), next_token: all.next_token };
        let page = session.client.call(request).await?;
        all.jobs.extend(page.jobs);
        all.next_token = page.next_token;
        if all.next_token.is_empty() {
            return Ok(all);
        }
    }
}

async fn run_now(context: &Context, session: &Session, name: &str, wait: &WaitArgs) -> Result<(), Failure> {
    let response = session.client.call(pb::RunJobRequest { name: name.to_owned() }).await?;
    let mut run = response.run.unwrap_or_default();
    if wait.wait {
        run = wait_for(context, &session.for_waits(), name, run.id, wait.timeout).await?;
    }
    let text = format!("Run {} of {name}: {}", run.id, view::outcome(&run));
    if wait.wait && run.status != "SUCCEEDED" {
        let failure = Failure::wait_failed(text);
        return Err(match run.task_arns.first() {
            Some(arn) => failure.hint(format!("see `berth logs {}`", crate::names::short_id(arn))),
            None => failure,
        });
    }
    let id = run.id.to_string();
    context.output.result(&pb::RunJobResponse { run: Some(run) }, || vec![id], || text)
}

/// Waits until a scheduled run has ended, and returns the run.
async fn wait_for(
    context: &Context,
    session: &Session,
    name: &str,
    id: i64,
    timeout: Duration,
) -> Result<pb::Run, Failure> {
    let deadline = Instant::now() + timeout;
    let mut progress = Progress::start(&context.output, &format!("waiting for run {id} of {name}"));
    loop {
        let response = session.client.call(pb::DescribeJobRequest { name: name.to_owned() }).await?;
        let run = response.runs.into_iter().find(|run| run.id == id);
        let run = run.ok_or_else(|| Failure::wait_failed(format!("run {id} is no longer in the history")))?;
        if run.ended_at.is_some() {
            return Ok(run);
        }
        progress.update_all(&[view::outcome(&run)]);
        if Instant::now() >= deadline {
            let failure =
                Failure::timed_out(format!("after {timeout:?}, run {id} is {}", view::outcome(&run)));
            return Err(failure.hint(format!("it continues; see `berth schedule history {name}`")));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Converts an interval such as `90m` to a schedule expression such as `rate(90 minutes)`.
fn rate(text: &str) -> Result<String, String> {
    let period_ms = parse_duration(text)?.as_millis();
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let unit = units.into_iter().find(|(unit_ms, _)| period_ms > 0 && period_ms.is_multiple_of(*unit_ms));
    let (unit_ms, unit) = unit.ok_or_else(|| format!("`{text}` is not a whole number of minutes"))?;
    let count = period_ms / unit_ms;
    Ok(format!("rate({count} {unit}{})", if count == 1 { "" } else { "s" }))
}

fn seconds(text: &str) -> Result<i32, String> {
    let seconds = parse_duration(text)?.as_millis().div_ceil(1_000);
    i32::try_from(seconds).map_err(|_| format!("`{text}` is too long"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_becomes_a_rate_in_its_largest_unit() {
        for (text, expected) in
            [("1m", "rate(1 minute)"), ("90m", "rate(90 minutes)"), ("48h", "rate(2 days)")]
        {
            assert_eq!(rate(text).as_deref(), Ok(expected));
        }
        assert!(rate("90s").is_err() && rate("0").is_err());
    }
}
