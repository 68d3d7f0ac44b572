//! Replacement of machines that are unhealthy or outdated, and instance refreshes.

use std::time::Duration;

use berth_state::autoscaling::view::{host, is_protected, pinned_by};
use berth_types::autoscaling::Command;
use berth_types::autoscaling::limits::FAILED_LAUNCHES;
use berth_types::autoscaling::machine::{Cause, Machine, Phase};
use berth_types::autoscaling::refresh::{Outcome, Refresh};

use super::fleet::Fleet;
use super::{Planner, count};

/// How long an instance refresh waits for protected machines. Source: EC2 Auto Scaling, `ScaleInProtectedInstances`.
const PROTECTION_TIMEOUT: Duration = Duration::from_secs(3600);

impl<'a> Planner<'a> {
    pub(super) fn replace_unhealthy(&mut self) {
        if ["HealthCheck", "ReplaceUnhealthy", "Terminate"].iter().any(|name| self.group.is_suspended(name)) {
            return;
        }
        let (view, is_replaced) = (self.view, !self.settings.is_scaling);
        let joined: Vec<&Machine> = self.active().filter(|machine| machine.phase == Phase::Joined).collect();
        let removed: Vec<&Machine> = joined.iter().copied().filter(|it| host(view, it).is_none()).collect();
        self.retire(
            &removed,
            is_replaced,
            Cause::Unhealthy,
            "Its container instance was deregistered.".to_owned(),
        );
        let lost = joined.iter().filter_map(|machine| Some((*machine, host(view, machine)?)));
        let lost: Vec<_> = lost.filter(|(_, instance)| !instance.connected).collect();
        if lost.len() > 1 && lost.len() * 2 > joined.len() {
            let (lost, all) = (lost.len(), joined.len());
            return self.not_smaller(format!(
                "{lost} of its {all} hosts are lost. That looks like a network fault, so none is removed."
            ));
        }
        let (limit, grace) = (self.group.tuning.unhealthy, Duration::from_secs(self.group.grace_s.into()));
        let due = lost.into_iter().filter(|(machine, instance)| {
            let absence = if instance.boot.is_rebooting_as_planned() {
                instance.boot.expected_absence()
            } else {
                Duration::ZERO
            };
            self.is_due_or_wake(instance.connected_at.plus(limit.max(absence)).max(machine.since.plus(grace)))
        });
        let due: Vec<&Machine> = due.map(|(machine, _)| machine).collect();
        let reason = format!("Its host has been lost for more than {} s.", limit.as_secs());
        self.retire(&due, is_replaced, Cause::Unhealthy, reason);
    }

    pub(super) fn replace_outdated(&mut self, fleet: &Result<Fleet<'a>, String>) {
        if let Some(refresh) = self.view.asg().active_refresh(&self.group.name) {
            return self.refresh(refresh, fleet);
        }
        let Ok(fleet) = fleet else { return };
        let lifetime = Some(Duration::from_secs(self.group.max_lifetime_s.into())).filter(|it| !it.is_zero());
        let mut outdated = Vec::new();
        for machine in self.active().collect::<Vec<_>>() {
            if !fleet.has_zone(&machine.spec.zone) && !self.group.is_suspended("AZRebalance") {
                outdated.push((machine, "The group no longer has its zone."));
            } else if lifetime.is_some_and(|lifetime| self.is_due_or_wake(machine.created_at.plus(lifetime)))
            {
                outdated.push((machine, "It has reached the maximum instance lifetime."));
            }
        }
        let (view, now) = (self.view, self.now);
        let is_free =
            |machine: &Machine| !is_protected(view, machine) && pinned_by(view, machine, now).is_none();
        if let Some((machine, reason)) = outdated.into_iter().find(|(machine, _)| is_free(machine))
            && self.may_replace()
        {
            self.retire(&[machine], true, Cause::Outdated, reason.to_owned());
        }
    }

    /// Returns whether the desired number of machines is in service and warmed up.
    pub(super) fn is_stable(&mut self) -> bool {
        let joined = self.active().filter(|machine| machine.phase == Phase::Joined).count();
        if count(joined) < self.group.desired {
            return false;
        }
        let refresh = self.view.asg().active_refresh(&self.group.name);
        let newest = self.active().filter_map(|machine| machine.joined_at).max();
        refresh.zip(newest).filter(|(refresh, at)| *at >= refresh.started_at).is_none_or(|(refresh, at)| {
            self.is_due_or_wake(at.plus(Duration::from_secs(refresh.warmup_s.into())))
        })
    }

    fn may_replace(&mut self) -> bool {
        let is_open = |machine: &&Machine| matches!(machine.cause(), Some(Cause::Refresh | Cause::Outdated));
        !["Launch", "Terminate"].iter().any(|name| self.group.is_suspended(name))
            && self.status.delete_backoff.as_ref().is_none_or(|backoff| !backoff.is_active_at(self.now))
            && !self.machines.iter().any(is_open)
            && self.is_stable()
    }

    fn refresh(&mut self, refresh: &Refresh, fleet: &Result<Fleet<'a>, String>) {
        let (view, now) = (self.view, self.now);
        let left: Vec<&Machine> = self.machines.iter().copied().filter(|it| refresh.covers(it)).collect();
        if left.iter().all(|machine| machine.cause().is_some_and(|cause| cause != Cause::Refresh))
            && self.is_stable()
        {
            return self.end_refresh(refresh, Outcome::Successful, None);
        }
        if let Some(reason) = self.refresh_failure(fleet) {
            return self.end_refresh(refresh, Outcome::Failed, Some(reason));
        }
        if self.group.is_suspended("InstanceRefresh") || !self.may_replace() {
            return;
        }
        let obstacle = |machine: &Machine| {
            let is_waited_for = !refresh.replaces_protected && is_protected(view, machine);
            let protected =
                || is_waited_for.then(|| format!("Machine {} is protected from scale-in.", machine.id));
            pinned_by(view, machine, now).or_else(protected)
        };
        let (free, held): (Vec<&Machine>, Vec<&Machine>) =
            left.into_iter().filter(|it| it.is_active()).partition(|machine| obstacle(machine).is_none());
        if let Some(reason) = held.first().and_then(|machine| obstacle(machine)).filter(|_| free.is_empty()) {
            if self.is_due_or_wake(refresh.started_at.plus(PROTECTION_TIMEOUT)) {
                return self.end_refresh(refresh, Outcome::Failed, Some(reason));
            }
            return self.not_smaller(format!("The instance refresh is waiting. {reason}"));
        }
        let percent = refresh.max_healthy_percent.max(100).saturating_sub(refresh.min_healthy_percent);
        let batch = usize::try_from(self.group.desired.saturating_mul(percent) / 100).unwrap_or(1).max(1);
        let reason = format!("Instance refresh {} replaces it.", refresh.id);
        self.retire(&free[..batch.min(free.len())], true, Cause::Refresh, reason);
    }

    fn refresh_failure(&self, fleet: &Result<Fleet<'a>, String>) -> Option<String> {
        let fleet = match fleet {
            Ok(fleet) => fleet,
            Err(reason) => return Some(reason.clone()),
        };
        let is_hopeless = self.status.failures >= FAILED_LAUNCHES;
        let launch = fleet.backoff.filter(|backoff| is_hopeless || backoff.until.is_none());
        let delete = self.status.delete_backoff.as_ref().filter(|backoff| backoff.is_active_at(self.now));
        launch.or(delete).map(|backoff| backoff.reason.clone())
    }

    fn end_refresh(&mut self, refresh: &Refresh, outcome: Outcome, reason: Option<String>) {
        self.change(Command::EndRefresh {
            group: self.group.name.clone(),
            id: refresh.id.clone(),
            outcome,
            reason,
        });
    }
}
