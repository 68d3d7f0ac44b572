//! Tests scaling policies and scheduled actions, from the API request to the resulting desired capacity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_planners::autoscaling::scaling::*;
use berth_proto::asg::v1 as pb;
use berth_proto::autoscaling::v1 as application;
use berth_proto::cloudwatch::v1 as watch;
use berth_state::fixture::{self, START};
use berth_types::application_autoscaling::sample::Sample;
use berth_types::application_autoscaling::target_tracking::{PERIOD, WINDOW};
use berth_types::autoscaling;
use berth_types::autoscaling::Group;
use berth_types::autoscaling::Machine;
use berth_types::autoscaling::machine::Phase;
use berth_types::autoscaling::machine::Spec;
use berth_types::cloudwatch::metric::Source;
use berth_types::cloudwatch::metric::{self, Point, Stats};
use berth_types::core::error::ApiError;
use berth_types::core::id::InstanceId;
use berth_types::core::id::{ClusterName, Ids};
use berth_types::core::time::Timestamp;

use crate::Admission;
use crate::autoscaling::scaling::{policy, schedule};
use crate::tests::world::World;

const GROUP: &str = "hosts";
/// How long a machine takes to join.
const BOOT: Duration = Duration::from_secs(200);

/// A simulated Auto Scaling group whose machines share a load. It also simulates a custom metric.
struct Fleet {
    log: fixture::Machine,
    samples: Vec<Sample>,
    /// The total load, as a percentage of one machine's capacity.
    load: f64,
    queue: Queue,
}

struct Queue(f64);

impl Source for Queue {
    fn points(&self, _: &metric::Metric, _: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
        let minutes = std::iter::successors(Some(from), |at| Some(at.plus(ALARM_PERIOD)));
        minutes.take_while(|at| *at < until).map(|at| Point { at, stats: Stats::of(self.0, 1.0) }).collect()
    }

    fn metrics(&self, _: Option<&str>) -> Vec<metric::Metric> {
        Vec::new()
    }
}

fn text(text: &str) -> Option<String> {
    Some(text.to_owned())
}

impl Fleet {
    /// Creates a group with `desired` warmed-up machines.
    fn new(desired: u32) -> Self {
        let mut log = fixture::Machine::new();
        let group = Group { name: GROUP.to_owned(), max: 20, desired, ..Group::default() };
        log.must_apply(autoscaling::Command::PutGroup(Box::new(group)).into());
        let mut fleet = Self { log, samples: Vec::new(), load: 0.0, queue: Queue(0.0) };
        fleet.run(600);
        fleet
    }

    fn group(&self) -> &Group {
        self.log.state.asg().group(GROUP).unwrap()
    }

    fn change(&mut self, change: impl FnOnce(&mut Group)) {
        let mut group = self.group().clone();
        change(&mut group);
        self.log.must_apply(autoscaling::Command::PutGroup(Box::new(group)).into());
    }

    fn admission(&self) -> Admission {
        Admission { now: self.log.now, ..World::new().admission() }
    }

    fn put_policy(&mut self, request: pb::PutScalingPolicyRequest) -> Result<String, ApiError> {
        let request = pb::PutScalingPolicyRequest {
            auto_scaling_group_name: text(GROUP),
            policy_name: text("p"),
            ..request
        };
        let (arn, command) = policy::put(&request, &self.log.state, &mut self.admission())?;
        self.log.must_apply(command);
        Ok(arn)
    }

    fn put_action(
        &mut self,
        name: &str,
        request: pb::PutScheduledUpdateGroupActionRequest,
    ) -> Result<(), ApiError> {
        let request = pb::PutScheduledUpdateGroupActionRequest {
            auto_scaling_group_name: text(GROUP),
            scheduled_action_name: text(name),
            ..request
        };
        let ((), command) = schedule::put(&request, &self.log.state, &mut self.admission())?;
        self.log.must_apply(command);
        Ok(())
    }

    /// Creates the policy, and an alarm that triggers it while the queue metric is above 50.
    fn put_alarm(&mut self, policy: pb::PutScalingPolicyRequest) {
        let request = watch::PutMetricAlarmRequest {
            alarm_name: text("long"),
            namespace: text("Shop"),
            metric_name: text("queue"),
            statistic: text("Average"),
            period: Some(60),
            evaluation_periods: Some(1),
            threshold: Some(50.0),
            comparison_operator: text("GreaterThanThreshold"),
            alarm_actions: vec![self.put_policy(policy).unwrap()],
            ..Default::default()
        };
        let put = crate::cloudwatch::alarm::put(&request, &self.log.state, &mut self.admission());
        self.log.must_apply(put.unwrap().1);
    }

    /// Brings the number of machines to the desired capacity, as the capacity planner and a driver would.
    fn follow(&mut self) {
        let (now, desired) = (self.log.now, self.group().desired);
        let machines = &mut self.log.state.asg.machines;
        for number in 0..20 {
            let key = (GROUP.to_owned(), format!("i-{number:02}"));
            if number >= desired {
                machines.remove(&key);
                continue;
            }
            let machine =
                Arc::make_mut(machines.entry(key.clone()).or_insert_with(|| Arc::new(planned(key.1, now))));
            if machine.joined_at.is_none() && now.since(machine.created_at) >= BOOT {
                (machine.phase, machine.joined_at) = (Phase::Joined, Some(now));
                machine.instance = Some(InstanceId::new(number.into()));
            }
        }
    }

    /// Advances the simulation by `seconds`, and returns each new desired capacity.
    fn run(&mut self, seconds: u64) -> Vec<u32> {
        let (end, mut changes) = (self.log.now.plus(Duration::from_secs(seconds)), Vec::new());
        while self.log.now < end {
            self.log.now = self.log.now.plus(PERIOD);
            self.follow();
            let (view, now) = (&self.log.state, self.log.now);
            let joined = view.asg().machines().filter(|machine| machine.joined_at.is_some()).count();
            let cpu = (self.load / f64::from(berth_planners::autoscaling::count(joined))).min(100.0);
            let taken = sample(view, self.group(), |_| Some((cpu, 10.0)), now);
            self.samples.extend(taken);
            self.samples.retain(|sample| now.since(sample.at) < WINDOW);
            let mut commands =
                berth_planners::cloudwatch::plan(view, &self.queue, now, &mut Ids::from_seed(1)).commands;
            commands.extend(plan(view, GROUP, (&self.samples, &self.queue), now).commands);
            let before = self.group().desired;
            for command in commands {
                self.log.must_apply(command);
            }
            changes.extend(Some(self.group().desired).filter(|desired| *desired != before));
        }
        changes
    }
}

fn planned(id: String, now: Timestamp) -> Machine {
    let spec = Spec {
        driver: String::new(),
        cluster: ClusterName::new(fixture::CLUSTER),
        zone: String::new(),
        instance_type: String::new(),
        shape: String::new(),
        image_id: String::new(),
        image: String::new(),
        template: None,
        attributes: Default::default(),
        tags: BTreeMap::new(),
    };
    Machine {
        id,
        group: GROUP.to_owned(),
        spec,
        created_at: now,
        phase: Phase::Planned,
        since: now,
        join_tokens: Vec::new(),
        driver_id: None,
        address: None,
        instance: None,
        joined_at: None,
        is_protected: false,
        retirement: None,
        failed_calls: 0,
        retry_at: None,
    }
}

fn tracking(configuration: pb::TargetTrackingConfiguration) -> pb::PutScalingPolicyRequest {
    pb::PutScalingPolicyRequest {
        policy_type: text("TargetTrackingScaling"),
        estimated_instance_warmup: Some(30),
        target_tracking_configuration: Some(pb::TargetTrackingConfiguration {
            target_value: Some(50.0),
            ..configuration
        }),
        ..Default::default()
    }
}

fn predefined(metric: &str) -> pb::PutScalingPolicyRequest {
    let metric = application::PredefinedMetricSpecification {
        predefined_metric_type: text(metric),
        resource_label: None,
    };
    tracking(pb::TargetTrackingConfiguration {
        predefined_metric_specification: Some(metric),
        ..Default::default()
    })
}

fn customized(namespace: &str, name: &str) -> pb::PutScalingPolicyRequest {
    let metric = pb::CustomizedMetricSpecification {
        namespace: text(namespace),
        metric_name: text(name),
        statistic: text("Average"),
        dimensions: vec![application::MetricDimension {
            name: text("AutoScalingGroupName"),
            value: text(GROUP),
        }],
        ..Default::default()
    };
    tracking(pb::TargetTrackingConfiguration {
        customized_metric_specification: Some(metric),
        ..Default::default()
    })
}

fn simple(adjustment: i32) -> pb::PutScalingPolicyRequest {
    pb::PutScalingPolicyRequest {
        adjustment_type: text("ChangeInCapacity"),
        scaling_adjustment: Some(adjustment),
        cooldown: Some(100),
        ..Default::default()
    }
}

/// Returns a step policy that adds one machine if the metric exceeds the threshold, and three machines if it does so by
/// 20 or more.
fn stepwise() -> pb::PutScalingPolicyRequest {
    let step = |lower, upper, adjustment| application::StepAdjustment {
        metric_interval_lower_bound: Some(lower),
        metric_interval_upper_bound: upper,
        scaling_adjustment: Some(adjustment),
    };
    pb::PutScalingPolicyRequest {
        policy_type: text("StepScaling"),
        adjustment_type: text("ChangeInCapacity"),
        estimated_instance_warmup: Some(100),
        step_adjustments: vec![step(0.0, Some(20.0), 1), step(20.0, None, 3)],
        ..Default::default()
    }
}

fn recurring(recurrence: &str, desired: i32) -> pb::PutScheduledUpdateGroupActionRequest {
    pb::PutScheduledUpdateGroupActionRequest {
        recurrence: text(recurrence),
        time_zone: text("Europe/Berlin"),
        desired_capacity: Some(desired),
        ..Default::default()
    }
}

#[test]
fn target_tracking_scales_out_once_however_slowly_machines_start() {
    let mut fleet = Fleet::new(2);
    fleet.put_policy(predefined("ASGAverageCPUUtilization")).unwrap();
    fleet.load = 190.0;
    assert_eq!(fleet.run(15), [4]);
    assert_eq!(fleet.run(700), [0; 0]);
    fleet.load = 40.0;
    assert_eq!(fleet.run(250), [0; 0]);
    assert_eq!(fleet.run(100).last(), Some(&1));
    assert!(fleet.log.state.asg().status(GROUP).unwrap().cause.contains("for CPU, with a target of 50"));
}

#[test]
fn memory_and_custom_metrics_are_tracked() {
    let mut fleet = Fleet::new(10);
    fleet.put_policy(customized("CWAgent", "mem_used_percent")).unwrap();
    assert_eq!(fleet.run(300), [2]);
    let mut fleet = Fleet::new(2);
    fleet.queue = Queue(100.0);
    fleet.put_policy(customized("Shop", "queue")).unwrap();
    assert_eq!(fleet.run(200), [4]);
}

#[test]
fn an_alarm_repeats_its_policy_only_after_the_new_machines_are_warm() {
    for (policy, queue, step) in [(simple(2), 60.0, 2), (stepwise(), 60.0, 1), (stepwise(), 80.0, 3)] {
        let mut fleet = Fleet::new(0);
        fleet.queue = Queue(queue);
        fleet.put_alarm(policy);
        assert_eq!(fleet.run(295), [step]);
        assert_eq!(fleet.run(30), [2 * step]);
        let mut history = fleet.log.state.cloudwatch().history();
        assert!(!history.any(|item| item.summary.starts_with("Failed")));
    }
    // Even without a cooldown, an alarm triggers its policy only once a minute.
    let mut fleet = Fleet::new(10);
    fleet.queue = Queue(60.0);
    fleet.put_alarm(pb::PutScalingPolicyRequest { cooldown: Some(0), ..simple(-1) });
    assert_eq!(fleet.run(150), [9, 8, 7]);
}

#[test]
fn suspension_managed_scaling_and_disabling_each_stop_a_policy() {
    let stops: [fn(&mut Fleet); 3] = [
        |fleet| fleet.change(|group| group.suspended.extend(["AlarmNotification".to_owned()])),
        |fleet| fleet.change(|group| group.tuning.backs_fargate = true),
        |fleet| drop(fleet.put_policy(pb::PutScalingPolicyRequest { enabled: Some(false), ..simple(1) })),
    ];
    for stop in stops {
        let mut fleet = Fleet::new(1);
        fleet.queue = Queue(60.0);
        fleet.put_alarm(simple(1));
        stop(&mut fleet);
        assert_eq!(fleet.run(120), [0; 0]);
    }
}

#[test]
fn executing_a_step_policy_counts_the_machines_that_are_starting() {
    let mut fleet = Fleet::new(2);
    let arn = fleet.put_policy(stepwise()).unwrap();
    for (value, expected) in [(55.0, Ok(3)), (55.0, Ok(3)), (90.0, Ok(5)), (10.0, Err(()))] {
        let request = pb::ExecutePolicyRequest {
            policy_name: text(&arn),
            metric_value: Some(value),
            breach_threshold: Some(50.0),
            ..Default::default()
        };
        let executed = policy::execute(&request, &fleet.log.state, &fleet.admission());
        let executed = executed.map(|((), command)| command.map(|command| fleet.log.must_apply(command)));
        assert_eq!(executed.map(|_| fleet.group().desired).map_err(drop), expected);
    }
}

#[test]
fn scheduled_actions_follow_their_time_zone_and_catch_up_in_order() {
    // The test's `START` time is 23:13:20 in Berlin, and the clock is already ten minutes past it.
    let mut fleet = Fleet::new(1);
    fleet.put_action("day", recurring("30 23 * * *", 5)).unwrap();
    fleet.put_action("night", recurring("35 23 * * *", 2)).unwrap();
    assert_eq!(fleet.run(395), [0; 0]);
    assert_eq!(fleet.run(5), [5]);
    assert_eq!(fleet.run(300), [2]);
    // Simulate an outage of almost 40 days, which ends at 23:32 local time.
    fleet.log.now = fleet.log.now.plus(Duration::from_secs(40 * 86_400 - 180));
    assert_eq!(fleet.run(60), [5]);
    fleet.change(|group| group.suspended.extend(["ScheduledActions".to_owned()]));
    assert_eq!(fleet.run(180), [0; 0]);
    fleet.change(|group| group.suspended.clear());
    assert_eq!(fleet.run(60), [0; 0]);
}

#[test]
fn a_one_off_action_runs_once_and_adjusts_the_other_size_limit() {
    let mut fleet = Fleet::new(1);
    let start_time = Some(fleet.log.now.plus(Duration::from_secs(10)).to_message());
    fleet
        .put_action(
            "sale",
            pb::PutScheduledUpdateGroupActionRequest { start_time, min_size: Some(30), ..Default::default() },
        )
        .unwrap();
    assert_eq!(fleet.run(10), [30]);
    assert_eq!((fleet.group().min, fleet.group().max), (30, 30));
    assert_eq!(fleet.log.state.asg().scaling.iter().count(), 0);
}

#[test]
fn invalid_policies_and_actions_are_rejected() {
    let mut fleet = Fleet::new(0);
    let policies = [
        (predefined("ASGAverageNetworkIn"), "PredefinedMetricType"),
        (tracking(Default::default()), "either"),
        (pb::PutScalingPolicyRequest { policy_type: text("Other"), ..simple(1) }, "PolicyType"),
        (pb::PutScalingPolicyRequest { scaling_adjustment: None, ..simple(1) }, "ScalingAdjustment"),
        (pb::PutScalingPolicyRequest { adjustment_type: text("ExactCapacity"), ..simple(-1) }, "negative"),
        (pb::PutScalingPolicyRequest { cooldown: Some(-1), ..stepwise() }, "Cooldown"),
        (pb::PutScalingPolicyRequest { step_adjustments: Vec::new(), ..stepwise() }, "at least one"),
    ];
    for (request, expected) in policies {
        let message = fleet.put_policy(request).unwrap_err().message;
        assert!(message.contains(expected), "{message}");
    }
    type Request = pb::PutScheduledUpdateGroupActionRequest;
    let actions = [
        (recurring("0 0 * * ? *", 1), "cron expression"),
        (recurring("0 0 30 2 *", 1), "never run"),
        (recurring("", 1), "needs a StartTime"),
        (recurring("* * * * *", -1), "DesiredCapacity"),
        (Request { start_time: Some(START.to_message()), ..recurring("", 1) }, "in the past"),
        (Request { time_zone: text("Mars"), ..recurring("* * * * *", 1) }, "time zone"),
        (Request { min_size: Some(2), ..recurring("* * * * *", 1) }, "MinSize <= DesiredCapacity"),
    ];
    for (request, expected) in actions {
        let message = fleet.put_action("a", request).unwrap_err().message;
        assert!(message.contains(expected), "{message}");
    }
}
