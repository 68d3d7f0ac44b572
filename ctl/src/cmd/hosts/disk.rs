//! `berth disk`: shows what uses the disks of hosts and controllers, and frees what nothing needs.

use std::cmp::Reverse;

use berth_proto::admin::v1::{DescribeDiskUsageRequest, DiskUsageResponse, PruneDisksRequest};
use berth_proto::agent::v1::DiskReport;
use clap::{Args, Subcommand};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::BinaryBytes;

use crate::api;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::terminal::one_line;
use crate::time::age;

const HOSTS_AT_ONCE: usize = 16;

/// How many items of a host are shown, unless `-o wide` is given. What can be removed is always shown.
const ITEMS_SHOWN: usize = 8;

#[derive(Debug, Args)]
#[command(after_help = "\
Exits with 1 if a host or a controller could not be measured. See docs/operate/hosts.md.

Examples:
  berth disk
  berth disk --host m2 -o wide
  berth disk prune")]
pub(crate) struct Disk {
    #[command(subcommand)]
    action: Option<Action>,
    /// Only this host, by name or by the ID of its container instance
    #[arg(long, global = true)]
    host: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Remove stopped containers with their logs, unused images, old builds and old revisions. Volumes and kept copies stay
    Prune,
}

impl Disk {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (client, prunes) = (&context.connect()?.client, self.action.is_some());
        let mut hosts = api::host_status(client, self.host.as_deref().unwrap_or_default()).await?.hosts;
        hosts.retain(|host| host.agent_connected || !host.revoked);
        hosts.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some(name) = self.host.as_ref().filter(|_| hosts.is_empty()) {
            return Err(Failure::rejected(format!("there is no host {name}"))
                .hint("`berth instance list` shows the hosts"));
        }
        let ids = hosts
            .into_iter()
            .map(|host| host.container_instance_id)
            .chain(self.host.is_none().then(String::new));
        let calls = stream::iter(ids).map(async |container_instance_id| match prunes {
            true => client.call(PruneDisksRequest { container_instance_id }).await,
            false => client.call(DescribeDiskUsageRequest { container_instance_id }).await,
        });
        let response = DiskUsageResponse {
            reports: calls.buffered(HOSTS_AT_ONCE).map_ok(|it| it.reports).try_concat().await?,
        };
        let reports = &response.reports;
        let most = match prunes {
            true => 0,
            false if context.output.render_options().wide => usize::MAX,
            false => ITEMS_SHOWN,
        };
        let text = || {
            String::from_iter(reports.iter().map(|it| render(it, most, context.now_unix_ms())))
                + &total(reports, prunes)
        };
        context.output.result(&response, || reports.iter().map(|it| it.owner.clone()).collect(), text)?;
        Ok(if reports.iter().any(|it| it.items.is_empty() && !it.error.is_empty()) {
            Exit::Rejected
        } else {
            Exit::Success
        })
    }
}

fn render(report: &DiskReport, most: usize, now_unix_ms: i64) -> String {
    let mut text = one_line(&report.owner);
    if report.total_bytes > 0 {
        text +=
            &format!(": {} of {} free", BinaryBytes(report.available_bytes), BinaryBytes(report.total_bytes));
    }
    text += "\n";
    let (mut items, mut hidden) = (Vec::from_iter(&report.items), 0);
    items.sort_by_key(|item| Reverse(item.bytes));
    for (index, item) in items.into_iter().enumerate() {
        let remark = match item.reclaimable_bytes {
            _ if !item.removal.is_empty() => format!(
                ", kept for {}. To delete it: {}",
                age(item.kept_since.as_ref(), now_unix_ms),
                item.removal
            ),
            0 if index >= most => {
                hidden += 1;
                continue;
            }
            0 => String::new(),
            bytes => format!(", up to {} reclaimable", BinaryBytes(bytes)),
        };
        text += &format!(
            "  {:>11}  {}\n",
            BinaryBytes(item.bytes).to_string(),
            one_line(&format!("{}{remark}", item.name))
        );
    }
    if hidden > 0 && most > 0 {
        text += &format!("  and {hidden} smaller; `-o wide` lists them\n");
    }
    if !report.error.is_empty() {
        text += &format!("  {}\n", one_line(&report.error));
    }
    text
}

fn total(reports: &[DiskReport], has_pruned: bool) -> String {
    let items = reports.iter().flat_map(|report| &report.items);
    match BinaryBytes(items.map(|item| item.reclaimable_bytes).fold(0, u64::saturating_add)) {
        BinaryBytes(0) => "\nNothing is reclaimable.\n".to_owned(),
        bytes if has_pruned => {
            format!("\nRemoved up to {bytes}. The space of builds is free within two minutes.\n")
        }
        bytes => format!("\n`berth disk prune` frees up to {bytes}.\n"),
    }
}
