//! Tests how target tracking policies and scheduled actions change a service's desired count.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::{Machine, START, definition, service, service_key};
use berth_types::application_autoscaling::sample::{Load, Sample};
use berth_types::application_autoscaling::{
    Bounds, Command as Change, Metric, Policy, Rule, ScheduledAction, Suspended, Target, TargetTracking,
};
use berth_types::cloudwatch::metric::{Metric as Watched, Point, Source};
use berth_types::core::id::{DeploymentId, Ids};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::AdvanceService;
use berth_types::ecs::service::Rollout;

use super::plan;

const WEB: &str = "web";

fn policy(only_out: bool) -> Policy {
    let cooldown = Duration::from_secs(300);
    Policy {
        id: "1".to_owned(),
        created_at: START,
        spec: Wire::default(),
        rule: Rule::Track(TargetTracking {
            metric: Metric::Cpu,
            target: 60.0,
            out_cooldown: cooldown,
            in_cooldown: cooldown,
            only_out,
        }),
    }
}

fn target(max: u32) -> Target {
    Target {
        id: "1".to_owned(),
        service: service_key(WEB),
        bounds: Bounds { min: 1, max },
        role_arn: String::new(),
        suspended: Suspended::default(),
        created_at: START,
        tags: BTreeMap::new(),
        policies: BTreeMap::from([("cpu".to_owned(), policy(false))]),
        schedules: BTreeMap::new(),
        generation: 1,
    }
}

fn put(target: Target) -> Command {
    Command::Autoscaling(Box::new(Change::PutTarget(Box::new(target))))
}

/// Creates a state with this scalable target and a steady service of four tasks.
fn machine(target: Target) -> Machine {
    let mut machine = Machine::new();
    let web = definition(WEB, 1, 100, 100);
    machine.define(&web);
    machine.create(&service(WEB, 4, &web.key));
    machine.must_apply(Command::AdvanceService(AdvanceService {
        key: service_key(WEB),
        generation: 1,
        rollouts: vec![(DeploymentId::new(1), Rollout::Completed, String::new())],
        ended: Vec::new(),
        steady: true,
        retire: false,
        events: Vec::new(),
        desired_count: None,
        steps: Vec::new(),
    }));
    machine.must_apply(put(target));
    machine
}

/// A metric source with no data.
struct NoMetrics;

impl Source for NoMetrics {
    fn points(&self, _: &Watched, _: &str, _: Timestamp, _: Timestamp) -> Vec<Point> {
        Vec::new()
    }

    fn metrics(&self, _: Option<&str>) -> Vec<Watched> {
        Vec::new()
    }
}

/// Returns five minutes of samples in which four tasks used `percent` of their reserved CPU.
fn samples(percent: f64, now: Timestamp) -> Vec<Sample> {
    let cpu = Load { reserved: 400.0, used: 4.0 * percent, unreported: 0.0 };
    let at = |ago: i64| Timestamp::from_unix_ms(now.unix_ms() - 2_500 * ago);
    (0..120).rev().map(|ago| Sample { at: at(ago), ready: 4, cpu, ..Sample::default() }).collect()
}

/// Runs the planner and applies its commands several times, then returns the service's desired count.
fn settle(machine: &mut Machine, percent: f64) -> u32 {
    for _ in 0..5 {
        let samples = samples(percent, machine.now);
        let plan = plan(
            &machine.state,
            &service_key(WEB),
            (&samples, &NoMetrics),
            machine.now,
            &mut Ids::from_seed(1),
        );
        plan.commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
    }
    machine.state.service(&service_key(WEB)).unwrap().desired_count
}

#[test]
fn the_count_changes_once_and_the_activity_records_why() {
    let mut machine = machine(target(20));
    assert_eq!(settle(&mut machine, 55.0), 4);
    assert_eq!(settle(&mut machine, 90.0), 6);
    let activities: Vec<_> = machine.state.autoscaling().activities(&service_key(WEB)).collect();
    assert_eq!(activities.len(), 1);
    assert_eq!((activities[0].from, activities[0].to), (4, 6));
    let expected = "CPU was at 90.0 with a target of 60 and 4 tasks running, which requires 6";
    assert_eq!(activities[0].inputs, expected);
    let service = machine.state.service(&service_key(WEB)).unwrap();
    let event = &service.events.back().unwrap().message;
    assert!(
        event.contains("Setting desired count to 6.") && event.contains("triggered policy cpu"),
        "{event}"
    );
}

#[test]
fn reaching_the_maximum_capacity_is_recorded_once() {
    let mut machine = machine(target(4));
    assert_eq!(settle(&mut machine, 90.0), 4);
    let obstacles = machine.state.autoscaling().activities(&service_key(WEB));
    assert_eq!(obstacles.map(|activity| activity.obstacle.is_some()).collect::<Vec<_>>(), [true]);
}

#[test]
fn scale_in_is_blocked_when_suspended_disabled_or_deploying() {
    assert_eq!(settle(&mut machine(target(20)), 10.0), 1);
    let suspended = Suspended { scaling_in: true, ..Suspended::default() };
    assert_eq!(settle(&mut machine(Target { suspended, ..target(20) }), 10.0), 4);
    let policies = BTreeMap::from([("cpu".to_owned(), policy(true))]);
    assert_eq!(settle(&mut machine(Target { policies, ..target(20) }), 10.0), 4);
    let mut deploying = machine(target(20));
    let rollouts = vec![(DeploymentId::new(1), Rollout::InProgress, String::new())];
    let (key, generation) = (service_key(WEB), 1);
    deploying.must_apply(Command::AdvanceService(AdvanceService {
        key,
        generation,
        rollouts,
        ended: Vec::new(),
        steady: false,
        retire: false,
        events: Vec::new(),
        desired_count: None,
        steps: Vec::new(),
    }));
    assert_eq!(settle(&mut deploying, 10.0), 4);
    assert_eq!(settle(&mut deploying, 90.0), 6, "more are added nevertheless");
}

#[test]
fn scheduled_actions_change_the_bounds_and_clamp_the_count() {
    let hour = Duration::from_secs(3_600);
    let action = |min, max, schedule: &str| ScheduledAction {
        id: "1".to_owned(),
        created_at: START,
        schedule: schedule.to_owned(),
        timezone: String::new(),
        start: None,
        end: None,
        min,
        max,
        fired_at: None,
    };
    // Each row: the action's bounds, the expected count, the expected bounds.
    let rows = [((Some(6), None), 6, (6, 20)), ((None, Some(3)), 3, (1, 3)), ((Some(2), Some(9)), 4, (2, 9))];
    for ((min, max), count, (fewest, most)) in rows {
        let schedules = BTreeMap::from([("day".to_owned(), action(min, max, "rate(1 hour)"))]);
        let mut machine = machine(Target { schedules, ..target(20) });
        assert_eq!(settle(&mut machine, 60.0), 4, "it is not time yet");
        machine.now = START.plus(hour);
        assert_eq!(settle(&mut machine, 60.0), count);
        let target = machine.state.autoscaling().target(&service_key(WEB)).unwrap();
        assert_eq!(target.bounds, Bounds { min: fewest, max: most });
        assert_eq!(target.generation, 2, "it was carried out once");
    }
    let schedules = BTreeMap::from([("day".to_owned(), action(Some(9), None, "rate(1 hour)"))]);
    let suspended = Suspended { schedules: true, ..Suspended::default() };
    let mut machine = machine(Target { schedules, suspended, ..target(20) });
    machine.now = START.plus(hour);
    assert_eq!(settle(&mut machine, 60.0), 4);
    machine.must_apply(put(Target { suspended: Suspended::default(), generation: 3, ..target(20) }));
    assert_eq!(settle(&mut machine, 60.0), 4, "its time is lost");
}
