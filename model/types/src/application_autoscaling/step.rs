//! Step scaling: computes a new capacity from how far an alarm's metric is from its threshold.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cloudwatch::{Alarm, AlarmInput};

/// The parameters of a step scaling policy, which an alarm triggers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StepScaling {
    /// How each step's `adjustment` is interpreted.
    pub adjustment: Adjustment,
    /// The steps, sorted by interval. The intervals have no gaps and do not overlap.
    pub steps: Vec<Step>,
    /// The minimum number of tasks that a percentage adjustment adds or removes (`MinAdjustmentMagnitude`).
    pub least: u32,
    /// The cooldown after a scaling activity. During the cooldown, a further adjustment is calculated from the task
    /// count before that activity.
    pub cooldown: Duration,
    /// How the alarm's latest data points are combined into one value.
    pub aggregation: Aggregation,
}

/// How a step's adjustment value is interpreted. Source: Application Auto Scaling API, `AdjustmentType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Adjustment {
    /// Adds this number of tasks, or removes them if it is negative.
    Change,
    /// Changes the task count by this percentage.
    Percent,
    /// Sets the task count to this value.
    Exact,
}

/// How an alarm's latest data points are combined into the value that selects a step of a step scaling policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregation {
    #[default]
    Average,
    Minimum,
    Maximum,
}

/// A step adjustment: the scaling to apply while the metric's distance from the alarm threshold lies in an interval.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The interval's lower bound, relative to the alarm threshold. `None` means negative infinity.
    pub lower: Option<f64>,
    /// The interval's upper bound, relative to the alarm threshold. `None` means positive infinity.
    pub upper: Option<f64>,
    /// The amount to scale by, interpreted according to the policy's [`Adjustment`].
    pub adjustment: i32,
}

/// The reason why a list of step adjustments is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    #[error("at least one step adjustment is required")]
    None,
    #[error("a step adjustment without bounds must be the only one")]
    Unbounded,
    #[error("the lower bound of a step adjustment must be less than its upper bound")]
    Reversed,
    #[error("at most one step adjustment can have no lower bound, and at most one no upper bound")]
    OpenTwice,
    #[error("the intervals of step adjustments can not overlap")]
    Overlap,
    #[error("there can not be a gap between the intervals of step adjustments")]
    Gap,
    #[error("a negative lower bound requires a step adjustment without a lower bound")]
    NoLowest,
    #[error("a positive upper bound requires a step adjustment without an upper bound")]
    NoHighest,
}

/// Sorts step adjustments by interval, and checks that the intervals have no gaps or overlaps. Source: ECS developer
/// guide, "Step adjustments for step scaling".
pub fn sort_and_check(mut steps: Vec<Step>) -> Result<Vec<Step>, StepError> {
    if steps.is_empty() {
        return Err(StepError::None);
    }
    if steps.len() > 1 && steps.iter().any(|step| step.lower.is_none() && step.upper.is_none()) {
        return Err(StepError::Unbounded);
    }
    if steps.iter().any(|step| step.lower.zip(step.upper).is_some_and(|(lower, upper)| lower >= upper)) {
        return Err(StepError::Reversed);
    }
    let open = |bound: fn(&Step) -> Option<f64>| steps.iter().filter(|step| bound(step).is_none()).count();
    if open(|step| step.lower) > 1 || open(|step| step.upper) > 1 {
        return Err(StepError::OpenTwice);
    }
    steps.sort_by(|a, b| {
        let lower = |step: &Step| step.lower.unwrap_or(f64::NEG_INFINITY);
        lower(a).total_cmp(&lower(b))
    });
    for pair in steps.windows(2) {
        match (pair[0].upper, pair[1].lower) {
            (Some(end), Some(begin)) if end < begin => return Err(StepError::Gap),
            (Some(end), Some(begin)) if end > begin => return Err(StepError::Overlap),
            (None, _) | (_, None) => return Err(StepError::Overlap),
            _ => {}
        }
    }
    let (first, last) = (steps[0], steps[steps.len() - 1]);
    if first.lower.is_some_and(|lower| lower < 0.0) {
        return Err(StepError::NoLowest);
    }
    if last.upper.is_some_and(|upper| upper > 0.0) {
        return Err(StepError::NoHighest);
    }
    Ok(steps)
}

// === impl StepScaling ===

impl StepScaling {
    /// Returns the new task count, given the current `capacity` and the metric's signed `distance` from the alarm
    /// threshold.
    pub fn apply(&self, capacity: u32, distance: f64) -> u32 {
        let Some(step) = self.step_at(distance) else { return capacity };
        let adjustment = i64::from(step.adjustment);
        let capacity = i64::from(capacity);
        let count = match self.adjustment {
            Adjustment::Exact => adjustment,
            Adjustment::Change => capacity + adjustment,
            Adjustment::Percent => capacity + self.share(capacity * adjustment),
        };
        u32::try_from(count.max(0)).unwrap_or(u32::MAX)
    }

    /// Returns whether any step applies when the metric is `distance` from the alarm threshold.
    pub fn covers(&self, distance: f64) -> bool {
        self.step_at(distance).is_some()
    }

    /// Returns the step for a metric at `distance` from the alarm threshold. The threshold itself belongs both to a step
    /// that ends at it and to one that starts at it, and the latter wins. Source: Application Auto Scaling API,
    /// `StepAdjustment`.
    fn step_at(&self, distance: f64) -> Option<&Step> {
        let ends_at_threshold = |step: &&Step| distance == 0.0 && step.upper == Some(0.0);
        let step = self.steps.iter().find(|step| step.contains(distance));
        step.or_else(|| self.steps.iter().find(ends_at_threshold))
    }

    /// Aggregates the alarm's latest data points into one value, and returns that value's signed distance from the
    /// alarm threshold.
    pub fn distance(&self, alarm: &Alarm) -> Option<f64> {
        let AlarmInput::Figures(watch) = &alarm.subject else { return None };
        let needed = usize::try_from(watch.need.of).unwrap_or(usize::MAX);
        let recent = &alarm.standing.recent;
        let recent = &recent[recent.len().saturating_sub(needed)..];
        let count = u32::try_from(recent.len()).ok().filter(|count| *count > 0)?;
        let value = match self.aggregation {
            Aggregation::Average => recent.iter().sum::<f64>() / f64::from(count),
            Aggregation::Minimum => recent.iter().copied().fold(f64::INFINITY, f64::min),
            Aggregation::Maximum => recent.iter().copied().fold(f64::NEG_INFINITY, f64::max),
        };
        Some(value - watch.threshold)
    }

    /// Converts a change in hundredths of a task to whole tasks, rounding towards zero. A non-zero change is at least
    /// one task, and at least the policy's minimum adjustment.
    fn share(&self, hundredths: i64) -> i64 {
        let whole = (hundredths / 100).abs().max(i64::from(hundredths != 0)).max(i64::from(self.least));
        if hundredths == 0 { 0 } else { whole * hundredths.signum() }
    }
}

// === impl Step ===

impl Step {
    /// Returns whether the step's interval contains `distance`. For a metric at or above the alarm threshold, the lower
    /// bound is inclusive. For a metric below the threshold, the upper bound is inclusive.
    fn contains(&self, distance: f64) -> bool {
        let (lower, upper) = (self.lower.unwrap_or(f64::NEG_INFINITY), self.upper.unwrap_or(f64::INFINITY));
        if distance >= 0.0 {
            lower <= distance && distance < upper
        } else {
            lower < distance && distance <= upper
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(adjustment: Adjustment, steps: &[(f64, f64, i32)]) -> StepScaling {
        let bound = |value: f64| Some(value).filter(|value| value.is_finite());
        let steps = steps.iter().map(|(lower, upper, adjustment)| Step {
            lower: bound(*lower),
            upper: bound(*upper),
            adjustment: *adjustment,
        });
        let steps = sort_and_check(steps.collect()).unwrap();
        let cooldown = Duration::from_secs(300);
        StepScaling { adjustment, steps, least: 0, cooldown, aggregation: Aggregation::Average }
    }

    const ABOVE: f64 = f64::INFINITY;
    const BELOW: f64 = f64::NEG_INFINITY;

    #[test]
    fn percentage_steps_match_the_example_in_the_aws_guide() {
        let out = steps(Adjustment::Percent, &[(0.0, 10.0, 0), (10.0, 20.0, 10), (20.0, ABOVE, 30)]);
        let back = steps(Adjustment::Percent, &[(-10.0, 0.0, 0), (-20.0, -10.0, -10), (BELOW, -20.0, -30)]);
        // Each row: the policy, the current capacity, the metric value, the expected capacity.
        let rows = [
            (&out, 10, 59.9, 10),
            (&out, 10, 60.0, 11),
            (&out, 11, 70.0, 14),
            (&back, 14, 40.0, 13),
            (&back, 13, 30.0, 10),
        ];
        for (steps, capacity, metric, expected) in rows {
            assert_eq!(steps.apply(capacity, metric - 50.0), expected, "{capacity} at {metric}");
        }
    }

    #[test]
    fn a_metric_equal_to_the_threshold_matches_a_step_on_either_side() {
        let (below, above) = ((BELOW, 0.0, -1), (0.0, ABOVE, 1));
        let rows =
            [(vec![below], 4), (vec![above], 6), (vec![below, above], 6), (vec![(BELOW, -1.0, -1)], 5)];
        for (intervals, expected) in rows {
            let policy = steps(Adjustment::Change, &intervals);
            assert_eq!(
                (policy.apply(5, 0.0), policy.covers(0.0)),
                (expected, expected != 5),
                "{intervals:?}"
            );
        }
    }

    #[test]
    fn adjustment_types_and_the_minimum_magnitude_are_applied() {
        let all = |kind, adjustment| steps(kind, &[(0.0, ABOVE, adjustment)]);
        assert_eq!(all(Adjustment::Exact, 5).apply(3, 1.0), 5);
        assert_eq!(all(Adjustment::Change, 5).apply(3, 1.0), 8);
        assert_eq!(all(Adjustment::Change, -5).apply(3, 1.0), 0);
        assert_eq!(StepScaling { least: 2, ..all(Adjustment::Percent, 25) }.apply(4, 1.0), 6);
        // Each row: the change in hundredths of a task, and the expected change in tasks.
        for (hundredths, expected) in [(1_270, 12), (67, 1), (-58, -1), (-667, -6), (0, 0)] {
            assert_eq!(all(Adjustment::Percent, 0).share(hundredths), expected, "{hundredths}");
        }
    }

    #[test]
    fn invalid_step_intervals_are_rejected() {
        let step = |lower, upper| Step { lower, upper, adjustment: 1 };
        let rows = [
            (vec![], StepError::None),
            (vec![step(None, None), step(Some(0.0), None)], StepError::Unbounded),
            (vec![step(Some(5.0), Some(5.0))], StepError::Reversed),
            (vec![step(Some(0.0), None), step(Some(5.0), None)], StepError::OpenTwice),
            (vec![step(Some(0.0), Some(10.0)), step(Some(5.0), None)], StepError::Overlap),
            (vec![step(Some(0.0), Some(10.0)), step(Some(20.0), None)], StepError::Gap),
            (vec![step(Some(-5.0), None)], StepError::NoLowest),
            (vec![step(None, Some(5.0))], StepError::NoHighest),
        ];
        for (steps, expected) in rows {
            assert_eq!(sort_and_check(steps.clone()), Err(expected), "{steps:?}");
        }
        assert!(sort_and_check(vec![step(Some(0.0), None)]).is_ok());
        assert!(sort_and_check(vec![step(None, Some(0.0))]).is_ok());
    }
}
