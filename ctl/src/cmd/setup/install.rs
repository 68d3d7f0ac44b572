//! `berth install`: sets up an installation on hosts that SSH reaches, or adds hosts to it.
//!
//! It looks at all hosts and makes a plan before it changes any. It can be repeated, and interrupted at any point.

use std::net::Ipv4Addr;
use std::path::Path;

use berth_proto::host::v1::Host as Joined;
use clap::Args;
use ipnet::Ipv4Net;
use serde_json::json;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::inventory::{Entry, Inventory};
use crate::profile::{DEFAULT_PORT, normalise};
use crate::ssh::{SshOptions, is_forwarded};

mod address;
pub(crate) mod catalog;
pub(crate) mod cluster;
mod copy;
mod download;
pub(crate) mod host;
mod keys;
mod moves;
pub(crate) mod package;
mod plan;
mod preflight;
pub(crate) mod probe;
mod proof;
mod restore;
pub(crate) mod rolling;
mod safeguards;
mod steps;
mod unready;

use address::{Network, Place};
use catalog::{Catalog, PackageOptions};
use cluster::Selected;
use host::{Facts, Host, all, each};
use keys::Keys;
use plan::{Plan, Situation};
use restore::{Restore, RestoreOptions};
use steps::Work;

/// Install Berth on hosts over SSH, or add hosts
#[derive(Debug, Args)]
#[command(after_help = "\
Checks each host, installs Docker if it is missing, starts the controllers, agents and proxies, and writes the
profile. It uses your ssh and its configuration, as root or with sudo. It is safe to run again.

Examples:
  berth install root@a root@b root@c
  berth install a b c --zone a,b,c --private-network 10.0.0.0/16 --domain apps.example.com
  berth install root@d --dry-run
  berth install a b c --restore https://s3.example.com/bucket/berth --passphrase-file passphrase.txt")]
pub(crate) struct Install {
    /// The hosts, as ssh takes them
    #[arg(required = true, value_name = "DESTINATION")]
    destinations: Vec<String>,
    /// Availability zones, given to the hosts in turn
    #[arg(long = "zone", value_delimiter = ',', value_parser = parse_name, value_name = "NAME,...")]
    zones: Vec<String>,
    /// The network in which the hosts reach each other [default: a private one that they share, or the public one]
    #[arg(long, value_name = "CIDR")]
    private_network: Option<Ipv4Net>,
    /// DNS domain for load balancers; its subdomains must resolve to the hosts
    #[arg(long, value_parser = parse_name, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    packages: PackageOptions,
    #[command(flatten)]
    ssh: SshOptions,
    /// Make a machine that was refused as a copy of a host a new host, with this host name; deletes no volume
    #[arg(long, value_parser = parse_name, value_name = "NAME", conflicts_with = "dry_run")]
    new_host: Option<String>,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    restore: RestoreOptions,
}

/// Returns the address at which the operator reaches a host's controller: where SSH connects to, because the address
/// that the other hosts use may be private. Clients do not check the name in a controller's certificate against it.
pub(crate) async fn endpoint(host: &Host, advertised: &str) -> String {
    let listens_on_ipv6 =
        host.facts.controller_flags.get("--listen").is_some_and(|listen| listen.starts_with('['));
    let name = host
        .remote
        .host_name()
        .await
        .filter(|name| !is_forwarded(name) && (listens_on_ipv6 || !name.contains(':')));
    let is_default_port = advertised.ends_with(&format!(":{DEFAULT_PORT}"));
    name.filter(|_| is_default_port)
        .and_then(|name| normalise(&name).ok())
        .unwrap_or_else(|| advertised.to_owned())
}

// === impl Install ===

impl Install {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let selected = Selected::load(context)?;
        let mut inventory = Inventory::load(context)?.unwrap_or_default();
        inventory.ssh = self.ssh.or_stored(&inventory.ssh);
        let mut catalog = self.packages.find_or_own()?;
        let restore = self.restore.read(&inventory, context.now_unix_ms())?;
        context.output.note("checking the hosts");
        let (mut hosts, absent) = Box::pin(self.connect(context, &inventory)).await?;
        let mut keys = Keys::find(context, &selected, &inventory, &hosts)?;
        let (members, joined) = match selected.profile.as_ref().map(|_| context.connect()).transpose()? {
            Some(session) => Box::pin(ask(&session)).await,
            None => (None, Vec::new()),
        };
        if let Some(name) = &self.new_host {
            Box::pin(copy::renew(context, &mut hosts[..self.destinations.len()], name, &joined)).await?;
        }
        copy::check_none(&hosts)?;
        plan::check(&Vec::from_iter(hosts.iter().map(|host| &host.facts)))?;
        if restore.is_some() {
            restore::begin(&hosts, members.is_some(), &mut inventory)?;
            keys.is_adopted = false;
        }
        let places = Box::pin(self.places(&hosts, &inventory)).await?;
        for (host, place) in hosts.iter_mut().zip(&places) {
            moves::renumber(&mut host.facts, *place)?;
        }
        let facts: Vec<&Facts> = hosts.iter().map(|host| &host.facts).collect();
        let situation = Situation {
            places,
            zones: facts.iter().enumerate().map(|(index, facts)| self.zone(index, facts)).collect(),
            hosts: facts,
            domain: self.domain.as_deref(),
            bootstrapped: inventory.bootstrapped || keys.is_adopted,
            members,
            absent,
        };
        let plan = situation.plan()?;
        let work = Box::pin(work(context, &hosts, &plan, &mut catalog, &joined)).await?;
        if self.dry_run {
            restore.iter().for_each(|it| context.output.note(&it.preview()));
            return report(context, &work, &selected.name, || preview(&work, &keys, &selected.name));
        }
        for Work { host, offer, .. } in &work {
            offer.iter().for_each(|offer| context.output.note(&format!("{} gets {offer}.", host.facts.name)));
        }
        inventory.bootstrapped = situation.bootstrapped;
        inventory.secured |= keys.is_adopted;
        let first_host = hosts.first().map(|host| host.facts.name.as_str());
        let name = self.domain.as_deref().or(first_host).filter(|_| !inventory.secured && restore.is_none());
        inventory.private_network =
            self.private_network.map(|net| net.to_string()).or(inventory.private_network);
        Box::pin(apply(context, &work, &plan, (&keys, selected.name.as_str()), inventory, restore.as_ref()))
            .await?;
        let has_domain = plan
            .hosts
            .iter()
            .flat_map(|host| &host.controller)
            .any(|one| one.flags.get("--traffic-domain").is_some());
        let may_lack_passphrase =
            keys.is_adopted && !crate::cmd::administration::backup::passphrase::path(context)?.exists();
        let missing =
            Box::pin(safeguards::missing(&context.connect()?.client, name, may_lack_passphrase)).await;
        report(context, &work, &selected.name, || {
            next_steps(&selected.name, &keys.directory, has_domain) + &missing
        })
    }

    /// Connects to the named hosts, then to the installation's other hosts. Also returns those of the others that SSH
    /// does not reach.
    async fn connect(
        &self,
        context: &Context,
        inventory: &Inventory,
    ) -> Result<(Vec<Host>, Vec<Place>), Failure> {
        let mut named = Host::connect_all(&self.destinations, &inventory.ssh).await;
        if let ([only], Err(_)) = (&self.destinations[..], &named) {
            for login in inventory.other_logins(only) {
                if let Ok(host) = Box::pin(Host::connect(&login, &inventory.ssh)).await {
                    context
                        .output
                        .note(&format!("{only} does not work, so using {login}, as for the other hosts."));
                    named = Ok(vec![host]);
                    break;
                }
            }
        }
        let mut hosts = named?;
        let others: Vec<&Entry> = inventory
            .hosts
            .iter()
            .filter(|entry| !self.restore.is_set() && !hosts.iter().any(|host| is_entry_of(entry, host)))
            .collect();
        let connected =
            each(others.iter().map(|entry| Host::connect(&entry.destination, &inventory.ssh))).await;
        let mut absent = Vec::new();
        for (entry, host) in others.into_iter().zip(connected) {
            match host {
                // A machine that is blank again, or someone else's by now, is installed only if it is named.
                Ok(host) if host.facts.installation == inventory.installation => hosts.push(host),
                Ok(_) => context
                    .output
                    .note(&format!("Leaving out {}, which does not have Berth.", entry.destination)),
                Err(failure) => {
                    context.output.note(&format!("Leaving out {}", failure.message));
                    absent.extend(place_of(entry));
                }
            }
        }
        each(hosts.iter_mut().map(Host::find_operator)).await;
        Ok((hosts, absent))
    }

    fn zone(&self, index: usize, facts: &Facts) -> Option<String> {
        let own = facts.agent_flags.get("--zone").map(str::to_owned);
        let given = self.zones.iter().cycle().take(self.destinations.len()).nth(index);
        given.cloned().or(own)
    }

    async fn places(&self, hosts: &[Host], inventory: &Inventory) -> Result<Vec<Place>, Failure> {
        let mut known: Vec<Option<Place>> = hosts.iter().map(|host| installed_place(&host.facts)).collect();
        // Only a host that the operator has named gets another address.
        for (place, host) in known.iter_mut().zip(hosts).take(self.destinations.len()) {
            place.take_if(|_| moves::lost_address(&host.facts).is_some());
        }
        if let Some(net) = self.private_network {
            let is_outside =
                |host: &&Host| !host.facts.addresses().iter().any(|(_, one)| net.contains(&one.addr()));
            if let Some(host) = hosts.iter().take(self.destinations.len()).find(is_outside) {
                return Err(Failure::usage(format!("{} has no address in {net}", host.destination()))
                    .hint("add a host outside that network with a second `berth install`, without --private-network"));
            }
        }
        let stored = inventory.private_network.as_deref().and_then(|net| net.parse::<Ipv4Net>().ok());
        let mut network = Network::new(
            hosts.iter().map(|host| &host.facts).collect(),
            known,
            self.private_network.or(stored),
        );
        let tried = each((0..hosts.len()).map(|from| try_addresses(hosts, from, network.doubts(from)))).await;
        network.answered = all(tried)?.into_iter().flatten().collect();
        network.places()
    }
}

/// Returns the controllers' addresses and the joined hosts, if a controller responds.
async fn ask(session: &Session) -> (Option<Vec<String>>, Vec<Joined>) {
    let Ok(joined) = cluster::joined(session).await else { return (None, Vec::new()) };
    let controllers = cluster::controllers(session).await.ok();
    (controllers.map(|all| all.into_iter().map(|one| one.address).collect()), joined)
}

/// Has the host `from` try the SSH port of other hosts at these addresses, and returns those that answer.
async fn try_addresses(
    hosts: &[Host],
    from: usize,
    doubts: Vec<(usize, Ipv4Addr)>,
) -> Result<Vec<(usize, Ipv4Addr)>, Failure> {
    if doubts.is_empty() {
        return Ok(Vec::new());
    }
    let targets: Vec<String> =
        doubts.iter().map(|(to, address)| format!("{address}:{}", hosts[*to].facts.ssh_port())).collect();
    let mut words = vec!["reach"];
    words.extend(targets.iter().map(String::as_str));
    let printed = hosts[from].act("trying the other hosts' addresses", &words).await?;
    Ok(printed
        .lines()
        .filter_map(|line| Some((from, line.split(':').next()?.parse::<Ipv4Addr>().ok()?)))
        .collect())
}

/// Returns the place that a host's servers are configured for.
fn installed_place(facts: &Facts) -> Option<Place> {
    let address = facts.agent_flags.get("--address").or_else(|| facts.advertised()?.split(':').next())?;
    Some(Place {
        address: address.parse().ok()?,
        behind_nat: facts.agent_flags.get("--behind-nat").is_some(),
    })
}

fn place_of(entry: &Entry) -> Option<Place> {
    Some(Place { address: entry.address.parse().ok()?, behind_nat: entry.behind_nat })
}

/// Whether `entry` is this host, perhaps under another destination.
pub(crate) fn is_entry_of(entry: &Entry, host: &Host) -> bool {
    let has_address =
        || host.facts.addresses().iter().any(|(_, net)| net.addr().to_string() == entry.address);
    // A joined host is recognised by its name even at another address, because the names of joined hosts are unique.
    let has_moved = !host.facts.host_id.is_empty()
        && !host.facts.is_copy
        && host.facts.agent_flags.get("--host-name").is_none();
    entry.destination == host.destination() || (entry.name == host.facts.name && (has_address() || has_moved))
}

/// Checks that the plan can work, prints the warnings, and chooses the packages.
async fn work<'a>(
    context: &Context,
    hosts: &'a [Host],
    plan: &'a Plan,
    catalog: &'a mut Catalog,
    joined: &[Joined],
) -> Result<Vec<Work<'a>>, Failure> {
    let warnings = preflight::run(hosts, plan).await?;
    for host in hosts.iter().filter(|host| host.facts.needs_package()) {
        catalog.download(context, &host.facts).await?;
    }
    let running = hosts.iter().find(|host| !host.facts.needs_package()).map(|host| &host.facts.version);
    let mut work = Vec::new();
    for ((host, changes), mut warnings) in hosts.iter().zip(&plan.hosts).zip(warnings) {
        let facts = &host.facts;
        let is_blank = facts.version.is_empty() && facts.installation.is_empty();
        if is_blank && joined.iter().any(|one| one.name == facts.name) {
            let name = &facts.name;
            return Err(Failure::rejected(format!("the installation already has a host named {name}")).hint(format!(
                "if it was wiped or is gone, run `berth uninstall --lost {name}` first. Otherwise, rename the new \
                 host with `hostnamectl set-hostname NAME`"
            )));
        }
        let offer = if facts.needs_package() { catalog.offer(host, &facts.package).await? } else { None };
        if let (Some(offer), Some(running)) = (&offer, running)
            && package::numbers(&offer.programs.version) != package::numbers(running)
        {
            warnings.push(format!(
                "it gets {offer}, but other hosts run {running}. `berth upgrade` gives all one version"
            ));
        }
        warnings
            .iter()
            .for_each(|warning| context.output.note(&format!("warning: {}: {warning}", facts.name)));
        let is_connected = joined.iter().any(|one| one.host_id == facts.host_id && one.agent_connected);
        let is_complete = is_connected && facts.runs("agent") && facts.runs("proxy");
        let joins = !is_complete || changes.zone.as_deref() != facts.agent_flags.get("--zone");
        let replaces_keys = changes.controller.is_some() && keys::is_damaged_on(host).await?;
        work.push(Work { host, changes, offer, warnings, joins, replaces_keys });
    }
    Ok(work)
}

async fn apply(
    context: &Context,
    work: &[Work<'_>],
    plan: &Plan,
    (keys, profile): (&Keys, &str),
    mut inventory: Inventory,
    restore: Option<&Restore>,
) -> Result<(), Failure> {
    let mut endpoints = Vec::new();
    let before = inventory.hosts.clone();
    for Work { host, changes, .. } in work {
        let entry = Entry {
            destination: host.destination().to_owned(),
            name: host.facts.name.clone(),
            address: changes.place.address.to_string(),
            behind_nat: changes.place.behind_nat,
        };
        // Two entries can match if the host has taken over another's address.
        let index = inventory.hosts.iter().position(|old| is_entry_of(old, host));
        inventory.hosts.retain(|old| !is_entry_of(old, host));
        inventory.hosts.insert(index.unwrap_or(inventory.hosts.len()), entry);
        if let Some(controller) = &changes.controller {
            endpoints.push(endpoint(host, &controller.address).await);
        }
    }
    let vacated = moves::vacated(before, &inventory.hosts);
    if let Some(restore) = restore {
        // The keys are in the backup, and only the installed programs can read it.
        Box::pin(steps::prepare(context, work)).await?;
        Box::pin(restore.fetch(context, work, (keys, profile), &plan.controllers)).await?;
    }
    // Everything that a later run needs is stored before a host changes.
    inventory.installation = keys.create(context, &plan.controllers)?;
    inventory.store(context)?;
    keys.store_profile(context, profile, endpoints, &moves::former_endpoints(&vacated))?;
    if restore.is_none() {
        Box::pin(steps::prepare(context, work)).await?;
        Box::pin(moves::close_firewalls(&Vec::from_iter(work.iter().map(|one| one.host)), &vacated)).await?;
    }
    let (session, key_file) = (context.connect()?, keys.controller_file()?);
    Box::pin(steps::start_controllers(context, &session, work, &key_file, &mut inventory)).await?;
    let session = session.for_waits();
    if !inventory.secured {
        steps::secure(&session).await?;
        inventory.secured = true;
        inventory.store(context)?;
    }
    let host_ids = Box::pin(steps::join(context, &session, work, &plan.controllers)).await?;
    Box::pin(proof::run(context, &session, work, &host_ids)).await?;
    if restore.is_some() { Box::pin(restore::finish(context, &session, inventory)).await } else { Ok(()) }
}

fn report(
    context: &Context,
    work: &[Work<'_>],
    profile: &str,
    text: impl FnOnce() -> String,
) -> Result<Exit, Failure> {
    let describe = |one: &Work<'_>| {
        json!({
            "destination": one.host.destination(),
            "name": one.host.facts.name,
            "address": one.changes.place.address.to_string(),
            "behindNat": one.changes.place.behind_nat,
            "controller": one.changes.controller.is_some(),
            "changes": one.describe(),
            "warnings": one.warnings,
        })
    };
    let hosts: Vec<_> = work.iter().map(describe).collect();
    let names = || work.iter().map(|one| one.host.facts.name.clone()).collect();
    context.output.document(&json!({ "profile": profile, "hosts": hosts }), names, text)?;
    Ok(Exit::Success)
}

fn preview(work: &[Work<'_>], keys: &Keys, profile: &str) -> String {
    let mut lines = Vec::new();
    if keys.installation.is_none() {
        lines.push(format!("Create profile `{profile}`, with new keys in {}.", keys.directory.display()));
    }
    for one in work {
        let changes = one.describe();
        let end = if changes.is_empty() { " nothing to change" } else { "" };
        lines.push(format!(
            "{} ({}, {}):{end}",
            one.host.destination(),
            one.host.facts.name,
            one.changes.place.address
        ));
        lines.extend(changes.iter().map(|change| format!("  {change}")));
    }
    lines.push("This was a dry run. Nothing was changed.".to_owned());
    lines.join("\n")
}

fn next_steps(profile: &str, keys: &Path, has_domain: bool) -> String {
    let domain =
        if has_domain { "" } else { "\nURLs end in .localhost until you run this again with --domain NAME." };
    format!(
        "\
Berth is ready, as profile `{profile}`. Keep a copy of {}: it has the keys, which adding hosts and a restore from `berth backup save` need.

  berth status      shows the controllers, hosts and services
  berth up web .    builds and deploys the Dockerfile in this folder
  berth console     opens the web console
{domain}",
        keys.display()
    )
}

/// Accepts a zone or a domain. Both are written to environment files, in which other characters have a meaning.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.chars().all(|one| one.is_ascii_alphanumeric() || matches!(one, '-' | '.' | '_'));
    if is_plain && text.starts_with(|one: char| one.is_ascii_alphanumeric()) {
        return Ok(text.to_owned());
    }
    Err("expected letters, digits, hyphens and dots")
}
