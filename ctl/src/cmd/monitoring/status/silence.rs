//! Finds out why no controller responds, from what the controllers have recorded on their hosts.

use std::time::Duration;

use berth_process::start_failure::{Records, Server};
use futures::future::join_all;
use tokio::time::timeout;

use crate::context::Context;
use crate::failure::Failure;
use crate::inventory::{Entry, Inventory};
use crate::ssh::{Remote, SshOptions, printable};
use crate::terminal::one_line;

/// Monitoring runs `berth status` too, so a host that is off must not delay it for long.
const SSH_TIMEOUT: Duration = Duration::from_secs(5);

/// `berth install` puts the controllers on the first hosts.
const HOSTS_ASKED: usize = 5;

/// Prints the controller's record if it is recent. systemd keeps it in a directory that only root may enter.
const READ_RECORD: [&str; 3] = [
    "sh",
    "-c",
    "set -- find /run/berth-controller/start-failure -mmin -1 -exec cat {} +; \"$@\" || sudo -n \"$@\"",
];

/// Adds the causes to `failure`, if there are any. It looks on this machine, and on those that `berth install` knows.
pub(super) async fn explain(failure: Failure, context: &Context) -> Failure {
    let own = Records::of_this_host().read().into_iter().find(|own| own.server == Server::Controller);
    let inventory = Inventory::load(context).ok().flatten().unwrap_or_default();
    let asked = inventory.hosts.iter().take(HOSTS_ASKED).map(|host| ask(host, &inventory.ssh));
    let remote = join_all(asked).await.into_iter().flatten();
    let causes = own.map(|own| ("this host", own.cause)).into_iter().chain(remote);
    let lines = Vec::from_iter(
        causes.map(|(host, cause)| format!("berth-controller on {host} cannot start: {}", one_line(&cause))),
    );
    if lines.is_empty() { failure } else { failure.hint(lines.join("\n")) }
}

async fn ask<'a>(host: &'a Entry, ssh: &SshOptions) -> Option<(&'a str, String)> {
    let remote = Remote::new(&host.destination, ssh).ok()?;
    let output = timeout(SSH_TIMEOUT, Box::pin(remote.run(&READ_RECORD))).await.ok()?.ok()?;
    let cause = printable(&output.stdout);
    (output.status.success() && !cause.is_empty()).then_some((&host.destination, cause))
}
