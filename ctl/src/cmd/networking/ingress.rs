//! `berth ingress`: how clients reach the hosts that are healthy.

use std::time::Duration;

use berth_driver::ingress::TIMEOUT;
use berth_proto::admin::v1::{
    DescribeIngressRequest, IngressProgram, IngressStatus, TrustedProxies, UpdateIngressRequest,
};
use clap::{Args, Subcommand};

use crate::cmd::monitoring::notify;
use crate::cmd::setup::install::cluster::until;
use crate::context::{Context, Session};
use crate::details::Details;
use crate::failure::{Exit, Failure};
use crate::time::{date_time, parse_duration};

mod program;
mod set;

/// Keep a floating IP, DNS or an outside load balancer pointed at healthy hosts
#[derive(Debug, Subcommand)]
#[command(after_help = "\
The settings belong to a region. See docs/network/ingress.md.

Examples:
  berth ingress set hetzner --floating-ip 203.0.113.7 --token-file token
  berth ingress set cloudflare --zone example.com --name shop.example.com --token-file token
  berth ingress trust --proxy-protocol 10.0.0.2
  berth ingress describe")]
pub(crate) enum Ingress {
    /// Choose the program that moves a floating IP or edits DNS, and wait for its first run
    Set(Box<set::Set>),
    /// Name the load balancers and CDNs in front of the hosts, replacing the earlier ones
    Trust(Trust),
    /// Run the program now; exits with 5 if it fails
    Check,
    /// Stop running the program, and delete its token. The address and the records stay as they are
    Remove,
    /// Show the settings, and the hosts that clients are sent to
    #[command(visible_alias = "get")]
    Describe,
    /// Run a built-in program, as the leader does
    #[command(hide = true)]
    Run {
        /// The program
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Trust {
    /// Believe X-Forwarded-For and X-Forwarded-Proto from these addresses or CIDR blocks
    #[arg(long, value_name = "RANGE,...", value_delimiter = ',', required_unless_present_any = ["proxy_protocol", "none"])]
    forwarded: Vec<String>,
    /// Require a PROXY protocol header from these
    #[arg(long, value_name = "RANGE,...", value_delimiter = ',')]
    proxy_protocol: Vec<String>,
    /// Trust no address
    #[arg(long, conflicts_with_all = ["forwarded", "proxy_protocol"])]
    none: bool,
    /// How long the load balancer needs to notice that the health path fails [default: 60s, or 0s with --none]
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    drain: Option<Duration>,
}

impl Ingress {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        if let Self::Run { name } = &self {
            return Box::pin(program::run(name, context)).await.map(|()| Exit::Success);
        }
        let session = context.connect()?;
        let status = match self {
            Self::Set(set) => {
                let status = publish(&session, set.request(&session.cluster)?).await?;
                notify::offer(context, &session.client, "a failing program").await;
                status
            }
            Self::Check => publish(&session, UpdateIngressRequest::default()).await?,
            Self::Trust(Trust { forwarded, proxy_protocol, none, drain }) => {
                let drain_seconds = drain.map_or(if none { 0 } else { 60 }, seconds);
                let trusted = Some(TrustedProxies {
                    forwarded_from: forwarded,
                    proxy_protocol_from: proxy_protocol,
                    drain_seconds,
                });
                session.client.call(UpdateIngressRequest { trusted, ..Default::default() }).await?
            }
            Self::Remove => {
                let program = Some(IngressProgram::default());
                session.client.call(UpdateIngressRequest { program, ..Default::default() }).await?
            }
            Self::Describe | Self::Run { .. } => session.client.call(DescribeIngressRequest {}).await?,
        };
        let names = || status.hosts.iter().map(|host| host.name.clone()).collect();
        context.output.result(&status, names, || details(&status).render(context.output.render_options()))?;
        Ok(Exit::Success)
    }
}

/// Sends the request, and waits for the run of the program that it causes.
async fn publish(session: &Session, request: UpdateIngressRequest) -> Result<IngressStatus, Failure> {
    if session.client.call(request).await?.program.is_none() {
        return Err(Failure::rejected("no ingress program is set").hint("`berth ingress set` chooses one"));
    }
    let status = until(TIMEOUT + TIMEOUT / 4, || async {
        let status = session.client.call(DescribeIngressRequest {}).await?;
        if status.status == "PENDING" { Err(Failure::rejected(status.reason)) } else { Ok(status) }
    })
    .await?;
    if status.status == "FAILED" {
        let hint = "the leader keeps trying. Correct the settings with `berth ingress set`, or run `berth ingress remove`";
        return Err(Failure::wait_failed(status.reason).hint(hint));
    }
    Ok(status)
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}

fn details(status: &IngressStatus) -> Details {
    let (program, trusted) =
        (status.program.clone().unwrap_or_default(), status.trusted.clone().unwrap_or_default());
    let options = Vec::from_iter(program.options.iter().map(|(key, value)| format!("{key}={value}")));
    let hosts = status.hosts.iter().map(|host| format!("{} {}", host.name, host.public_addresses.join(" ")));
    let mut details = Details::new();
    details
        .field("Program", if program.name.is_empty() { "none" } else { &program.name })
        .field("Options", options.join(" "))
        .field("Cluster", &program.cluster)
        .field("Status", &status.status)
        .field("Reason", &status.reason)
        .optional("Last change", status.published_at.map(|at| date_time(Some(&at))))
        .field("Forwarded headers from", trusted.forwarded_from.join(", "))
        .field("PROXY protocol from", trusted.proxy_protocol_from.join(", "))
        .field("Drain time", format!("{} s", program.drain_seconds.max(trusted.drain_seconds)))
        .lines("Hosts (a floating IP is on the first)", hosts.collect());
    details
}
