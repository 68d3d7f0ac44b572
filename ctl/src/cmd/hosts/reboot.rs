//! `berth reboot`: reboots hosts one at a time. The controllers do the work, so the round goes on if this command ends.

use std::time::Duration;

use berth_proto::admin::v1::{
    CancelRebootsRequest, DescribeRebootsRequest, HostReboot, RebootHostsRequest, RebootStatus, RebootWindow,
    UpdateRebootWindowRequest,
};
use clap::{Args, Subcommand};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::cmd::monitoring::notify;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::progress::Progress;
use crate::table::{Cell, Table, Visibility};
use crate::time::{age, date_time, parse_duration};

const POLL: Duration = Duration::from_secs(1);
const IN_ROUND: [&str; 6] = ["QUEUED", "WITHDRAWING", "DRAINING", "STOPPING", "REBOOTING", "STARTING"];

/// Reboot hosts one at a time, now or in a weekly window
#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "\
Traffic is withdrawn first, tasks without volumes move, and the others stop cleanly and start again on their data.
A host that does not come back stops the round, and the command exits with 5. See docs/operate/hosts.md.

Examples:
  berth reboot --all
  berth reboot web-1 web-2
  berth reboot window --day sun --at 03:00 --timezone Europe/Berlin
  berth reboot status"
)]
pub(crate) struct Reboot {
    #[command(subcommand)]
    command: Option<Command>,
    /// Host names or container instance IDs
    #[arg(required_unless_present = "all", value_name = "HOST")]
    hosts: Vec<String>,
    /// All connected hosts, in every cluster and region
    #[arg(long, conflicts_with = "hosts")]
    all: bool,
    /// Only hosts whose system asks for a reboot
    #[arg(long)]
    if_required: bool,
    /// Go ahead although other hosts, controllers or members of a service group are down
    #[arg(long)]
    force: bool,
    /// Return once the reboots are queued
    #[arg(long)]
    no_wait: bool,
    /// Maximum time to wait for each host; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "1h", value_name = "TIME")]
    timeout: Duration,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the window, and what each host waits for
    Status,
    /// Cancel the reboots that no host has begun, and dismiss failures
    Cancel,
    /// Set the weekly time in which hosts reboot if their system asks for it
    Window(Window),
}

#[derive(Debug, Args)]
struct Window {
    /// Days of the week
    #[arg(long, value_delimiter = ',', ignore_case = true, required_unless_present = "off", value_parser = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"])]
    day: Vec<String>,
    /// When the window opens
    #[arg(long, default_value = "03:00", value_name = "HH:MM")]
    at: String,
    /// For how long reboots may begin
    #[arg(long, value_parser = parse_duration, default_value = "2h", value_name = "TIME")]
    length: Duration,
    /// Time zone, such as Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    timezone: String,
    /// Remove the window
    #[arg(long, conflicts_with = "day")]
    off: bool,
}

impl Reboot {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        let status = match self.command {
            Some(Command::Status) => client.call(DescribeRebootsRequest::default()).await?,
            Some(Command::Cancel) => client.call(CancelRebootsRequest {}).await?,
            Some(Command::Window(window)) => {
                let status = client.call(UpdateRebootWindowRequest { window: window.message()? }).await?;
                if status.window.is_some() {
                    notify::offer(context, &client, "a failed reboot").await;
                }
                status
            }
            None => {
                let Self { hosts, all, if_required, force, .. } = self;
                let queued = client.call(RebootHostsRequest { hosts, all, if_required, force }).await?;

                if self.no_wait { queued } else { follow(context, &client, queued, self.timeout).await? }
            }
        };
        let names = || status.hosts.iter().map(|host| host.name.clone()).collect();
        context.output.result(&status, names, || render(context, &status))?;
        Ok(Exit::Success)
    }
}

impl Window {
    fn message(self) -> Result<Option<RebootWindow>, Failure> {
        let number = |text: &str, end: u8| text.parse::<u8>().ok().filter(|number| *number < end);
        let time =
            self.at.split_once(':').and_then(|(hour, minute)| number(hour, 24).zip(number(minute, 60)));
        let (hour, minute) =
            time.ok_or_else(|| Failure::usage("--at must be a time of day, such as 03:00"))?;
        let schedule = format!("cron({minute} {hour} ? * {} *)", self.day.join(",").to_uppercase());
        let minutes = u32::try_from(self.length.as_secs() / 60).unwrap_or(u32::MAX);
        Ok((!self.off).then_some(RebootWindow { schedule, timezone: self.timezone, minutes }))
    }
}

/// Returns a host's status and what it waits for, as one line.
fn line(host: &HostReboot) -> String {
    let state = match host.status.as_str() {
        "REQUIRED" => "needs a reboot".to_owned(),
        "OVERDUE" => "has needed a reboot for over a week".to_owned(),
        "FAILED" => "failed its reboot".to_owned(),
        other => format!("is {}", other.to_lowercase().replace('_', " ")),
    };
    format!("{} {state}{}{}", host.name, if host.reason.is_empty() { "" } else { ": " }, host.reason)
}

/// Waits until every host of the round has a new boot id, and works.
async fn follow(
    context: &Context,
    client: &Client,
    mut status: RebootStatus,
    timeout: Duration,
) -> Result<RebootStatus, Failure> {
    let is_open = |host: &HostReboot| IN_ROUND.contains(&host.status.as_str());
    let mut round: Vec<HostReboot> = status.hosts.iter().filter(|host| is_open(host)).cloned().collect();
    let (mut progress, mut began) = (Progress::start(&context.output, "rebooting"), Instant::now());
    while !round.is_empty() {
        if began.elapsed() >= timeout {
            let hint = "the round goes on. `berth reboot status` shows it, and `berth reboot cancel` ends it";
            return Err(
                Failure::timed_out(format!("no host has finished its reboot for {timeout:?}")).hint(hint)
            );
        }
        sleep(POLL).await;
        let container_instance_ids = round.iter().map(|host| host.container_instance_id.clone()).collect();
        status = match client.call(DescribeRebootsRequest { container_instance_ids }).await {
            Ok(status) => status,
            // The only controller may be on the host that is down.
            Err(failure) => {
                progress.update(&format!("waiting for the controllers: {}", failure.message));
                continue;
            }
        };
        let now = |before: &HostReboot| {
            status.hosts.iter().find(|it| it.container_instance_id == before.container_instance_id)
        };
        if let Some(failed) = round.iter().filter_map(now).find(|host| host.status == "FAILED") {
            return Err(Failure::wait_failed(line(failed)).hint("the remaining hosts were not rebooted"));
        }
        for before in round
            .extract_if(.., |before| now(before).is_none_or(|it| !is_open(it) && it.status != "SHUT_DOWN"))
        {
            if before.status != "STARTING" && now(&before).is_none_or(|after| after.boot_id == before.boot_id)
            {
                return Err(Failure::wait_failed(format!("the reboot of {} was cancelled", before.name)));
            }
            progress.print_above(&format!("rebooted {}", before.name));
            began = Instant::now();
        }
        if let Some(host) = round.iter().filter_map(now).min_by_key(|host| host.status == "QUEUED") {
            progress.update(&line(host));
        }
    }
    progress.clear();
    status.hosts.retain(|host| host.status != "NONE");
    Ok(status)
}

fn render(context: &Context, status: &RebootStatus) -> String {
    let mut table =
        Table::new(&["HOST", "STATUS", "SINCE", "REASON"].map(|title| (title, Visibility::Always)));
    for host in &status.hosts {
        let since = age(host.since.as_ref(), context.now_unix_ms());
        table.row([
            host.name.as_str().into(),
            Cell::status(&host.status),
            since.into(),
            host.reason.as_str().into(),
        ]);
    }
    let window = status.window.as_ref().map(|window| {
        let opens_at = date_time(status.window_opens_at.as_ref());
        format!(
            "Window: {} {}, for {} minutes from {opens_at}\n",
            window.schedule, window.timezone, window.minutes
        )
    });
    window.unwrap_or_default() + &context.output.table(&table, "No host needs a reboot.")
}
