//! Computes the list of conditions from the state and from what the controllers observe. What could not be observed is
//! unknown, never healthy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::agent::v1::HostSample;
use berth_proto::peer::v1::Inspection;
use berth_state::condition::view::one_line;
use berth_state::state::{Installation, State};
use berth_types::condition::limits::{CAUSE_LENGTH, LISTED_CONDITIONS};
use berth_types::condition::{Condition, Kind, Resource, Severity};
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;

mod automation;
mod controllers;
mod cure;
mod data;
mod disks;
mod expiry;
mod hosts;
mod identity;
mod obstacles;
mod ports;
mod priorities;
mod releases;
pub mod resilience;
mod services;
pub mod settings;
mod starts;

/// The description of the CA in the identity file.
pub const INSTALLATION_CA: &str = "the installation's CA";

const DAY: Duration = Duration::from_hours(24);

/// The sections of `berth status` in order. One with a fixed summary is shown only if it has something to say.
const SECTIONS: [(&str, &str); 14] = [
    ("controllers", ""),
    ("hosts", ""),
    ("services", ""),
    ("disks", ""),
    ("certificates", ""),
    ("versions", ""),
    ("backups", ""),
    ("ingress", "`berth ingress describe` has the settings"),
    ("reboots", "`berth reboot status` has the details"),
    ("groups", "some would lose several members with one host"),
    ("volumes", "some need a decision"),
    ("access", "some keys or policies need a change"),
    ("automation", "some schedules, stacks, rules or alarms need attention"),
    ("notifications", "some messages do not arrive"),
];

/// The facts that are not in the state.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// Whether the state could not be confirmed by a quorum, and may be outdated.
    pub lacks_quorum: bool,
    pub controllers: Vec<pb::Controller>,
    /// By the id of each controller that responded.
    pub inspections: BTreeMap<String, Inspection>,
    pub samples: BTreeMap<InstanceId, HostSample>,
    pub reconcilers: Vec<pb::Reconciler>,
    /// The size of the replicated state, and its budget.
    pub state_bytes: (u64, u64),
    /// When the CAs that are stored in the state or in the identity file expire, each with its description.
    pub authorities: Vec<(String, Timestamp)>,
    /// What would stop working at the end of an upgrade's grace period, as far as only a controller can tell.
    pub upgrade_warnings: Vec<String>,
    /// The hosts whose loss would leave a service without room, each with what the scheduler foresees.
    pub indispensable: BTreeMap<InstanceId, String>,
    /// The controller's `--acme-directory`.
    pub acme_directory: Option<String>,
    /// The year of the time zone rules, if they are the built-in ones.
    pub time_zones_year: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub struct Assessment {
    /// The worst first.
    pub conditions: Vec<Condition>,
    /// The ids of the conditions that could not be checked.
    pub unknown: BTreeSet<String>,
    sections: BTreeMap<&'static str, pb::StatusSection>,
    sees_controllers: bool,
}

/// Says whether the caller may describe a resource of a region.
pub type MaySee<'a> = &'a dyn Fn(&State, &Resource) -> bool;

pub fn assess(whole: &Installation, observed: &Observed, may_see: MaySee<'_>, now: Timestamp) -> Assessment {
    let found =
        Assessment { sees_controllers: may_see(whole, &Resource::Controllers), ..Assessment::default() };
    let mut judge = Judge { whole, observed, may_see, now, found, absent: BTreeMap::new() };
    // Failed starts, disks and hosts come first, because their conditions explain others.
    judge.starts();
    judge.disks();
    judge.hosts();
    judge.controllers();
    judge.hosts_ahead();
    judge.services();
    judge.certificates();
    judge.access();
    judge.backups();
    judge.histories();
    for region in whole.every_region() {
        judge.resilience(region);
        judge.obstacles(region);
        judge.priorities(region);
        judge.side_ports(region);
        judge.identities(region);
        judge.rollbacks(region);
        judge.volumes(region);
        judge.releases(region);
        judge.automation(region);
    }
    let (mut found, mut ids) = (judge.found, BTreeSet::new());
    found.conditions.sort_by_key(|it| (Reverse(it.severity), it.caused_by.is_some(), !it.is_worse));
    found.conditions.retain(|it| {
        may_see(&whole.in_region(it.region.as_ref()), &it.resource) && ids.insert(it.id.clone())
    });
    found.conditions.iter_mut().for_each(|it| drop(it.caused_by.take_if(|id| !ids.contains(id))));
    found.conditions.iter_mut().for_each(|it| cure::add_scope(it, whole));
    found
}

// === impl Assessment ===

impl Assessment {
    /// Serves ListConditions.
    pub fn into_response(mut self, whole: &Installation, now: Timestamp) -> pb::ListConditionsResponse {
        let mut sections = Vec::new();
        for (name, summary) in SECTIONS {
            let of_section = |it: &&Condition| it.kind.section() == name;
            let worst = self.conditions.iter().find(of_section).map(|it| it.severity.as_str());
            let Some(mut section) =
                self.sections.remove(name).or_else(|| worst.map(|_| pb::StatusSection::default()))
            else {
                continue;
            };
            let cut = self.conditions.iter().skip(LISTED_CONDITIONS).filter(of_section).count();
            section.unknown.extend((cut > 0).then(|| format!("conditions that are not listed: {cut}")));
            let otherwise = if section.unknown.is_empty() { "ok" } else { "unknown" };
            (section.name, section.status) = (name.to_owned(), worst.unwrap_or(otherwise).to_owned());
            section.summary += summary;
            sections.push(section);
        }
        pb::ListConditionsResponse {
            healthy: self.sees_controllers
                && self.conditions.iter().all(|it| it.severity != Severity::Failed),
            conditions: self
                .conditions
                .into_iter()
                .take(LISTED_CONDITIONS)
                .map(|it| render(it, whole, now))
                .collect(),
            sections,
            installation: whole.display_name(),
        }
    }
}

/// Describes a condition from its record alone, so that all controllers agree.
pub fn recorded(id: &str, whole: &Installation) -> Option<pb::Condition> {
    let record = whole.conditions.records.get(id)?;
    let berth_types::condition::Details { resource, cause, cure } = record.details.clone()?;
    let condition = Condition {
        id: id.to_owned(),
        kind: *Kind::ALL.iter().find(|kind| kind.name() == berth_types::condition::kind_of(id))?,
        severity: record.severity,
        is_worse: false,
        region: record.region.clone(),
        resource,
        cause,
        cure,
        delay: std::time::Duration::ZERO,
        caused_by: None,
    };
    Some(pb::Condition { silenced_until: None, ..render(condition, whole, record.since) })
}

fn render(condition: Condition, whole: &Installation, now: Timestamp) -> pb::Condition {
    let (cluster, resource) = match condition.resource {
        Resource::Host(cluster, id) => (cluster.to_string(), id.to_string()),
        Resource::Service(key) => (key.cluster.to_string(), key.name.to_string()),
        Resource::Task(cluster, id) => (cluster.to_string(), id.to_string()),
        Resource::Volume(cluster, name) => (cluster.to_string(), name),
        Resource::Rule(key) => (String::new(), key.name),
        Resource::Stack(name) | Resource::Schedule(name) | Resource::Alarm(name) | Resource::Group(name) => {
            (String::new(), name)
        }
        Resource::Installation
        | Resource::Controllers
        | Resource::Certificates
        | Resource::Backups
        | Resource::Ingress
        | Resource::Reboots => Default::default(),
    };
    pb::Condition {
        kind: condition.kind.name().to_owned(),
        section: condition.kind.section().to_owned(),
        severity: condition.severity.as_str().to_owned(),
        since: Some(whole.conditions.records.get(&condition.id).map_or(now, |it| it.since).to_message()),
        silenced_until: whole.conditions.silenced_until(&condition.id, now).map(Timestamp::to_message),
        region: condition.region.map_or_else(|| whole.scope().region.clone(), |it| it.to_string()),
        id: condition.id,
        cause: condition.cause,
        cure: condition.cure,
        caused_by: condition.caused_by.unwrap_or_default(),
        cluster,
        resource,
    }
}

/// One pass over the installation.
struct Judge<'a> {
    whole: &'a Installation,
    observed: &'a Observed,
    may_see: MaySee<'a>,
    now: Timestamp,
    found: Assessment,
    /// The hosts that are lost, rebooting or out of order, each with the id of the condition that says so.
    absent: BTreeMap<InstanceId, String>,
}

// === impl Judge ===

impl Judge<'_> {
    /// Adds a warning with the usual delay and cure of its kind.
    fn warn(
        &mut self,
        kind: Kind,
        region: &State,
        subject: &str,
        resource: Resource,
        cause: &str,
    ) -> &mut Condition {
        self.found.conditions.push_mut(Condition {
            id: id(kind, region, subject),
            kind,
            severity: Severity::Warning,
            is_worse: false,
            region: region.region().cloned(),
            resource,
            cause: one_line(cause, CAUSE_LENGTH),
            cure: kind.cure().to_owned(),
            delay: kind.delay(),
            caused_by: None,
        })
    }

    /// Whether a condition has outlasted its delay. It then ends at a lower threshold, so that it does not flap.
    fn is_lasting(&self, id: &str) -> bool {
        self.whole.conditions.records.get(id).is_some_and(|record| record.is_lasting)
    }

    fn section(&mut self, name: &'static str) -> &mut pb::StatusSection {
        self.found.sections.entry(name).or_default()
    }

    fn summarize(&mut self, section: &'static str, summary: &str) {
        self.section(section).summary = one_line(summary, CAUSE_LENGTH);
    }

    fn note(&mut self, section: &'static str, text: &str) {
        self.section(section).notes.push(one_line(text, CAUSE_LENGTH));
    }

    /// Returns whether the caller may see a resource. If not, the section says that it is incomplete.
    fn sees(&mut self, section: &'static str, region: &State, resource: &Resource) -> bool {
        const HIDDEN: &str = "this key may not describe all of them";
        let (is_visible, unknown) = ((self.may_see)(region, resource), &mut self.section(section).unknown);
        if !is_visible && !unknown.iter().any(|text| text == HIDDEN) {
            unknown.push(HIDDEN.to_owned());
        }
        is_visible
    }

    /// Returns a resource's name, preceded by its region if the installation uses several.
    fn qualified(&self, region: &State, name: &str) -> String {
        if self.whole.regions.is_empty() {
            name.to_owned()
        } else {
            format!("{}/{name}", region.scope().region)
        }
    }
}

/// An id needs no quoting in a shell or in a metric's label.
fn id(kind: Kind, region: &State, subject: &str) -> String {
    let mut id = kind.name().to_owned();
    let parts: Vec<&str> = region
        .region()
        .map(|it| it.as_str())
        .into_iter()
        .chain([subject])
        .filter(|it| !it.is_empty())
        .collect();
    id.extend(parts.first().map(|_| ':'));
    for byte in parts.join("/").bytes() {
        match byte {
            _ if byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte) => id.push(byte.into()),
            b' ' => id.push('+'),
            _ => id += &format!("%{byte:02x}"),
        }
    }
    id
}
