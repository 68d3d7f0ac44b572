//! Validates requests that start and cancel instance refreshes. The instances to replace are chosen when the refresh
//! starts.

use berth_proto::asg::v1 as pb;
use berth_state::autoscaling::view;
use berth_state::autoscaling::view::launch::{ResolvedTemplate, resolve};
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::autoscaling::refresh::Outcome;
use berth_types::autoscaling::{self, Drivers, Group, Machine, Refresh};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, AsgError};
use berth_types::core::wire::Wire;

use super::{changeable, check_removable, find, launch, number, one_of, put, seconds, settings, unsupported};
use crate::{Accepted, Admission};

/// The default `MinHealthyPercentage` and `MaxHealthyPercentage`. Source: EC2 Auto Scaling API, `RefreshPreferences`.
const DEFAULT_HEALTHY: (i32, i32) = (90, 100);
const ROLLING: &str = "Rolling";

/// Validates `StartInstanceRefresh` and returns the id of the refresh.
pub fn start(
    request: &pb::StartInstanceRefreshRequest,
    view: &State,
    drivers: &Drivers,
    admission: &mut Admission,
) -> Accepted<String> {
    let old = changeable(request.auto_scaling_group_name(), view)?;
    if request.strategy.as_ref().is_some_and(|strategy| strategy != ROLLING) {
        return Err(unsupported("A Strategy other than Rolling"));
    }
    let preferences = with_defaults(request.preferences.clone().unwrap_or_default(), old)?;
    let (min_healthy_percent, max_healthy_percent) =
        settings::healthy_range(preferences.min_healthy_percentage(), preferences.max_healthy_percentage())?;
    let warmup_s = seconds("InstanceWarmup", preferences.instance_warmup())?;
    let mut group = old.clone();
    if let Some(desired) = &request.desired_configuration {
        let (template, policy) = (desired.launch_template.as_ref(), desired.mixed_instances_policy.as_ref());
        launch::set_template(&mut group, template, policy, view)?;
    }
    let resolved = resolve(&group, view, drivers).map_err(ApiError::invalid)?;
    launch::check_offered(&group, &resolved, view, drivers)?;
    let machines = to_replace(old, &resolved, &preferences, view);
    check_removable(machines.iter().copied(), view, admission.now)?;
    // Check for a refresh in progress last, because Terraform responds to this error by cancelling that refresh.
    if let Some(active) = view.asg().active_refresh(&old.name) {
        let message = format!("The instance refresh {} is already in progress.", active.id);
        return Err(ApiError::new(AsgError::InstanceRefreshInProgress.into(), message));
    }
    let id = uuid(admission.ids.number());
    let refresh = Box::new(Refresh {
        id: id.clone(),
        started_at: admission.now,
        machines: machines.iter().map(|machine| machine.id.clone()).collect(),
        min_healthy_percent,
        max_healthy_percent,
        warmup_s,
        replaces_protected: preferences.scale_in_protected_instances() == "Refresh",
        spec: Wire::new(pb::InstanceRefresh {
            preferences: Some(preferences),
            desired_configuration: request.desired_configuration.as_ref().map(|_| pb::DesiredConfiguration {
                launch_template: group.spec.launch_template.clone(),
                mixed_instances_policy: group.spec.mixed_instances_policy.clone(),
            }),
            strategy: Some(ROLLING.to_owned()),
            ..pb::InstanceRefresh::default()
        }),
        ended: None,
    });
    let start = autoscaling::Command::StartRefresh { group: old.name.clone(), refresh };
    // Write the Auto Scaling group even if it is unchanged. That write fails if the group has changed concurrently, so
    // the refresh cannot start with an outdated list of instances to replace.
    Ok((id, Command::Together(vec![put(group), start.into()])))
}

/// Validates `CancelInstanceRefresh` and returns the id of the refresh.
pub fn cancel(request: &pb::CancelInstanceRefreshRequest, view: &State) -> Accepted<String> {
    let group = find(request.auto_scaling_group_name(), view)?.name.clone();
    let Some(id) = view.asg().active_refresh(&group).map(|refresh| refresh.id.clone()) else {
        let message =
            format!("No in progress or pending Instance Refresh found for Auto Scaling group {group}");
        return Err(ApiError::new(AsgError::ActiveInstanceRefreshNotFound.into(), message));
    };
    Ok((
        id.clone(),
        autoscaling::Command::EndRefresh { group, id, outcome: Outcome::Cancelled, reason: None }.into(),
    ))
}

/// Validates the refresh preferences and fills in their defaults.
fn with_defaults(
    mut given: pb::RefreshPreferences,
    group: &Group,
) -> Result<pb::RefreshPreferences, ApiError> {
    let rejected = [
        // Earlier checkpoints are only pauses, but the last one limits how many machines are replaced.
        (
            "CheckpointPercentages with a last value other than 100",
            given.checkpoint_percentages.last().is_some_and(|percent| *percent != 100),
        ),
        ("AutoRollback", given.auto_rollback()),
        ("AlarmSpecification", given.alarm_specification.as_ref().is_some_and(|it| !it.alarms.is_empty())),
    ];
    if let Some((field, _)) = rejected.into_iter().find(|(_, is_used)| *is_used) {
        return Err(unsupported(format_args!("The preference {field}")));
    }
    number("CheckpointDelay", given.checkpoint_delay(), 0..=172_800)?;
    number("BakeTime", given.bake_time(), 0..=172_800)?;
    given.checkpoint_percentages.dedup();
    if !given.checkpoint_percentages.is_sorted()
        || given.checkpoint_percentages.iter().any(|percent| *percent < 1)
    {
        return Err(ApiError::invalid("CheckpointPercentages must be from 1 to 100, in ascending order."));
    }
    let protected = given.scale_in_protected_instances.get_or_insert_with(|| "Wait".to_owned());
    one_of("ScaleInProtectedInstances", protected, &["Refresh", "Ignore", "Wait"])?;
    let standby = given.standby_instances.get_or_insert_with(|| "Wait".to_owned());
    one_of("StandbyInstances", standby, &["Terminate", "Ignore", "Wait"])?;
    let policy = group.spec.instance_maintenance_policy.as_ref();
    let (min, max) =
        policy.map_or(DEFAULT_HEALTHY, |it| (it.min_healthy_percentage(), it.max_healthy_percentage()));
    let min = *given.min_healthy_percentage.get_or_insert(min);
    given.max_healthy_percentage.get_or_insert_with(|| max.min(min.saturating_add(100)));
    let warmup = group.spec.default_instance_warmup.or_else(|| group.grace_s.try_into().ok());
    given.instance_warmup = given.instance_warmup.or(warmup);
    given.skip_matching.get_or_insert(false);
    given.auto_rollback = Some(false);
    Ok(given)
}

/// Selects the machines to replace, ordered by id: the active machines that the preferences do not skip.
fn to_replace<'a>(
    group: &'a Group,
    resolved_template: &ResolvedTemplate<'_>,
    preferences: &pb::RefreshPreferences,
    view: &'a State,
) -> Vec<&'a Machine> {
    let matches = |machine: &Machine| {
        let spec = &machine.spec;
        let is_offered =
            resolved_template.offers.iter().any(|offer| offer.instance_type == spec.instance_type);
        is_offered && spec.template == resolved_template.template && spec.image == resolved_template.image
    };
    let ignores_protected = preferences.scale_in_protected_instances() == "Ignore";
    let is_skipped = |machine: &Machine| {
        (preferences.skip_matching() && matches(machine))
            || (ignores_protected && view::is_protected(view, machine))
    };
    let machines = view.asg().machines_of(&group.name).map(AsRef::as_ref);
    machines.filter(|machine: &&Machine| machine.is_active() && !is_skipped(machine)).collect()
}
