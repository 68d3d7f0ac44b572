//! Target tracking: computes the number of tasks that holds a metric near its target value.
//!
//! A policy scales out as soon as the metric is clearly too high for a few seconds. It scales in only when the highest
//! count needed in the last five minutes is below the desired count. So one peak in that window prevents scale-in, and
//! noise changes nothing. A new leader has no samples, and does not scale in until it has collected five minutes of
//! them.

use std::time::Duration;

use super::sample::{Sample, ValueRange};
use super::{Activity, Bounds, Metric, TargetTracking};
use crate::core::time::Timestamp;

/// The interval between load samples.
pub const PERIOD: Duration = Duration::from_millis(2_500);
/// The length of the sample history that policies evaluate.
pub const WINDOW: Duration = Duration::from_secs(300);
/// How long the metric must be clearly above its target before a scale-out. `SLOW_RISE` applies when it is only
/// slightly above.
const RISE: Duration = Duration::from_secs(10);
const SLOW_RISE: Duration = Duration::from_secs(180);
/// The ratio of needed to desired tasks above which a service is clearly overloaded. Source: the tolerance of
/// Kubernetes' autoscaler.
const FAST_RISE_RATIO: f64 = 1.1;
const SLOW_RISE_RATIO: f64 = 1.01;
/// A policy scales in only while the metric is below this fraction of its target. Source: ECS developer guide, "Target
/// tracking scaling policies".
pub(super) const DEAD_BAND: f64 = 0.9;
/// The minimum interval between scale-outs. Each scale-out at most doubles the count or adds `SCALE_OUT_STEP` tasks, whichever is
/// more.
const SCALE_OUT_INTERVAL: Duration = Duration::from_secs(15);
const SCALE_OUT_STEP: u32 = 4;
/// If the newest sample is older than this, the current load is treated as unknown.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(10);

/// The scaling decision of one policy, before it is combined with those of the service's other policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// Scale out to this count.
    Out(u32),
    /// Scale in to this count.
    In(u32),
    /// Leave the desired count unchanged.
    Stay,
    /// The policy does not have enough data to decide.
    Unknown,
}

/// The combined decision of all target tracking policies of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Scale to this count. The second field is the index of the deciding policy.
    To(u32, usize),
    /// The policy with this index wanted to scale out, but the service is at its maximum count.
    AtMaximum(usize),
    /// Leave the desired count unchanged.
    Stay,
}

/// The inputs for evaluating a target tracking policy.
#[derive(Clone, Copy, Debug)]
pub struct PolicyInputs<'a> {
    /// The samples of the last [`WINDOW`], oldest first.
    pub samples: &'a [Sample],
    /// The service's current desired count.
    pub desired: u32,
    /// The last scale-out activity.
    pub last_out: Option<&'a Activity>,
    /// The last scale-in activity.
    pub last_in: Option<&'a Activity>,
    pub now: Timestamp,
}

/// The load and the needed task count, derived from one sample.
#[derive(Clone, Copy)]
struct Point {
    at: Timestamp,
    /// The upper estimate of the metric, as a fraction of its target value.
    target_ratio: f64,
    /// The number of tasks that would bring the metric to its target. Under constant load, this number does not change
    /// as tasks start and stop.
    needed: ValueRange,
}

/// Rounds a needed task count up to a whole number, ignoring floating-point error.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is clamped")]
pub(super) fn count(needed: f64) -> u32 {
    (needed - 1e-9).ceil().clamp(0.0, f64::from(u32::MAX)) as u32
}

/// Combines the scaling decisions of all policies, each paired with its `only_out` flag. Any one policy can scale the
/// service out. Scaling in needs the agreement of every policy that allows scale-in.
pub fn combine_votes(votes: &[(Vote, bool)], desired: u32, bounds: Bounds) -> Outcome {
    let outs = votes.iter().enumerate().filter_map(|(at, (vote, _))| match vote {
        Vote::Out(count) => Some((*count, at)),
        Vote::In(_) | Vote::Stay | Vote::Unknown => None,
    });
    if let Some((count, at)) = outs.max() {
        let count = bounds.clamp(count);
        return if count > desired { Outcome::To(count, at) } else { Outcome::AtMaximum(at) };
    }
    let mut highest = None;
    for (at, (vote, only_out)) in votes.iter().enumerate() {
        match (vote, only_out) {
            (_, true) => {}
            (Vote::In(count), false) => highest = highest.max(Some((*count, at))),
            (Vote::Out(_) | Vote::Stay | Vote::Unknown, false) => return Outcome::Stay,
        }
    }
    match highest.map(|(count, at)| (bounds.clamp(count), at)) {
        Some((count, at)) if count < desired => Outcome::To(count, at),
        _ => Outcome::Stay,
    }
}

// === impl TargetTracking ===

impl TargetTracking {
    /// Evaluates the policy. Returns its scaling decision, and the metric's recent average for display.
    pub fn evaluate(&self, policy_inputs: &PolicyInputs<'_>) -> (Vote, f64) {
        let points: Vec<Point> =
            policy_inputs.samples.iter().filter_map(|sample| self.point(sample)).collect();
        let newest = points.last().filter(|newest| policy_inputs.now.since(newest.at) <= MAX_SAMPLE_AGE);
        let Some(newest) = newest else { return (Vote::Unknown, 0.0) };
        let value = self.target * mean(since(&points, newest, RISE), |point| point.target_ratio);
        let vote = match excess(&points, newest, policy_inputs.desired) {
            Some(needed) => self.vote_scale_out(needed, policy_inputs),
            None => self.vote_scale_in(&points, newest, policy_inputs),
        };
        (vote, value)
    }

    fn point(&self, sample: &Sample) -> Option<Point> {
        let span = sample.of(&self.metric)?;
        // Count at least one task, so that a service with no tasks still scales out when it receives requests.
        let needed = |value: f64| f64::from(sample.ready.max(1)) * value / self.target;
        let needed = ValueRange { min: needed(span.min), max: needed(span.max) };
        Some(Point { at: sample.at, target_ratio: span.max / self.target, needed })
    }

    /// Returns a decision to scale out towards `needed` tasks, unless a recent scale-out prevents it.
    pub(super) fn vote_scale_out(&self, needed: f64, policy_inputs: &PolicyInputs<'_>) -> Vote {
        let most =
            policy_inputs.desired.saturating_mul(2).max(policy_inputs.desired.saturating_add(SCALE_OUT_STEP));
        let count = count(needed);
        let last = policy_inputs.last_out.map(|last| (policy_inputs.now.since(last.at), last.to));
        match last {
            Some((ago, _)) if ago < SCALE_OUT_INTERVAL => Vote::Stay,
            // During the cooldown, scale out only if the needed count exceeds the count that the previous scale-out
            // set.
            Some((ago, to)) if ago < self.out_cooldown && count <= to => Vote::Stay,
            _ => Vote::Out(count.min(most)),
        }
    }

    /// Returns whether the scale-in cooldown is still running.
    pub(super) fn is_in_scale_in_cooldown(&self, policy_inputs: &PolicyInputs<'_>) -> bool {
        policy_inputs.last_in.is_some_and(|last| policy_inputs.now.since(last.at) < self.in_cooldown)
    }

    /// Returns a decision to scale in if fewer tasks than the desired count would have been enough throughout the
    /// sample window.
    fn vote_scale_in(&self, points: &[Point], newest: &Point, policy_inputs: &PolicyInputs<'_>) -> Vote {
        let is_whole =
            points.first().is_some_and(|first| newest.at.since(first.at) + MAX_SAMPLE_AGE >= WINDOW);
        if !is_whole {
            return Vote::Unknown;
        }
        let lately = |at: usize| since(&points[..=at], &points[at], RISE);
        let needed = (0..points.len()).map(|at| mean(lately(at), |point| point.needed.max));
        let needed = needed.fold(0.0, f64::max);
        let is_low = mean(lately(points.len() - 1), |point| point.target_ratio) < DEAD_BAND;
        let fewest = match self.metric {
            // Never scale to zero: without tasks, CPU and memory metrics could not show that the load has returned.
            Metric::Cpu | Metric::Memory => 1,
            Metric::Requests { .. } | Metric::Custom { .. } => 0,
        };
        let count = count(needed).max(fewest);
        let is_enough =
            needed < DEAD_BAND * f64::from(policy_inputs.desired) && count < policy_inputs.desired;
        if is_low && is_enough && !self.is_in_scale_in_cooldown(policy_inputs) {
            Vote::In(count)
        } else {
            Vote::Stay
        }
    }
}

/// Returns the needed task count if it has exceeded `desired` clearly for a few seconds, or slightly for several
/// minutes.
fn excess(points: &[Point], newest: &Point, desired: u32) -> Option<f64> {
    let desired = f64::from(desired);
    let has_all = |part: &[Point], time: Duration| {
        part.first().is_some_and(|first| newest.at.since(first.at) + PERIOD >= time)
    };
    let sharp = since(points, newest, RISE);
    let is_sharp = sharp.iter().all(|point| point.needed.min > FAST_RISE_RATIO * desired);
    if has_all(sharp, RISE) && is_sharp {
        return Some(mean(sharp, |point| point.needed.min));
    }
    let slow = since(points, newest, SLOW_RISE);
    let needed = mean(slow, |point| point.needed.min);
    (has_all(slow, SLOW_RISE) && needed > SLOW_RISE_RATIO * desired).then_some(needed)
}

/// Returns the points within `time` before `newest`, including `newest` itself.
fn since<'a>(points: &'a [Point], newest: &Point, time: Duration) -> &'a [Point] {
    let first = points.partition_point(|point| newest.at.since(point.at) >= time);
    &points[first..]
}

fn mean(points: &[Point], of: impl Fn(&Point) -> f64) -> f64 {
    let count = u32::try_from(points.len()).unwrap_or(u32::MAX).max(1);
    points.iter().map(of).sum::<f64>() / f64::from(count)
}

#[cfg(test)]
mod tests;
