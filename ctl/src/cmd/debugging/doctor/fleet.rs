//! Checks the fleet: what the controllers know, and `berth doctor --local` on each host over SSH.
//!
//! A host that could not be checked is reported as that, never as healthy.

use std::net::Ipv4Addr;
use std::process::Output;

use berth_proto::admin::v1::{Controller, ListControllersRequest};
use berth_proto::host::v1::{HostStatus, ListHostStatusRequest, ListHostStatusResponse};
use futures::StreamExt as _;

use super::bundle::{self, Bundle, Files};
use super::report::{Check, Report, Status};
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::inventory::{Entry, Inventory};
use crate::json;
use crate::ssh::{Remote, SshOptions, printable};

/// How many hosts are checked at once. Each takes an `ssh` process and a connection.
const HOSTS_AT_ONCE: usize = 16;

/// How many other hosts each firewall is checked for, so that the work on a host does not grow with the fleet.
const PEERS_MAX: usize = 16;

/// How many unchecked hosts are named.
const NAMES_MAX: usize = 10;

/// The exit codes of a shell that does not find `berth`, and of a `berth` that does not know the command.
const NOT_FOUND: i32 = 127;
const USAGE: i32 = 2;

/// What the controllers know.
#[derive(Default)]
struct Known {
    controllers: Vec<Controller>,
    status: ListHostStatusResponse,
}

pub(super) async fn check(
    context: &Context,
    destinations: &[String],
    ssh: &SshOptions,
    mut bundle: Option<&mut Bundle>,
) -> Result<Report, Failure> {
    let inventory = Inventory::load(context)?.unwrap_or_default();
    let (ssh, entries) = (ssh.or_stored(&inventory.ssh), entries(inventory.hosts, destinations));
    let (mut known, mut checks) = (Known::default(), Vec::new());
    match context.connect() {
        Ok(session) => {
            if let Err(failure) = Box::pin(ask(&session.client, &mut known, bundle.as_deref_mut())).await {
                checks.push(
                    of_failure("controllers", failure, "Cure the faults of their hosts.").on("cluster"),
                );
            }
        }
        Err(failure) if entries.is_empty() => {
            return Err(failure
                .hint("name the hosts' SSH destinations, or check this host with `berth doctor --local`"));
        }
        Err(failure) => {
            let check = of_failure("controllers", failure, "Choose a profile.").on("cluster");
            checks.push(Check { status: Status::Warning, ..check });
        }
    }
    let wants_files = bundle.is_some();
    let visits = entries.iter().map(|entry| Box::pin(visit(entry, &ssh, &known, wants_files)));
    let mut visits = futures::stream::iter(visits).buffered(HOSTS_AT_ONCE);
    while let Some((entry, found, files)) = visits.next().await {
        if let Some(bundle) = bundle.as_deref_mut() {
            bundle.add_host(label(entry), &files)?;
        }
        checks.extend(found);
    }
    let from_api = of_known(&known, &checks, destinations.is_empty());
    checks.extend(from_api);
    Ok(Report { checks })
}

/// Returns the hosts to visit. An argument is an SSH destination, or the name of a host in the inventory.
fn entries(stored: Vec<Entry>, destinations: &[String]) -> Vec<Entry> {
    if destinations.is_empty() {
        return stored;
    }
    let entry = |given: &String| {
        let found = stored.iter().find(|entry| entry.destination == *given || entry.name == *given);
        found.cloned().unwrap_or_else(|| Entry { destination: given.clone(), ..Entry::default() })
    };
    destinations.iter().map(entry).collect()
}

fn label(entry: &Entry) -> &str {
    if entry.name.is_empty() { &entry.destination } else { &entry.name }
}

async fn ask(client: &Client, known: &mut Known, mut bundle: Option<&mut Bundle>) -> Result<(), Failure> {
    let listed = client.call(ListControllersRequest {}).await?;
    if let Some(bundle) = bundle.as_deref_mut() {
        bundle.add_response("controllers.txt", &json::render(&listed))?;
    }
    known.controllers = listed.controllers;
    let mut request = ListHostStatusRequest::default();
    loop {
        let page = client.call(request.clone()).await?;
        known.status.hosts.extend(page.hosts);
        known.status.task_network = page.task_network;
        request.next_token = page.next_token;
        if request.next_token.is_empty() {
            return bundle
                .map_or(Ok(()), |bundle| bundle.add_response("hosts.txt", &json::render(&known.status)));
        }
    }
}

async fn visit<'a>(
    entry: &'a Entry,
    ssh: &SshOptions,
    known: &Known,
    wants_files: bool,
) -> (&'a Entry, Vec<Check>, Files) {
    let unchecked = |failure: Failure| {
        let check = of_failure("ssh", failure, "Check that the host is up.").on(label(entry));
        vec![Check { detail: format!("the host was not checked: {}", check.detail), ..check }]
    };
    let remote = match Box::pin(Remote::connect(&entry.destination, ssh)).await {
        Ok(remote) => remote,
        Err(failure) => return (entry, unchecked(failure), Files::new()),
    };
    let flags = flags(entry, known);
    let words = ["berth", "doctor", "--local", "--output", "json"].into_iter();
    let words: Vec<&str> = words.chain(flags.iter().map(String::as_str)).collect();
    let checks =
        Box::pin(remote.run(&words)).await.map_or_else(unchecked, |output| of_output(entry, &output));
    let files = if wants_files { Box::pin(bundle::collect(Some(&remote))).await } else { Files::new() };
    (entry, checks, files)
}

/// Returns the flags that tell a host what only the controllers know.
fn flags(entry: &Entry, known: &Known) -> Vec<String> {
    let hosts = &known.status.hosts;
    let address = |host: &HostStatus| host.address.parse::<Ipv4Addr>().ok();
    // Names need not be unique, and another host's address would look like a fault.
    let own: Vec<&HostStatus> =
        hosts.iter().filter(|host| !entry.name.is_empty() && host.name == entry.name).collect();
    let own = if let [own] = own[..] { Some(own) } else { None };
    let peers =
        hosts.iter().filter(|host| host.agent_connected && host.name != entry.name).filter_map(address);
    let peers: Vec<String> = peers.take(PEERS_MAX).map(|peer| peer.to_string()).collect();
    let controllers: Vec<&str> = known.controllers.iter().map(|one| one.address.as_str()).collect();
    let flags = [
        ("controllers", controllers.join(",")),
        ("address", own.and_then(address).map(|address| address.to_string()).unwrap_or_default()),
        ("peers", peers.join(",")),
        ("task-network", known.status.task_network.clone()),
    ];
    flags
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("--{name}={value}"))
        .collect()
}

fn of_output(entry: &Entry, output: &Output) -> Vec<Check> {
    // A login script can print before the report.
    let text = String::from_utf8_lossy(&output.stdout);
    let report = text.find("{\n").and_then(|at| serde_json::from_str::<Report>(&text[at..]).ok());
    if let Some(report) = report.filter(|report| !report.checks.is_empty()) {
        let named = |check: Check| if entry.name.is_empty() { check } else { check.on(&entry.name) };
        return report.checks.into_iter().map(named).collect();
    }
    let error = printable(&output.stderr);
    let (reason, cure) = match output.status.code() {
        Some(NOT_FOUND) => ("Berth is not installed", "Run `berth install` for this host."),
        Some(USAGE) if error.contains("unrecognized subcommand") => {
            ("its Berth is too old to have `berth doctor`", "Run `berth upgrade`.")
        }
        _ => (
            error.lines().next().unwrap_or("it printed no report"),
            "Run `berth doctor --local` on the host.",
        ),
    };
    vec![
        Check::new("ssh", Status::Failed, format!("the host was not checked: {reason}"))
            .cure(cure)
            .on(label(entry)),
    ]
}

fn of_failure(name: &str, failure: Failure, cure: &str) -> Check {
    Check::new(name, Status::Failed, failure.message).cure(failure.hint.unwrap_or_else(|| cure.to_owned()))
}

/// Returns what the controllers know beyond the checks that were `found` on the hosts. Unless `is_whole_fleet`, it
/// leaves out the hosts that were not visited.
fn of_known(known: &Known, found: &[Check], is_whole_fleet: bool) -> Vec<Check> {
    let mut checks: Vec<Check> = known.controllers.iter().map(of_controller).collect();
    let mut unvisited = Vec::new();
    for host in &known.status.hosts {
        let own: Vec<&Check> = found.iter().filter(|check| check.host == host.name).collect();
        if own.is_empty() {
            if !is_whole_fleet {
                continue;
            }
            unvisited.push(host.name.as_str());
        }
        if !host.agent_connected {
            let check = Check::new("agent", Status::Failed, "the agent is not connected");
            let cure = "Start the host and its agent. If the host is gone, run `berth uninstall --lost`.";
            checks.push(check.cure(cure).on(&host.name));
        }
        let new = host.faults.iter().filter(|fault| !own.iter().any(|check| check.detail.contains(*fault)));
        checks.extend(new.map(|fault| Check::of_fault(fault).on(&host.name)));
    }
    if !unvisited.is_empty() {
        let more = if unvisited.len() > NAMES_MAX { ", ..." } else { "" };
        let names = unvisited[..unvisited.len().min(NAMES_MAX)].join(", ");
        let detail =
            format!("no SSH destination is known, so only the agents' reports were read for {names}{more}");
        let cure = "Run `berth doctor DEST...`, or `berth doctor --local` on these hosts.";
        checks.push(Check::new("ssh", Status::Warning, detail).cure(cure).on("cluster"));
    }
    checks
}

fn of_controller(controller: &Controller) -> Check {
    let address = &controller.address;
    let check =
        |status, detail: &str| Check::new("controllers", status, format!("{address} {detail}")).on("cluster");
    if !controller.reachable {
        check(Status::Failed, "is unreachable")
            .cure("Start that controller, or remove it with `berth controller remove`.")
    } else if controller.state_differs() {
        check(Status::Failed, "has a state that differs")
            .cure("See \"States that differ\" in docs/operate/controllers.md.")
    } else if u128::from(controller.clock_offset_ms().unsigned_abs())
        >= berth_process::token::LEEWAY.as_millis()
    {
        check(Status::Failed, "has a clock that is a minute or more from cluster time")
            .cure("Synchronise its clock. If the clock is right, run `berth controller reset-time`.")
    } else {
        check(Status::Ok, "is reachable")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use super::*;

    fn host(name: &str, address: &str, faults: &[&str]) -> HostStatus {
        let faults = faults.iter().map(|fault| (*fault).to_owned()).collect();
        HostStatus {
            name: name.into(),
            address: address.into(),
            agent_connected: true,
            faults,
            ..HostStatus::default()
        }
    }

    fn known() -> Known {
        let hosts =
            vec![host("a", "10.0.0.1", &["the disk is full"]), host("b", "10.0.0.2", &["2 peers are lost"])];
        Known { status: ListHostStatusResponse { hosts, ..Default::default() }, ..Known::default() }
    }

    #[test]
    fn a_host_without_a_report_is_not_shown_as_healthy() {
        let entry = Entry { destination: "root@a".into(), ..Entry::default() };
        for (code, stdout, stderr, reason) in [
            (127, "", "sh: berth: not found", "not installed"),
            (2, "", "error: unrecognized subcommand 'doctor'", "too old"),
            (0, "{\n\"checks\": []}", "", "no report"),
        ] {
            let output = Output {
                status: ExitStatus::from_raw(code << 8),
                stdout: stdout.into(),
                stderr: stderr.into(),
            };
            let checks = of_output(&entry, &output);
            assert!(checks[0].status == Status::Failed && checks[0].detail.contains(reason), "{checks:?}");
        }
    }

    #[test]
    fn faults_are_reported_once_and_unvisited_hosts_are_named() {
        let found = [Check::of_fault("the disk is full").on("a")];
        let checks = of_known(&known(), &found, true);
        let names: Vec<_> = checks.iter().map(|check| (check.host.as_str(), check.name.as_str())).collect();
        assert_eq!(names, [("b", "peers"), ("cluster", "ssh")]);
        assert!(of_known(&known(), &found, false).is_empty());
    }

    #[test]
    fn the_cure_of_a_fault_names_no_other_port() {
        for fault in ["other hosts no longer reach its public port", "the task network between a and b fails"]
        {
            let cure = Check::of_fault(fault).cure;
            assert!(!cure.contains(|letter: char| letter.is_ascii_digit()), "{cure}");
        }
    }

    #[test]
    fn a_host_is_told_its_registered_address_and_its_peers() {
        let entry = Entry { name: "a".into(), ..Entry::default() };
        assert_eq!(flags(&entry, &known()), ["--address=10.0.0.1", "--peers=10.0.0.2"]);
    }
}
