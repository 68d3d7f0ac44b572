//! How many tasks keep a metric near a value.
//!
//! More tasks are asked for as soon as the metric is clearly too high for a few seconds; fewer only once the highest count that was needed
//! within five minutes is lower. So one peak in that time keeps the count, and noise changes nothing. A new leader has no samples and takes
//! no task away before it has five minutes of them.

use std::time::Duration;

use super::sample::{Sample, Span};
use super::{Activity, Bounds, Metric, Tracking};
use crate::core::time::Timestamp;

/// How often a sample is taken.
pub const PERIOD: Duration = Duration::from_millis(2_500);
/// How long samples matter.
pub const WINDOW: Duration = Duration::from_secs(300);
/// How long clearly more tasks are needed before that counts, and how long a few more.
const RISE: Duration = Duration::from_secs(10);
const SLOW_RISE: Duration = Duration::from_secs(180);
/// What part of the count is clearly more. Source: the tolerance of Kubernetes' autoscaler.
const CLEARLY: f64 = 1.1;
const SLIGHTLY: f64 = 1.01;
/// Below this part of its value a metric is too low. Source: ECS developer guide, "Target tracking scaling policies".
pub(super) const DEAD_BAND: f64 = 0.9;
/// Within this time a count at most doubles, or grows by four.
const LEAP_PERIOD: Duration = Duration::from_secs(15);
const LEAP: u32 = 4;
/// Samples that are older say nothing of now.
const FRESH: Duration = Duration::from_secs(10);

/// What one policy wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    /// More tasks.
    Out(u32),
    /// Fewer.
    In(u32),
    /// As many as there are.
    Stay,
    /// It cannot tell.
    Unknown,
}

/// What all policies of a service come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Another count, and which policy it is of.
    To(u32, usize),
    /// More tasks were wanted than there may be.
    AtMaximum(usize),
    /// Nothing changes.
    Stay,
}

/// What a policy looks at.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The samples of the last [`WINDOW`], oldest first.
    pub samples: &'a [Sample],
    /// How many tasks the service is to have.
    pub desired: u32,
    /// The last change to more tasks.
    pub last_out: Option<&'a Activity>,
    /// The last change to fewer tasks.
    pub last_in: Option<&'a Activity>,
    /// The time.
    pub now: Timestamp,
}

/// What was needed at a moment.
#[derive(Clone, Copy)]
struct Point {
    at: Timestamp,
    /// Which part of its value the metric had, at the most.
    part: f64,
    /// How many tasks bring the metric to its value. It stays the same while tasks come and go under the same load.
    needed: Span,
}

/// As many tasks as are needed. What is whole but for a rounding error is whole.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is clamped")]
pub(super) fn count(needed: f64) -> u32 {
    (needed - 1e-9).ceil().clamp(0.0, f64::from(u32::MAX)) as u32
}

/// What all policies come to. Any may add tasks; to take some away, all that ever do have to agree.
pub fn agree(votes: &[(Vote, bool)], desired: u32, bounds: Bounds) -> Outcome {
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

// === impl Tracking ===

impl Tracking {
    /// What the policy wants, and at what the metric is: for people.
    pub fn judge(&self, situation: &Situation<'_>) -> (Vote, f64) {
        let points: Vec<Point> = situation.samples.iter().filter_map(|sample| self.point(sample)).collect();
        let newest = points.last().filter(|newest| situation.now.since(newest.at) <= FRESH);
        let Some(newest) = newest else { return (Vote::Unknown, 0.0) };
        let value = self.target * mean(since(&points, newest, RISE), |point| point.part);
        let vote = match excess(&points, newest, situation.desired) {
            Some(needed) => self.rise(needed, situation),
            None => self.fall(&points, newest, situation),
        };
        (vote, value)
    }

    fn point(&self, sample: &Sample) -> Option<Point> {
        let span = sample.of(&self.metric)?;
        // Without tasks it matters that somebody asks, and not how often.
        let needed = |value: f64| f64::from(sample.ready.max(1)) * value / self.target;
        let needed = Span { least: needed(span.least), most: needed(span.most) };
        Some(Point { at: sample.at, part: span.most / self.target, needed })
    }

    /// More tasks, unless some were added just now.
    pub(super) fn rise(&self, needed: f64, situation: &Situation<'_>) -> Vote {
        let most = situation.desired.saturating_mul(2).max(situation.desired.saturating_add(LEAP));
        let count = count(needed);
        let last = situation.last_out.map(|last| (situation.now.since(last.at), last.to));
        match last {
            Some((ago, _)) if ago < LEAP_PERIOD => Vote::Stay,
            // A higher count than that of the change before is needed at once.
            Some((ago, to)) if ago < self.out_cooldown && count <= to => Vote::Stay,
            _ => Vote::Out(count.min(most)),
        }
    }

    /// Whether tasks were taken away just now.
    pub(super) fn is_held(&self, situation: &Situation<'_>) -> bool {
        situation.last_in.is_some_and(|last| situation.now.since(last.at) < self.in_cooldown)
    }

    /// Fewer tasks, if those were enough all the time.
    fn fall(&self, points: &[Point], newest: &Point, situation: &Situation<'_>) -> Vote {
        let is_whole = points.first().is_some_and(|first| newest.at.since(first.at) + FRESH >= WINDOW);
        if !is_whole {
            return Vote::Unknown;
        }
        let lately = |at: usize| since(&points[..=at], &points[at], RISE);
        let needed = (0..points.len()).map(|at| mean(lately(at), |point| point.needed.most));
        let needed = needed.fold(0.0, f64::max);
        let is_low = mean(lately(points.len() - 1), |point| point.part) < DEAD_BAND;
        let fewest = match self.metric {
            // Nobody would see that there is something to do again.
            Metric::Cpu | Metric::Memory => 1,
            Metric::Requests { .. } | Metric::Custom { .. } => 0,
        };
        let count = count(needed).max(fewest);
        let is_enough = needed < DEAD_BAND * f64::from(situation.desired) && count < situation.desired;
        if is_low && is_enough && !self.is_held(situation) { Vote::In(count) } else { Vote::Stay }
    }
}

/// How many tasks are needed, if that is more than there are to be: clearly for a few seconds, or a few for minutes.
fn excess(points: &[Point], newest: &Point, desired: u32) -> Option<f64> {
    let desired = f64::from(desired);
    let has_all = |part: &[Point], time: Duration| {
        part.first().is_some_and(|first| newest.at.since(first.at) + PERIOD >= time)
    };
    let sharp = since(points, newest, RISE);
    let is_sharp = sharp.iter().all(|point| point.needed.least > CLEARLY * desired);
    if has_all(sharp, RISE) && is_sharp {
        return Some(mean(sharp, |point| point.needed.least));
    }
    let slow = since(points, newest, SLOW_RISE);
    let needed = mean(slow, |point| point.needed.least);
    (has_all(slow, SLOW_RISE) && needed > SLIGHTLY * desired).then_some(needed)
}

/// The points of this long before the newest, and that one.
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
