//! Decides where a volume may be bound, from what the hosts say they have in its place.
//!
//! The state knows only the data that Berth's tasks wrote. A handler therefore gets a [`Search`], asks its hosts, and
//! passes their answers back.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::volume::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::fit::Conditions;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_state::volume::view;
use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::Constraint;
use berth_types::ecs::task_definition::Facts;
use berth_types::volume::{Action, CAPABILITY, Claim, Source, Volume};

use super::{cluster_name, command, find, instance};
use crate::MaybeAccepted;

/// The maximum number of constraints in a request. Source: ECS, `placementConstraints` of `CreateService`.
const CONSTRAINTS: usize = 10;

/// The hosts to ask for a volume's data.
#[derive(Debug)]
pub struct Search {
    pub volume: Volume,
    /// Each host, and whether its agent is connected.
    pub hosts: Vec<(InstanceId, bool)>,
}

/// What a host has in a volume's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The Docker volume or path does not exist.
    Nothing,
    /// It exists and holds no files.
    Empty,
    /// It holds files. Hosts that share their storage report the same text.
    Data(String),
    /// The host is simulated, and has no files to find or to lose.
    Simulated,
    /// The host could not be asked, for this reason.
    Unknown(String),
}

/// The hosts' answers to a [`Search`].
pub type Findings = BTreeMap<InstanceId, Finding>;

/// Returns the search that `ReleaseVolume` needs, if it would bind a volume that may have had data to an instance.
pub fn before_release(request: &pb::ReleaseVolumeRequest, view: &State) -> Result<Option<Search>, ApiError> {
    let volume = find(&request.cluster, &request.name, view)?;
    let to = instance(&request.container_instance, volume, view)?.and_then(|id| view.instance(id));
    // An earlier release has cleared `has_data`.
    let to = to.filter(|_| !request.force && (volume.has_data || volume.is_host_chosen));
    Ok(to.map(|to| Search { volume: volume.clone(), hosts: vec![(to.id, to.has_agent())] }))
}

/// Rejects `ReleaseVolume` unless the instance that it names has data.
pub fn check_release(
    request: &pb::ReleaseVolumeRequest,
    findings: &Findings,
    view: &State,
) -> Result<(), ApiError> {
    let Volume { name, source, host, .. } = find(&request.cluster, &request.name, view)?;
    let problem = match findings.first_key_value() {
        None | Some((_, Finding::Data(_) | Finding::Simulated)) => return Ok(()),
        Some((id, Finding::Empty)) if Some(*id) == *host => return Ok(()),
        Some((id, Finding::Nothing | Finding::Empty)) => {
            format!(
                "Container instance {id} has no data in {}, so volume {name} would be empty",
                source.as_str()
            )
        }
        Some((id, Finding::Unknown(why))) => {
            format!("Cannot check that container instance {id} has the data of volume {name}: {why}")
        }
    };
    Err(ApiError::client(format!("{problem}. Move or restore the volume there, or use --force.")))
}

/// Returns the search that `AdoptVolume` needs, if the volume is new and there is a choice of hosts.
pub fn before_adoption(request: &pb::AdoptVolumeRequest, view: &State) -> Result<Option<Search>, ApiError> {
    let Some((volume, claim, _)) = new_volume(request, view)? else { return Ok(None) };
    let hosts = view
        .instances_in(&volume.cluster)
        .filter(|it| it.status != InstanceStatus::Inactive && it.has_attribute(CAPABILITY));
    let hosts: Vec<_> = hosts.map(|it| (it.id, it.has_agent())).collect();
    // Placement follows the tasks that mounted the data before it became a persistent volume.
    let earlier = view::earlier_host(view, view.tasks_in(&volume.cluster).map(AsRef::as_ref), &claim);
    let is_decided =
        !request.container_instance.is_empty() || hosts.iter().any(|(id, _)| Some(*id) == earlier);
    let has_choice = hosts.len() > 1 || view.asg().groups().next().is_some();
    Ok((has_choice && !is_decided).then_some(Search { volume, hosts }))
}

/// Validates `AdoptVolume`.
pub fn adopt(
    request: &pb::AdoptVolumeRequest,
    findings: &Findings,
    view: &State,
) -> MaybeAccepted<pb::AdoptVolumeResponse> {
    let Some((volume, _, facts)) = new_volume(request, view)? else { return Ok((Default::default(), None)) };
    let constraints: Vec<_> = request.constraints.iter().cloned().map(Constraint::MemberOf).collect();
    let conditions = Conditions::new(facts, &constraints);
    let suits = |id: &InstanceId| view.instance(*id).is_some_and(|it| conditions.match_instance(view, it));
    let chosen = instance(&request.container_instance, &volume, view)?;
    let host = match chosen {
        Some(id) => Some(id),
        None => choose(&volume, findings, &findings.keys().copied().filter(suits).collect(), view)?,
    };
    let unknown = findings.iter().filter(|(_, finding)| matches!(finding, Finding::Unknown(_)));
    let response = pb::AdoptVolumeResponse {
        host_name: host.map(|id| host_name(id, view)).unwrap_or_default(),
        unchecked_hosts: unknown.map(|(id, _)| host_name(*id, view)).collect(),
    };
    let bind = |host| {
        let adopt = Action::Adopt { host, source: volume.source.clone(), epoch: view.revision() };
        // A host that the user chose need not have data, which a release records.
        let actions = std::iter::once(adopt).chain(chosen.map(|id| Action::Release(Some(id))));
        Command::Together(actions.map(|action| Command::Volume(Box::new(command(&volume, action)))).collect())
    };
    Ok((response, host.map(bind)))
}

/// Returns the host to bind a new volume to, or `None` to leave that to placement.
fn choose(
    volume: &Volume,
    findings: &Findings,
    suitable: &BTreeSet<InstanceId>,
    view: &State,
) -> Result<Option<InstanceId>, ApiError> {
    let is_path = matches!(volume.source, Source::Path(_));
    let copies: Vec<_> = findings.iter().filter(|(_, finding)| matches!(finding, Finding::Data(_))).collect();
    if copies.is_empty() {
        // An external volume has to exist on its host, even if it is still empty.
        let empty = suitable.iter().filter(|id| !is_path && findings.get(id) == Some(&Finding::Empty));
        return Ok(if let [only] = empty.collect::<Vec<_>>()[..] { Some(*only) } else { None });
    }
    let usable: Vec<_> = copies.iter().filter(|(id, _)| suitable.contains(id)).collect();
    let is_one_copy = usable.windows(2).all(|pair| pair[0].1 == pair[1].1);
    let answered = suitable.iter().filter(|id| !matches!(findings.get(id), Some(Finding::Unknown(_))));
    // A path that every host has is a network mount, a system folder or a file that was copied to all of them.
    if usable.len() > 1 && usable.len() == answered.count() && (is_path || is_one_copy) {
        return Ok(None);
    }
    if let Some((id, _)) = usable.first().filter(|_| is_one_copy) {
        return Ok(Some(**id));
    }
    let hosts: Vec<_> = copies.iter().map(|(id, _)| host_name(**id, view)).collect();
    let problem =
        if usable.is_empty() { "only on hosts that cannot run the task" } else { "on several hosts" };
    Err(ApiError::client(format!(
        "Volume {} is new, and {} has data {problem}: {}.",
        volume.name,
        volume.source.as_str(),
        hosts.join(", ")
    )))
}

/// Returns the volume that the request's task definition would create, or `None` if it would create none.
fn new_volume<'a>(
    request: &pb::AdoptVolumeRequest,
    view: &'a State,
) -> Result<Option<(Volume, Claim, &'a Facts)>, ApiError> {
    if request.constraints.len() > CONSTRAINTS {
        return Err(ApiError::invalid(format!("A request can have at most {CONSTRAINTS} constraints.")));
    }
    let cluster = cluster_name(&request.cluster, view)?;
    let facts: &Facts = &name::usable_task_definition(Some(&request.task_definition), view)?.facts;
    let claim = facts.volumes.iter().find(|claim| claim.name == request.name);
    Ok(claim.filter(|claim| view.volume(cluster, &claim.name).is_none()).map(|claim| {
        let volume = Volume {
            cluster: cluster.clone(),
            name: claim.name.clone(),
            source: claim.source.clone(),
            host: None,
            epoch: 0,
            has_data: false,
            is_host_chosen: false,
            services: BTreeSet::new(),
            created_at: Timestamp::from_unix_ms(0),
            operation: None,
            backup_interval: None,
            writers: None,
            rollback: None,
            restore: None,
        };
        (volume, claim.clone(), facts)
    }))
}

fn host_name(id: InstanceId, view: &State) -> String {
    let name = view.instance(id).map(|it| it.spec.ec2_instance_id()).filter(|name| !name.is_empty());
    name.map_or_else(|| id.to_string(), str::to_owned)
}
