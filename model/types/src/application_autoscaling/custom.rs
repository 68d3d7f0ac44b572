//! Target tracking on custom metrics, which users publish to CloudWatch or compute with metric math.
//!
//! These metrics have one data point per minute. A scale-out takes three minutes of data and a scale-in fifteen,
//! matching the CloudWatch alarms of a target tracking policy. Data points from before the last scaling activity do not
//! reflect the current task count, and are ignored.

use std::time::Duration;

use berth_proto::cloudwatch::v1 as watch;

use super::TargetTracking;
use super::target_tracking::{self, PolicyInputs, Vote, count};
use crate::cloudwatch::evaluate::{AlarmState, DatapointsToAlarm, EXTRA_PERIODS, TreatMissingData};
use crate::cloudwatch::metric::{RESOLUTION, Source, floor};
use crate::cloudwatch::query::{self, Range};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The number of consecutive minutes above the target that trigger a scale-out. Source: ECS developer guide, on the
/// alarms of target tracking policies.
pub const SCALE_OUT_MINUTES: u32 = 3;
/// The number of consecutive minutes below the target that trigger a scale-in. Source: ECS developer guide, as for
/// [`SCALE_OUT_MINUTES`].
pub const SCALE_IN_MINUTES: u32 = 15;
/// How long after the end of a minute its data points are assumed to have arrived.
const INGESTION_DELAY: Duration = Duration::from_secs(10);

/// Evaluates a target tracking policy on a custom metric. Returns the policy's scaling decision, and the metric's
/// recent average for display.
pub fn evaluate_policy(
    tracking: &TargetTracking,
    queries: &[Wire<watch::MetricDataQuery>],
    source: &dyn Source,
    policy_inputs: &PolicyInputs<'_>,
) -> (Vote, f64) {
    let until = floor(policy_inputs.now.minus(INGESTION_DELAY), RESOLUTION, Timestamp::default());
    let changes =
        [policy_inputs.last_out, policy_inputs.last_in].into_iter().flatten().map(|change| change.at);
    let begin = changes.max().unwrap_or_default();
    let from = until.minus(RESOLUTION * (SCALE_IN_MINUTES + EXTRA_PERIODS));
    let series = query::evaluate_stored(queries, source, Range { from, until, anchor: until }).ok();
    let (Some(series), Some(sample)) = (series, policy_inputs.samples.last()) else {
        return (Vote::Unknown, 0.0);
    };
    // The minutes to evaluate, newest first.
    let minutes = (1..=SCALE_IN_MINUTES + EXTRA_PERIODS).map(|ago| until.minus(RESOLUTION * ago));
    let figures: Vec<Option<f64>> =
        minutes.map(|minute| series.get(&minute).copied().filter(|_| minute >= begin)).collect();
    let is_so = |of: u32, is_past: &dyn Fn(f64) -> bool| {
        let looked = usize::try_from(of + EXTRA_PERIODS).unwrap_or(usize::MAX);
        let breaches: Vec<_> = figures.iter().take(looked).map(|figure| figure.map(is_past)).collect();
        DatapointsToAlarm { breaching: of, of }.evaluate(&breaches, TreatMissingData::Missing, AlarmState::Ok)
            == AlarmState::Alarm
    };
    let known: Vec<f64> = figures.iter().copied().flatten().collect();
    let lately = &known[..known.len().min(usize::try_from(SCALE_OUT_MINUTES).unwrap_or(usize::MAX))];
    let value = lately.iter().sum::<f64>() / f64::from(u32::try_from(lately.len()).unwrap_or(1).max(1));
    // Treat a service without tasks as having one, so that there is a scale-out whenever there is work.
    let needed = |value: f64| f64::from(sample.ready.max(1)) * value / tracking.target;
    let highest = known.iter().copied().fold(0.0, f64::max);
    let vote = if known.is_empty() {
        Vote::Unknown
    } else if is_so(SCALE_OUT_MINUTES, &|value| value > tracking.target) {
        tracking.vote_scale_out(needed(value), policy_inputs)
    } else if is_so(SCALE_IN_MINUTES, &|value| value < target_tracking::DEAD_BAND * tracking.target)
        && count(needed(highest)) < policy_inputs.desired
        && !tracking.is_in_scale_in_cooldown(policy_inputs)
    {
        Vote::In(count(needed(highest)))
    } else {
        Vote::Stay
    };
    (vote, value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::application_autoscaling::sample::Sample;
    use crate::application_autoscaling::{Activity, Bounds, Cause, Metric};
    use crate::cloudwatch::metric::{Metric as Watched, Point, Stats};
    use crate::fixture::START;

    /// A metric source with one data point for each of the last few minutes, newest last.
    struct Minutes(Vec<f64>, Timestamp);

    impl Source for Minutes {
        fn points(&self, _: &Watched, _: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
            let count = u32::try_from(self.0.len()).unwrap();
            let at = |number: u32| self.1.minus(RESOLUTION * (count - number));
            let all = (0..).zip(&self.0).map(|(number, value)| (at(number), *value));
            let requested = all.filter(|(at, value)| (from..until).contains(at) && !value.is_nan());
            requested.map(|(at, value)| Point { at, stats: Stats::of(value, 1.0) }).collect()
        }

        fn metrics(&self, _: Option<&str>) -> Vec<Watched> {
            Vec::new()
        }
    }

    #[test]
    fn a_service_scales_on_a_custom_metric() {
        let stat = watch::MetricStat {
            metric: Some(Watched::new("Shop", "Orders", []).to_message()),
            period: Some(60),
            stat: Some("Average".to_owned()),
            unit: None,
        };
        let query = watch::MetricDataQuery {
            id: Some("m".to_owned()),
            metric_stat: Some(stat),
            ..Default::default()
        };
        let queries = vec![Wire::new(query)];
        let cooldown = Duration::from_secs(300);
        let tracking = TargetTracking {
            metric: Metric::Custom { queries: queries.clone() },
            target: 60.0,
            out_cooldown: cooldown,
            in_cooldown: cooldown,
            only_out: false,
        };
        let now = floor(START.plus(Duration::from_secs(86_400)), RESOLUTION, Timestamp::default());
        let scaled = |minutes_ago: u32| Activity {
            id: String::new(),
            at: now.minus(RESOLUTION * minutes_ago),
            from: 2,
            to: 4,
            bounds: Bounds { min: 1, max: 20 },
            cause: Cause::Schedule { name: String::new() },
            inputs: String::new(),
            obstacle: None,
        };
        let none = f64::NAN;
        let rows = [
            // Two minutes above the target do not trigger a scale-out, but three do.
            (vec![50.0, 50.0, 90.0, 90.0], None, Vote::Stay),
            (vec![50.0, 90.0, 90.0, 90.0], None, Vote::Out(6)),
            // Data points from before the last scaling activity are ignored.
            (vec![90.0, 90.0, 90.0, 90.0], Some(2), Vote::Stay),
            (vec![90.0, 90.0, 90.0, 90.0], Some(6), Vote::Out(6)),
            (vec![90.0, none, none, none, none, none, none], None, Vote::Stay),
            (vec![30.0; 14], None, Vote::Stay),
            (vec![30.0; 17], None, Vote::In(2)),
            (vec![30.0; 17], Some(3), Vote::Stay),
            (vec![0.0; 17], None, Vote::In(0)),
            (vec![], None, Vote::Unknown),
        ];
        for (figures, changed, expected) in rows {
            let samples = [Sample { at: now, ready: 4, ..Sample::default() }];
            let last = changed.map(scaled);
            let situation =
                PolicyInputs { samples: &samples, desired: 4, last_out: last.as_ref(), last_in: None, now };
            let source = Minutes(figures.clone(), now.minus(RESOLUTION));
            let (vote, _) = evaluate_policy(&tracking, &queries, &source, &situation);
            assert_eq!(vote, expected, "{figures:?} {changed:?}");
        }
    }
}
