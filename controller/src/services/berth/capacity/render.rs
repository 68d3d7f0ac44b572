//! Drivers, groups and machines as the capacity API returns them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_planners::autoscaling as plan;
use berth_proto::capacity::v1 as pb;
use berth_state::autoscaling::view::{self as groups, launch};
use berth_state::ecs::view::capacity_provider as providers;
use berth_state::state::State;
use berth_types::autoscaling::group::TemplateRef;
use berth_types::autoscaling::machine::Phase;
use berth_types::autoscaling::refresh::Outcome;
use berth_types::autoscaling::tuning::{self, Tuning};
use berth_types::autoscaling::{Activity, Driver, Drivers, Group, Machine, Refresh, Shape};
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::ec2::image;
use berth_types::ecs::capacity_provider::CapacityProvider;

pub(super) fn driver(driver: &Driver) -> pb::Driver {
    let image = |name: &String| pb::Image { name: name.clone(), image_id: image::id(&driver.name, name) };
    let orphan =
        |(id, at): (&String, &Timestamp)| pb::Orphan { id: id.clone(), first_seen_at: Some(at.to_message()) };
    pb::Driver {
        name: driver.name.clone(),
        kind: driver.kind.clone(),
        is_default: driver.is_default,
        shapes: driver.shapes.iter().map(shape).collect(),
        images: driver.images.iter().map(image).collect(),
        instance_types: driver.instance_types.clone(),
        runs_user_data: driver.runs_user_data,
        problem: driver.problem.clone().unwrap_or_default(),
        orphans: driver.orphans.iter().map(orphan).collect(),
    }
}

/// The cluster that a group's new machines join. The planner records it a moment after the group is created.
pub(super) fn cluster_of(group: &Group, view: &State, drivers: &Drivers) -> Option<ClusterName> {
    let recorded = view.asg().status(&group.name).and_then(|status| status.cluster.clone());
    recorded
        .or_else(|| launch::resolve(group, view, drivers).ok()?.cluster)
        .or_else(|| providers::used_by(view, &providers::of_group(view, &group.name)?.name).cloned())
}

pub(super) fn group(group: &Group, view: &State, drivers: &Drivers, now: Timestamp) -> pb::Group {
    let cluster = cluster_of(group, view, drivers);
    let resolved = launch::resolve(group, view, drivers);
    let offers = || resolved.iter().flat_map(|resolved| &resolved.offers);
    let architectures: BTreeSet<_> = offers().map(|offer| offer.shape.architecture.clone()).collect();
    let machines =
        |test: fn(&Machine) -> bool| count(view.asg().machines_of(&group.name).filter(|it| test(it)));
    let status = match (group.is_deleting, view.asg().active_refresh(&group.name)) {
        (true, _) => "DELETING",
        (false, Some(_)) => "REFRESHING",
        (false, None) => "ACTIVE",
    };
    let problem = groups::problem(group, view, drivers, now);
    pb::Group {
        name: group.name.clone(),
        arn: groups::arn(group, view),
        cluster: cluster.as_ref().map(ToString::to_string).unwrap_or_default(),
        driver: group.driver.clone(),
        status: status.to_owned(),
        min_size: group.min,
        max_size: group.max,
        desired_capacity: group.desired,
        starting_count: machines(Machine::is_starting),
        in_service_count: machines(|machine| machine.is_active() && !machine.is_starting()),
        removing_count: machines(|machine| !machine.is_active()),
        waiting_tasks: cluster
            .as_ref()
            .map_or(0, |it| count(providers::queued_tasks(view, group, it).iter())),
        zones: group.zones.clone(),
        instance_types: offers().map(|offer| offer.instance_type.clone()).collect(),
        architectures: architectures.into_iter().collect(),
        image: resolved.as_ref().map(|resolved| resolved.image.clone()).unwrap_or_default(),
        launch_template: group.template.as_ref().map(|reference| template(reference, view)),
        provider: providers::of_group(view, &group.name).map(|found| provider(found, view)),
        backs_fargate: group.tuning.backs_fargate,
        settings: settings(&group.tuning),
        tags: group.tags.iter().map(|(key, tag)| (key.clone(), tag.value.clone())).collect(),
        suspended_processes: group.suspended.iter().cloned().collect(),
        problem: problem.unwrap_or_default(),
        created_at: Some(group.created_at.to_message()),
    }
}

pub(super) fn description(
    found: &Group,
    view: &State,
    drivers: &Drivers,
    now: Timestamp,
) -> pb::DescribeCapacityGroupResponse {
    let mut machines: Vec<_> = view.asg().machines_of(&found.name).collect();
    machines.sort_by_key(|machine| machine.created_at);
    let explained = plan::explain(view, drivers, found, now);
    pb::DescribeCapacityGroupResponse {
        group: Some(group(found, view, drivers, now)),
        machines: machines.into_iter().map(|one| machine(one, view, now)).collect(),
        activities: view.asg().activities(&found.name).map(activity).collect(),
        refresh: view.asg().refreshes(&found.name).next().map(|last| refresh(last, found, view)),
        explanation: Some(pb::Explanation {
            needed: explained.needed,
            reservation: explained.reservation,
            not_larger: explained.not_larger,
            not_smaller: explained.not_smaller,
        }),
    }
}

fn shape(shape: &Shape) -> pb::Shape {
    pb::Shape {
        name: shape.name.clone(),
        cpu_units: shape.cpu_units,
        memory_mib: shape.memory_mib,
        disk_gib: shape.disk_gib,
        gpus: shape.gpus,
        architecture: shape.architecture.clone(),
        zones: shape.zones.clone(),
        price: shape.price,
        max: shape.max,
    }
}

fn template(reference: &TemplateRef, view: &State) -> pb::LaunchTemplate {
    let found = view.launch_templates().by_id(&reference.id);
    pb::LaunchTemplate {
        id: reference.id.clone(),
        name: found.map(|template| template.name.clone()).unwrap_or_default(),
        version: reference.version.clone(),
        version_number: found.and_then(|template| template.version_number(&reference.version)).unwrap_or(0),
    }
}

fn provider(provider: &CapacityProvider, view: &State) -> pb::Provider {
    let settings = providers::settings(provider);
    let cluster = providers::used_by(view, &provider.name);
    let is_default = cluster.and_then(|name| view.active_cluster(name)).is_some_and(|cluster| {
        let strategy = &cluster.spec.default_capacity_provider_strategy;
        strategy.iter().any(|item| item.capacity_provider() == provider.name)
    });
    pb::Provider {
        name: provider.name.clone(),
        cluster: cluster.map(ToString::to_string).unwrap_or_default(),
        is_default,
        managed_scaling: settings.is_scaling,
        target_capacity: settings.target_percent,
        managed_termination_protection: settings.protects_instances,
        managed_instances: provider.spec.managed_instances_provider.is_some(),
    }
}

fn settings(tuning: &Tuning) -> BTreeMap<String, String> {
    let seconds = |time: Duration| time.as_secs().to_string();
    let all = [
        (tuning::IDLE_TAG, seconds(tuning.idle)),
        (tuning::SETTLE_TAG, seconds(tuning.settle)),
        (tuning::CONSOLIDATION_TAG, tuning.consolidation.map_or_else(|| "off".to_owned(), seconds)),
        (tuning::DRAIN_TAG, seconds(tuning.drain)),
        (tuning::JOIN_TAG, seconds(tuning.join)),
        (tuning::UNHEALTHY_TAG, seconds(tuning.unhealthy)),
    ];
    all.into_iter().map(|(tag, value)| (tag.to_owned(), value)).collect()
}

fn machine(machine: &Machine, view: &State, now: Timestamp) -> pb::Machine {
    let phase = match machine.phase {
        Phase::Planned => "PLANNED",
        Phase::Creating => "CREATING",
        Phase::Running => "JOINING",
        Phase::Joined => "IN_SERVICE",
        Phase::Draining => "DRAINING",
        Phase::Deleting => "DELETING",
    };
    let spec = &machine.spec;
    pb::Machine {
        id: machine.id.clone(),
        phase: phase.to_owned(),
        since: Some(machine.since.to_message()),
        instance_type: spec.instance_type.clone(),
        zone: spec.zone.clone(),
        image: spec.image.clone(),
        template_version: spec.template.as_ref().map_or(0, |(_, version)| *version),
        driver_id: machine.driver_id.clone().unwrap_or_default(),
        address: machine.address.clone().unwrap_or_default(),
        container_instance_arn: machine
            .instance
            .map(|id| view.instance_arn(id, &spec.cluster))
            .unwrap_or_default(),
        agent_connected: groups::is_connected(view, machine),
        task_count: count(groups::tasks(view, machine)),
        protected_from_scale_in: groups::is_protected(view, machine),
        pinned_by: groups::pinned_by(view, machine, now).unwrap_or_default(),
        removal_reason: machine.retirement.as_ref().map(|it| it.reason.clone()).unwrap_or_default(),
        created_at: Some(machine.created_at.to_message()),
    }
}

fn activity(activity: &Activity) -> pb::Activity {
    pb::Activity {
        id: activity.id.clone(),
        r#type: if activity.is_launch { "LAUNCH" } else { "TERMINATE" }.to_owned(),
        machine: activity.machine.clone(),
        zone: activity.zone.clone(),
        status: activity.status.as_str().to_owned(),
        cause: activity.cause.clone(),
        message: activity.message.clone().unwrap_or_default(),
        started_at: Some(activity.started_at.to_message()),
        ended_at: activity.ended_at.map(Timestamp::to_message),
    }
}

fn refresh(refresh: &Refresh, group: &Group, view: &State) -> pb::Refresh {
    let ended = refresh.ended.as_ref();
    let status = match ended.map(|ended| ended.outcome) {
        None => "InProgress",
        Some(Outcome::Successful) => "Successful",
        Some(Outcome::Failed) => "Failed",
        Some(Outcome::Cancelled) => "Cancelled",
    };
    let left = || count(view.asg().machines_of(&group.name).filter(|machine| refresh.covers(machine)));
    pb::Refresh {
        id: refresh.id.clone(),
        status: status.to_owned(),
        reason: ended.and_then(|ended| ended.reason.clone()).unwrap_or_default(),
        total: count(refresh.machines.iter()),
        remaining: ended.map_or_else(left, |ended| ended.remaining),
        started_at: Some(refresh.started_at.to_message()),
        ended_at: ended.map(|ended| ended.at.to_message()),
    }
}

fn count(items: impl Iterator) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}
