//! `berth top`: shows the live CPU and memory usage of a cluster.

use std::time::Duration;

use berth_proto::admin::v1::{DescribeLoadRequest, DescribeLoadResponse};
use clap::Args;

use crate::api;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::host_names::HostNames;
use crate::subject::{Access, complete_names};
use crate::terminal;
use crate::view;

/// How often the screen is refreshed. Agents sample usage every five seconds.
const PERIOD: Duration = Duration::from_secs(2);
/// ANSI escape sequences: move the cursor to the top left, clear the rest of the line, and clear the rest of the
/// screen.
const HOME: &str = "\u{1b}[H";
const CLEAR_LINE: &str = "\u{1b}[K";
const CLEAR_BELOW: &str = "\u{1b}[J";

/// Show live CPU and memory usage
#[derive(Debug, Args)]
#[command(after_help = "\
Shows usage beside reservations. CPU is in CPU units (1024 per core).

Examples:
  berth top
  berth top web
  berth top --once -o json")]
pub(crate) struct Top {
    /// Only the tasks of these services
    services: Vec<String>,
    /// Print once and exit
    #[arg(long)]
    once: bool,
}

// === impl Top ===

impl Top {
    pub(crate) async fn run(mut self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        Box::pin(complete_names(context, &session, &mut self.services, Access::Read)).await?;
        let output = &context.output;
        let request = DescribeLoadRequest { cluster: session.cluster.clone() };
        let services: Vec<String> = self.services.iter().map(|name| api::service_name(name)).collect();
        let load = async |client: &crate::client::Client| -> Result<DescribeLoadResponse, Failure> {
            let mut load = client.call(request.clone()).await?;
            load.tasks.retain(|task| services.is_empty() || services.contains(&task.service));
            Ok(load)
        };
        let hosts_of = async |load: &DescribeLoadResponse| {
            let instances = load.tasks.iter().map(|task| task.container_instance_id.as_str());
            HostNames::of(context, &session, instances.collect()).await
        };
        // An unknown terminal width means that the output is not a terminal, so print only once.
        if self.once || !output.is_human_readable() || output.render_options().width.is_none() {
            let load = load(&session.client).await?;
            let hosts = hosts_of(&load).await;
            let names = || load.tasks.iter().map(|task| task.task_id.clone()).collect();
            let people = || view::load::page(&session.cluster, &load, &hosts, None, output.render_options());
            output.result(&load, names, people)?;
            return Ok(Exit::Success);
        }
        let client = session.for_waits().client;
        let [home, clear_line, clear_below] = [HOME, CLEAR_LINE, CLEAR_BELOW].map(terminal::trusted);
        output.text(&format!("{home}{clear_below}"))?;
        loop {
            let load = load(&client).await?;
            let hosts = hosts_of(&load).await;
            let lines = crossterm::terminal::size().ok().map(|(_, lines)| usize::from(lines));
            let page = view::load::page(&session.cluster, &load, &hosts, lines, output.render_options());
            let page = page.replace('\n', &format!("{clear_line}\n"));
            output.text(&format!("{home}{page}{clear_below}"))?;
            tokio::time::sleep(PERIOD).await;
        }
    }
}
