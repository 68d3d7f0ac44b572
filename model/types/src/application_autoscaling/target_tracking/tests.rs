//! Tests target tracking with tables of single decisions, and with simulations of up to an hour.

use super::super::Cause;
use super::super::sample::Load;
use super::*;

const NONE: f64 = f64::NAN;

fn tracking(metric: &Metric) -> TargetTracking {
    let cooldown = Duration::from_secs(300);
    TargetTracking {
        metric: metric.clone(),
        target: 60.0,
        out_cooldown: cooldown,
        in_cooldown: cooldown,
        only_out: false,
    }
}

/// Returns a policy's scaling decision after the metric has been constant at `value` for the whole sample window.
fn settled(metric: &Metric, (running, desired): (u32, u32), value: f64) -> Vote {
    let now = Timestamp::from_unix_ms(1_000_000);
    let reserved = 100.0 * f64::from(running);
    let cpu = Load { reserved, used: f64::from(running) * value, unreported: 0.0 };
    let samples = (0..120_u32).rev().filter(|_| !value.is_nan()).map(|ago| Sample {
        at: Timestamp::from_unix_ms(now.unix_ms() - 2_500 * i64::from(ago)),
        ready: running,
        cpu,
        requests: [("web".into(), f64::from(running.max(1)) * value)].into(),
        ..Sample::default()
    });
    let samples: Vec<Sample> = samples.collect();
    tracking(metric)
        .evaluate(&PolicyInputs { samples: &samples, desired, last_out: None, last_in: None, now })
        .0
}

fn count(votes: &[(Vote, bool)], desired: u32, bounds: (u32, u32)) -> u32 {
    match combine_votes(votes, desired, Bounds { min: bounds.0, max: bounds.1 }) {
        Outcome::To(count, _) => count,
        Outcome::AtMaximum(_) | Outcome::Stay => desired,
    }
}

#[test]
fn a_count_follows_the_metric_within_its_bounds() {
    let requests = Metric::Requests { target_group: "web".to_owned() };
    // Each row: metric, running count, desired count, bounds, metric value, expected count. The target value is 60.
    let rows = [
        (&Metric::Cpu, 4, 4, (1, 20), 90.0, 6),
        (&Metric::Cpu, 10, 10, (1, 20), 61.0, 11),
        (&Metric::Cpu, 10, 10, (1, 20), 60.0, 10),
        (&Metric::Cpu, 10, 10, (1, 20), 55.0, 10),
        (&Metric::Cpu, 10, 10, (1, 20), 53.9, 9),
        (&Metric::Cpu, 10, 10, (1, 20), 30.0, 5),
        (&Metric::Cpu, 3, 3, (1, 20), 50.0, 3),
        (&Metric::Cpu, 1, 1, (1, 20), 300.0, 5),
        (&Metric::Cpu, 8, 20, (1, 40), 90.0, 20),
        (&Metric::Cpu, 8, 8, (1, 8), 90.0, 8),
        (&Metric::Cpu, 1, 1, (3, 20), 70.0, 3),
        (&Metric::Cpu, 3, 3, (0, 20), 0.0, 1),
        (&requests, 0, 0, (0, 20), 1.0, 1),
        (&requests, 12, 12, (2, 20), 0.0, 2),
        (&requests, 3, 3, (0, 20), 0.0, 0),
        (&Metric::Cpu, 12, 12, (2, 20), NONE, 12),
        // A desired count above the maximum is corrected only when the policy scales in, and a count below the minimum
        // only when the policy scales out.
        (&Metric::Cpu, 30, 30, (1, 20), 50.0, 20),
        (&Metric::Cpu, 30, 30, (1, 20), 90.0, 30),
        (&Metric::Cpu, 1, 1, (3, 20), 30.0, 1),
    ];
    for (metric, running, desired, bounds, value, expected) in rows {
        let vote = settled(metric, (running, desired), value);
        let count = count(&[(vote, false)], desired, bounds);
        assert_eq!(count, expected, "{running}/{desired} in {bounds:?} at {value}: {vote:?}");
    }
}

#[test]
fn any_policy_can_scale_out_but_all_must_agree_to_scale_in() {
    use super::Vote::{In, Out, Stay, Unknown};
    // Each row: the policies' decisions with their `only_out` flags, and the expected count when starting from 10.
    let rows: [(&[(Vote, bool)], u32); 8] = [
        (&[(Out(12), false), (In(7), false)], 12),
        (&[(Out(12), false), (Out(14), false)], 14),
        (&[(In(4), false), (Stay, false)], 10),
        (&[(In(4), false), (In(6), false)], 6),
        (&[(In(4), false), (Unknown, false)], 10),
        (&[(In(4), false), (Stay, true)], 4),
        (&[(In(4), true)], 10),
        (&[], 10),
    ];
    for (votes, expected) in rows {
        assert_eq!(count(votes, 10, (1, 20)), expected, "{votes:?}");
    }
    let most = Bounds { min: 1, max: 10 };
    assert_eq!(combine_votes(&[(Out(12), false)], 10, most), Outcome::AtMaximum(0), "who asks is told");
}

/// A simulated service with a CPU target of 60 %. Its load is measured as the number of tasks that it would keep fully
/// busy.
struct Service {
    tracking: TargetTracking,
    desired: u32,
    /// When each task finishes warming up.
    ready_at: Vec<Timestamp>,
    samples: Vec<Sample>,
    activities: Vec<Activity>,
    now: Timestamp,
}

impl Service {
    fn new(tasks: u32) -> Self {
        Self {
            tracking: tracking(&Metric::Cpu),
            desired: tasks,
            ready_at: vec![Timestamp::default(); usize::try_from(tasks).unwrap()],
            samples: Vec::new(),
            activities: Vec::new(),
            now: Timestamp::from_unix_ms(1_000_000),
        }
    }

    /// Advances the simulation by one sample period under this load, and applies the policy's decision.
    fn advance(&mut self, load: f64) {
        self.now = self.now.plus(PERIOD);
        let ready = self.ready_at.iter().filter(|at| **at <= self.now).count();
        let ready = u32::try_from(ready).unwrap();
        let reserved = 1_024.0 * f64::from(ready);
        let cpu = Load { reserved, used: (load * 1_024.0).min(reserved), unreported: 0.0 };
        self.samples.push(Sample { at: self.now, ready, cpu, ..Sample::default() });
        self.samples.retain(|sample| self.now.since(sample.at) < WINDOW);
        let last = |is_out: bool| self.activities.iter().rev().find(|one| (one.to > one.from) == is_out);
        let situation = PolicyInputs {
            samples: &self.samples,
            desired: self.desired,
            last_out: last(true),
            last_in: last(false),
            now: self.now,
        };
        let vote = self.tracking.evaluate(&situation).0;
        let count = count(&[(vote, false)], self.desired, (1, 100));
        if count == self.desired {
            return;
        }
        let bounds = Bounds { min: 1, max: 100 };
        let cause = Cause::Policy { name: String::new(), alarm: String::new() };
        let (id, inputs) = (String::new(), String::new());
        let (at, from) = (self.now, self.desired);
        self.activities.push(Activity { id, at, from, to: count, bounds, cause, inputs, obstacle: None });
        self.desired = count;
        // New tasks take 40 seconds to start and warm up.
        self.ready_at.resize(usize::try_from(count).unwrap(), self.now.plus(Duration::from_secs(40)));
    }

    fn counts(&self) -> Vec<u32> {
        self.activities.iter().map(|activity| activity.to).collect()
    }
}

/// Returns a generator of pseudo-random numbers between -1 and 1.
fn noise(seed: u64) -> impl FnMut() -> f64 {
    let mut state = seed;
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        f64::from(u32::try_from(state >> 33).unwrap()) / f64::from(1_u32 << 30) - 1.0
    }
}

#[test]
fn a_tripled_load_causes_one_scale_out_within_seconds() {
    let mut service = Service::new(4);
    for _ in 0..60 {
        service.advance(1.0);
    }
    assert!(service.activities.is_empty(), "all is well");
    let begun = service.now;
    while service.activities.is_empty() {
        service.advance(3.0);
    }
    assert!(service.now.since(begun) <= Duration::from_secs(15), "{:?}", service.now.since(begun));
    assert_eq!(service.counts(), [5]);
    for _ in 0..240 {
        service.advance(3.0);
    }
    assert_eq!(service.counts(), [5], "tasks that still start are no reason for more");
}

#[test]
fn an_hour_of_noise_changes_the_count_at_most_twice() {
    for seed in 0..8 {
        for tasks in [4, 10, 40] {
            let (mut service, mut noise) = (Service::new(tasks), noise(seed));
            for tick in 0..1_440 {
                // Simulate a leader change: the new leader has no samples.
                if tick == 700 {
                    service.samples.clear();
                }
                service.advance(0.58 * f64::from(tasks) * (1.0 + 0.3 * noise()));
            }
            assert!(service.activities.len() <= 2, "seed {seed}: {tasks} became {:?}", service.counts());
        }
    }
}

#[test]
fn a_drop_in_load_causes_scale_in_after_five_minutes() {
    let mut service = Service::new(10);
    for _ in 0..120 {
        service.advance(6.0);
    }
    let begun = service.now;
    while service.activities.is_empty() {
        service.advance(1.2);
        assert!(service.now.since(begun) < Duration::from_secs(400));
    }
    assert!(service.now.since(begun) > Duration::from_secs(280), "{:?}", service.now.since(begun));
    assert_eq!(service.counts(), [2]);
}

#[test]
fn tasks_without_usage_reports_cause_no_scaling() {
    let load = |unreported| Load { reserved: 1_000.0, used: 900.0, unreported };
    let judged = |unreported, desired| {
        let now = Timestamp::from_unix_ms(1_000_000);
        let samples = (0..121_u32).rev().map(|ago| {
            let at = Timestamp::from_unix_ms(now.unix_ms() - 2_500 * i64::from(ago));
            Sample { at, ready: 10, cpu: load(unreported), ..Sample::default() }
        });
        let samples: Vec<Sample> = samples.collect();
        let situation = PolicyInputs { samples: &samples, desired, last_out: None, last_in: None, now };
        tracking(&Metric::Cpu).evaluate(&situation).0
    };
    assert_eq!(judged(0.0, 10), Vote::Out(15));
    assert_eq!(judged(1_000.0, 10), Vote::Stay, "it may be 45 % or 95 %");
}
