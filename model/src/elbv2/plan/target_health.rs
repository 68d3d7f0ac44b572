//! How tasks stand with the load balancers of their services, from what proxies say.
//!
//! A new task counts once every proxy finds it healthy. One that is to stop does so once no proxy has a request there, and nobody can remember that its
//! name led there: until then its agent is not told.

use core::net::SocketAddrV4;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use wire::TargetHealth;

use crate::command::Command;
use crate::core::limits::TASKS_PER_COMMAND;
use crate::core::time::Timestamp;
use crate::ecs::service::Service;
use crate::ecs::task::{DesiredStatus, Task};
use crate::elbv2::attribute::DEREGISTRATION_DELAY;
use crate::elbv2::view::target::{Place, places};
use crate::elbv2::{LoadBalancer, Standing, StandingNote};
use crate::plan::Plan;
use crate::servicediscovery::view::dns::LONGEST_TTL;
use crate::state::State;

/// For how long somebody may still come who asked for a name before its task left it: an answer is remembered, and it takes a moment until all
/// agents give others.
const MEMORY: Duration = LONGEST_TTL.saturating_add(Duration::from_secs(1));

/// What one proxy says of its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen(BTreeMap<Place, TargetHealth>);

/// Plans for a region. `proxies` are those that were heard of lately; where there is none, nobody sends requests that could fail.
pub fn plan(view: &State, proxies: &[Seen], now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let services = view.services().filter(|service| {
        service.is_balanced() || service.is_registered() || service.is_connected() || service.has_aliases()
    });
    let used: BTreeSet<&str> = view.elb().balancers().flat_map(LoadBalancer::groups).collect();
    let mut notes = Vec::new();
    for service in services {
        let tasks = view.tasks_of(&service.key).filter(|task| !task.is_stopped());
        notes.extend(tasks.filter_map(|task| {
            let standing = judge(view, (service, task), (proxies, &used), now)?;
            (task.standing != Some(standing)).then_some(StandingNote { task: task.id, standing })
        }));
    }
    if !notes.is_empty() {
        plan.notes.push(format!("target health changed for {} tasks", notes.len()));
    }
    let notes = notes.chunks(TASKS_PER_COMMAND).map(|notes| Command::NoteStandings(notes.to_vec()));
    plan.commands.extend(notes);
    plan
}

/// How a task stands; nothing where that cannot be told, or is as it was.
fn judge(
    view: &State,
    (service, task): (&Service, &Task),
    (proxies, used): (&[Seen], &BTreeSet<&str>),
    now: Timestamp,
) -> Option<Standing> {
    let places = places(view, service, task);
    if task.desired == DesiredStatus::Stopped {
        let is_known = proxies.iter().any(|proxy| places.iter().any(|place| proxy.0.contains_key(place)));
        let since = task.stop.as_ref().map_or(now, |stop| stop.at);
        let is_over = now.since(since) >= patience(view, &places);
        let is_remembered = is_found(service, task) && now.since(since) < MEMORY;
        let is_free = !is_remembered && (!is_known || is_over);
        return (task.is_held() && is_free).then_some(Standing::Released);
    }
    if !task.is_running() {
        return None;
    }
    if places.is_empty() {
        return is_found(service, task).then_some(Standing::Healthy);
    }
    let places = if service.has_aliases() { decisive(view, places, proxies) } else { places };
    // Where a load balancer was deleted, nobody asks it, or ever will.
    let asked = || places.iter().filter(|(group, _)| used.contains(group.as_str()));
    let has = |proxy: &Seen, place: &Place, health| proxy.0.get(place) == Some(&health);
    if proxies.iter().all(|proxy| asked().all(|place| has(proxy, place, TargetHealth::Healthy))) {
        return Some(Standing::Healthy);
    }
    let is_ill = |proxy: &Seen| asked().any(|place| has(proxy, place, TargetHealth::Unhealthy));
    proxies.iter().all(is_ill).then_some(Standing::Unhealthy)
}

/// The ports that decide the health of a Compose task. Files often publish ports on which nothing listens, so one healthy port excuses the
/// other TCP ports. UDP ports have no check.
fn decisive(view: &State, mut places: Vec<Place>, proxies: &[Seen]) -> Vec<Place> {
    let protocol =
        |place: &Place| view.elb().group(&place.0, view.scope()).map_or("", |group| group.spec.protocol());
    let is_healthy =
        |place: &Place| proxies.iter().all(|proxy| proxy.0.get(place) == Some(&TargetHealth::Healthy));
    places.retain(|place| protocol(place) != "UDP");
    if places.iter().any(is_healthy) {
        places.retain(|place| !protocol(place).starts_with("TCP"));
    }
    places
}

fn is_found(service: &Service, task: &Task) -> bool {
    !service.registries_of(task).is_empty() || !service.connected_of(task).is_empty() || service.has_aliases()
}

/// How long a task that is to stop may go on with its requests: the longest that any of its target groups allows.
fn patience(view: &State, places: &[Place]) -> Duration {
    let groups = places.iter().filter_map(|(arn, _)| view.elb().group(arn, view.scope()));
    let delays = groups.map(|group| group.attributes().number(DEREGISTRATION_DELAY));
    Duration::from_secs(delays.max().unwrap_or(0).into())
}

// === impl Seen ===

impl From<&wire::Report> for Seen {
    fn from(report: &wire::Report) -> Self {
        let mut seen = BTreeMap::new();
        for target in &report.targets {
            let Ok(address) = target.address.parse::<SocketAddrV4>() else { continue };
            // One that was replaced and is still draining comes after the one that is there.
            seen.entry((target.target_group.clone(), address)).or_insert_with(|| target.health());
        }
        Self(seen)
    }
}
