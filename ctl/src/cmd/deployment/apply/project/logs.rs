//! `berth compose logs`.

use berth_proto::ecs::v1 as ecs;
use clap::Args;

use super::super::compose::service_name;
use super::Files;
use super::members::Members;
use crate::cmd::debugging::logs::Filter;
use crate::context::Context;
use crate::failure::Failure;
use crate::logs::Prefix;
use crate::names::short;
use crate::output::{ColorChoice, Output};
use crate::service_tasks;

/// The number of earlier lines of each container that `up` shows. An unchanged service may have run for months.
const LINES_BEFORE_UP: u32 = 100;

#[derive(Debug, Default, Args)]
pub(super) struct Logs {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Only this one of the service's tasks, counted from 1
    #[arg(long, value_name = "N")]
    index: Option<usize>,
    /// Stream new log lines
    #[arg(short, long)]
    follow: bool,
    /// Number of most recent lines per container
    #[arg(short = 'n', long, value_parser = tail, default_value = "all", value_name = "LINES")]
    tail: Tail,
    #[command(flatten)]
    filter: Filter,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
    /// Leave out the name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Use no colours
    #[arg(long)]
    no_color: bool,
    #[arg(skip)]
    skips_stopped: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tail(Option<u32>);

// === impl Logs ===

impl Logs {
    pub(super) fn following() -> Self {
        Self { follow: true, tail: Tail(Some(LINES_BEFORE_UP)), skips_stopped: true, ..Self::default() }
    }

    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, &self.services).await?;
        if members.services.is_empty() {
            let name = service_name(&members.prefix, self.services.first().map_or("SERVICE", String::as_str));
            context.output.note(&format!(
                "No such service is deployed. `berth logs {name}` shows the kept logs of a deleted one."
            ));
        }
        let Some(index) = self.index else { return self.show(context, &members).await };
        if self.services.len() != 1 {
            return Err(Failure::usage("--index needs one service"));
        }
        let service = members.require_deployed()?.service_name();
        self.show_task(context, &service_tasks::running(&members.session, service, index).await?).await
    }

    pub(super) async fn show_task(&self, context: &Context, task: &ecs::Task) -> Result<(), Failure> {
        self.print(context, vec![short(task.task_arn()).to_owned()], Prefix::Container).await
    }

    pub(super) async fn show(&self, context: &Context, members: &Members) -> Result<(), Failure> {
        let targets = members.services.iter().map(|it| format!("service/{}", it.service_name())).collect();
        let has_replicas = members.services.iter().any(|it| it.desired_count() > 1);
        self.print(context, targets, if has_replicas { Prefix::Task } else { Prefix::Container }).await
    }

    async fn print(&self, context: &Context, targets: Vec<String>, prefix: Prefix) -> Result<(), Failure> {
        let prefix = if self.no_log_prefix { Prefix::None } else { prefix };
        let plain = self.no_color.then(|| Context {
            output: Output::new(context.output.format, ColorChoice::Never, context.output.is_quiet()),
            ..context.clone()
        });
        let logs = crate::cmd::debugging::logs::Logs {
            targets,
            follow: self.follow,
            tail: self.tail.0,
            filter: self.filter.clone(),
            container: None,
            timestamps: self.timestamps,
            prefix: Some(prefix),
            skips_stopped: self.skips_stopped,
        };
        Box::pin(logs.run(plain.as_ref().unwrap_or(context))).await.map(drop)
    }
}

fn tail(text: &str) -> Result<Tail, String> {
    (text != "all")
        .then(|| text.parse::<u32>())
        .transpose()
        .map(Tail)
        .map_err(|_| "expected a number or `all`".to_owned())
}
