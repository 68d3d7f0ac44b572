//! `berth doctor`: finds what is wrong with this host or with the fleet, and names the cure.
//!
//! `facts` looks at a host and changes nothing. `judge` is a pure function from those facts to checks.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use berth_process::net::Connector;
use berth_process::tls::{Pin, Trust};
use clap::Args;
use ipnet::Ipv4Net;

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _, require_linux};
use crate::inventory::Inventory;
use crate::profile::normalise;
use crate::ssh::SshOptions;

mod bundle;
mod facts;
mod fleet;
mod judge;
mod probe;
mod redact;
mod report;
mod rules;
mod settings;

/// The longest round trip to a controller with which Berth is tested.
pub(crate) const LONGEST_ROUND_TRIP_MS: u64 = 400;

use bundle::Bundle;
pub(crate) use judge::firewall::opening;
use report::Report;
pub(crate) use report::Status;
pub(crate) use rules::{Packet, Rules};
pub(crate) use settings::Settings;

/// Check the hosts, and name the cure for each fault
#[derive(Debug, Args)]
#[command(after_help = "\
Checks each host's address, its peers, its firewall, Docker, overlapping address ranges, the clock and the disks. It
changes nothing. The exit code is 1 if a check failed, and 0 if there are only warnings. On an installed host
without a profile, it checks that host.

Examples:
  berth doctor                                    the hosts that `berth install` set up
  berth doctor root@a root@b                      these hosts
  berth doctor --local --controllers c1:7400      this host, before it joins
  berth doctor --bundle berth.tar.gz              also collect logs and settings")]
pub(crate) struct Doctor {
    /// SSH destinations of the hosts [default: those that `berth install` set up]
    #[arg(value_name = "DEST", conflicts_with = "local")]
    destinations: Vec<String>,
    /// Check only this host, which need not have joined. Run it as root
    #[arg(long)]
    local: bool,
    /// Controller addresses [default: the agent's]
    #[arg(long, requires = "local", value_delimiter = ',', value_name = "HOST:PORT,...")]
    controllers: Vec<String>,
    /// The digest of the CA certificate, to compare clocks before the host has joined
    #[arg(long, requires = "local", value_name = "sha256:HEX")]
    ca_pin: Option<Pin>,
    /// The address at which other hosts reach this one [default: the agent's]
    #[arg(long, requires = "local", value_name = "IP")]
    address: Option<Ipv4Addr>,
    /// Other hosts that the firewall must admit, besides the controllers
    #[arg(long, requires = "local", value_delimiter = ',', value_name = "IP,...")]
    peers: Vec<Ipv4Addr>,
    /// The range of task addresses [default: the one in use, or 10.80.0.0/12]
    #[arg(long, requires = "local", value_name = "CIDR")]
    task_network: Option<Ipv4Net>,
    /// Also write the checks, logs and settings to a tar.gz file, without secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    ssh: SshOptions,
}

/// Checks this host.
pub(crate) async fn check_host(settings: Settings, context: &Context) -> Report {
    let facts = Box::pin(facts::gather(settings, &context.clock)).await;
    Report { checks: judge::judge(&facts) }
}

// === impl Doctor ===

impl Doctor {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let mut bundle = self.bundle.as_deref().map(|path| Bundle::create(path, context)).transpose()?;
        let report = if self.local || self.has_only_this_host(context) {
            require_linux("doctor --local")?;
            let settings = self.settings()?;
            if let Some(bundle) = &mut bundle {
                bundle.add_host(&settings.host_name, &Box::pin(bundle::collect(None)).await)?;
            }
            check_host(settings, context).await
        } else {
            Box::pin(fleet::check(context, &self.destinations, &self.ssh, bundle.as_mut())).await?
        };
        if let (Some(bundle), Some(path)) = (bundle, &self.bundle) {
            bundle.finish(&report)?;
            context.output.note(&format!("Wrote {}. Read it before you share it.", path.display()));
        }
        let failed = || report.failed().map(|check| format!("{}/{}", check.host, check.name)).collect();
        context.output.document(&report, failed, || report.text(context.output.render_options()))?;
        Ok(if report.failed().next().is_some() { Exit::Rejected } else { Exit::Success })
    }

    /// Returns whether this is an installed host that knows no cluster and no other hosts.
    fn has_only_this_host(&self, context: &Context) -> bool {
        self.destinations.is_empty()
            && Settings::is_installed()
            && context.overrides.profile.is_none()
            && context.connect().is_err()
            && matches!(Inventory::load(context), Ok(None))
    }

    fn settings(&self) -> Result<Settings, Failure> {
        let mut settings = Settings::installed();
        if !self.controllers.is_empty() {
            settings.controllers =
                self.controllers.iter().map(|one| normalise(one)).collect::<Result<_, _>>()?;
        }
        if let Some(pin) = &self.ca_pin {
            let trust = Trust::pinned(pin.clone()).or_usage(|| "using the CA pin".to_owned())?;
            settings.connector = Some(Connector::trusting(trust));
        }
        settings.address = self.address.or(settings.address);
        settings.task_network = self.task_network.or(settings.task_network);
        settings.peers.clone_from(&self.peers);
        Ok(settings)
    }
}
