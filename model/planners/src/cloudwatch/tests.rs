//! Tests of alarm evaluation and alarm actions, including step scaling.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::{Machine, START, definition, service, service_key};
use berth_types::application_autoscaling::step::{Adjustment, Aggregation, Step, StepScaling};
use berth_types::application_autoscaling::{
    Bounds, Command as Scale, Policy, Rule as Kind, Suspended, Target,
};
use berth_types::cloudwatch::evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use berth_types::cloudwatch::metric::{Metric, Point, Source, Statistic, Stats};
use berth_types::cloudwatch::mute::MuteRule;
use berth_types::cloudwatch::suppress::Suppressor;
use berth_types::cloudwatch::{
    Alarm, AlarmInput, AlarmStatus, Command as Change, MetricCondition, MetricInput,
};
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;

use super::plan;

/// A metric source with the same value in every minute, or no data if the value is NaN.
struct ConstantSource(f64);

impl Source for ConstantSource {
    fn points(&self, _: &Metric, _: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
        let minutes = std::iter::successors(Some(from), |at| Some(at.plus(super::MINUTE)));
        let point = |at| Point { at, stats: Stats::of(self.0, 1.0) };
        minutes.take_while(|at| *at < until).filter(|_| !self.0.is_nan()).map(point).collect()
    }

    fn metrics(&self, _: Option<&str>) -> Vec<Metric> {
        Vec::new()
    }
}

fn alarm(name: &str, subject: AlarmInput, action: Option<String>) -> Command {
    let spec = berth_proto::cloudwatch::v1::MetricAlarm {
        alarm_actions: action.into_iter().collect(),
        ..Default::default()
    };
    Command::Cloudwatch(Box::new(Change::PutAlarm(Box::new(Alarm {
        name: name.to_owned(),
        spec: Wire::new(spec),
        subject,
        is_enabled: true,
        updated_at: START,
        tags: BTreeMap::new(),
        generation: 1,
        standing: AlarmStatus::default(),
        suppressor: None,
        sealed_urls: Vec::new(),
    }))))
}

fn queue_is_long() -> AlarmInput {
    let (metric, statistic) = (Metric::new("Shop", "queue", []), Statistic::Average);
    AlarmInput::Figures(MetricCondition {
        of: MetricInput::Metric { metric, statistic, unit: String::new() },
        period: Duration::from_secs(60),
        need: DatapointsToAlarm { breaching: 2, of: 3 },
        threshold: 50.0,
        comparison: Comparison::Above,
        missing: TreatMissingData::Missing,
    })
}

fn settle(machine: &mut Machine, value: f64) {
    for _ in 0..5 {
        let plan = plan(&machine.state, &ConstantSource(value), machine.now, &mut Ids::from_seed(1));
        plan.commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
    }
}

fn states(machine: &Machine) -> Vec<AlarmState> {
    machine.state.cloudwatch().alarms().map(|alarm| alarm.standing.state).collect()
}

#[test]
fn metric_alarms_follow_data_and_composite_alarms_follow_them() {
    use berth_types::cloudwatch::evaluate::AlarmState::{Alarm, InsufficientData, Ok};
    let mut machine = Machine::new();
    machine.must_apply(alarm("long", queue_is_long(), None));
    machine.must_apply(alarm("page", AlarmInput::Alarms("ALARM(long) AND NOT FALSE".to_owned()), None));
    for (value, expected) in
        [(f64::NAN, [InsufficientData, Ok]), (40.0, [Ok, Ok]), (60.0, [Alarm, Alarm]), (50.0, [Ok, Ok])]
    {
        settle(&mut machine, value);
        assert_eq!(states(&machine), expected, "{value}");
    }
    let history: Vec<_> = machine.state.cloudwatch().history().map(|item| item.summary.as_str()).collect();
    assert_eq!(history.iter().filter(|summary| **summary == "Alarm updated from OK to ALARM").count(), 2);
    let long = machine.state.cloudwatch().alarm("long").unwrap();
    let expected =
        "was not greater than the threshold (50.0) (minimum 2 datapoints for ALARM -> OK transition).";
    assert!(long.standing.reason.ends_with(expected), "{}", long.standing.reason);
}

#[test]
fn an_alarm_scales_a_service_one_step_per_cooldown() {
    let mut machine = Machine::new();
    let web = definition("web", 1, 100, 100);
    machine.define(&web);
    machine.create(&service("web", 4, &web.key));
    let step = |lower, upper, adjustment| Step { lower: Some(lower), upper, adjustment };
    let policy = Policy {
        id: "1".to_owned(),
        created_at: START,
        spec: Wire::default(),
        rule: Kind::Step(StepScaling {
            adjustment: Adjustment::Change,
            steps: vec![step(0.0, Some(20.0), 2), step(20.0, None, 3)],
            least: 0,
            cooldown: Duration::from_secs(300),
            aggregation: Aggregation::Average,
        }),
    };
    let target = Target {
        id: "1".to_owned(),
        service: service_key("web"),
        bounds: Bounds { min: 1, max: 10 },
        role_arn: String::new(),
        suspended: Suspended::default(),
        created_at: START,
        tags: BTreeMap::new(),
        policies: BTreeMap::from([("queue".to_owned(), policy.clone())]),
        schedules: BTreeMap::new(),
        generation: 1,
    };
    let arn = target.policy_arn("queue", &policy, machine.state.scope());
    machine.must_apply(Command::Autoscaling(Box::new(Scale::PutTarget(Box::new(target)))));
    machine.must_apply(alarm("long", queue_is_long(), Some(arn)));
    let count = |machine: &Machine| machine.state.service(&service_key("web")).unwrap().desired_count;
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 6, "one breach is one step");
    machine.now = machine.now.plus(Duration::from_secs(299));
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 6);
    machine.now = machine.now.plus(Duration::from_secs(10));
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 8, "it is still too long");

    // The service does not scale while the alarm is muted or its actions are disabled. Scaling resumes afterwards.
    let rule = MuteRule {
        name: "work".into(),
        description: String::new(),
        expression: "cron(* * * * *)".into(),
        timezone: String::new(),
        duration: "PT1H".into(),
        alarms: vec!["long".into()],
        start: None,
        end: None,
        updated_at: START,
        tags: BTreeMap::new(),
    };
    machine.must_apply(Command::Cloudwatch(Box::new(Change::PutMute(Box::new(rule)))));
    machine.now = machine.now.plus(Duration::from_secs(310));
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 8, "it is muted");
    machine.must_apply(Command::Cloudwatch(Box::new(Change::DeleteMute("work".into()))));
    let known = machine.state.cloudwatch().alarm("long").unwrap().clone();
    let enabled = |is_enabled, generation| {
        let alarm = Alarm { is_enabled, generation, ..known.clone() };
        Command::Cloudwatch(Box::new(Change::PutAlarm(Box::new(alarm))))
    };
    machine.must_apply(enabled(false, 2));
    settle(&mut machine, 40.0);
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 8, "its actions are off");
    machine.must_apply(enabled(true, 3));
    settle(&mut machine, 60.0);
    assert_eq!(count(&machine), 10, "it rings on");
}

/// The examples in the CloudWatch user guide: the alarm fires at minute 2, and its suppressor has a wait period of two
/// minutes and an extension period of three.
#[test]
fn actions_wait_for_the_suppressor_alarm() {
    const ACTION: &str = "arn:aws:sns:us-east-1:000000000000:people";
    // Each row holds the minutes at which the suppressor alarm changes state, the minute at which the suppressed alarm
    // returns to OK, and the expected minute of its first action.
    let rows: [(&[u64], Option<u64>, Option<u64>); 5] = [
        (&[], None, Some(4)),
        (&[3], None, None),
        (&[], Some(3), Some(5)),
        (&[1], None, None),
        (&[3, 6], None, Some(9)),
    ];
    for (turns, well, expected) in rows {
        let mut machine = Machine::new();
        let quiet = AlarmInput::Alarms("FALSE".to_owned());
        machine.must_apply(alarm("other", quiet.clone(), None));
        machine.must_apply(alarm("page", quiet, None));
        let (mut page, begin) =
            (machine.state.cloudwatch().alarm("page").unwrap().clone(), machine.now.plus(super::MINUTE));
        page.spec = Wire::new(berth_proto::cloudwatch::v1::MetricAlarm {
            alarm_actions: vec![ACTION.to_owned()],
            ok_actions: vec![ACTION.to_owned()],
            ..Default::default()
        });
        let minutes = |count| Duration::from_secs(60 * count);
        page.suppressor =
            Some(Suppressor { alarm: "other".to_owned(), wait: minutes(2), extension: minutes(3) });
        let put = |machine: &mut Machine, alarm: &Alarm, is_ringing: bool| {
            let rule = if is_ringing { "TRUE" } else { "FALSE" };
            let known = machine.state.cloudwatch().alarm(&alarm.name).unwrap().generation;
            let subject = AlarmInput::Alarms(rule.to_owned());
            let next = Alarm { subject, generation: known + 1, ..alarm.clone() };
            machine.must_apply(Command::Cloudwatch(Box::new(Change::PutAlarm(Box::new(next)))));
        };
        let other = machine.state.cloudwatch().alarm("other").unwrap().clone();
        let mut acted = None;
        for minute in 0..12 {
            machine.now = begin.plus(minutes(minute));
            if minute == 2 {
                put(&mut machine, &page, true);
            }
            if well == Some(minute) {
                put(&mut machine, &page, false);
            }
            if let Some(turn) = turns.iter().position(|turn| *turn == minute) {
                put(&mut machine, &other, turn % 2 == 0);
            }
            settle(&mut machine, 0.0);
            let done = &machine.state.cloudwatch().alarm("page").unwrap().standing.done;
            if minute >= 2 && !done.is_empty() {
                acted.get_or_insert(minute);
            }
        }
        assert_eq!(acted, expected, "{turns:?} {well:?}");
    }
}

fn with_expression(text: &str) -> AlarmInput {
    let AlarmInput::Figures(watch) = queue_is_long() else { unreachable!() };
    let query = berth_proto::cloudwatch::v1::MetricDataQuery {
        id: Some("e".to_owned()),
        expression: Some(text.to_owned()),
        period: Some(60),
        ..Default::default()
    };
    AlarmInput::Figures(MetricCondition { of: MetricInput::Math(vec![Wire::new(query)]), ..watch })
}

fn status_of<'a>(machine: &'a Machine, name: &str) -> &'a AlarmStatus {
    &machine.state.cloudwatch().alarm(name).unwrap().standing
}

#[test]
fn an_unevaluable_alarm_reports_why_and_does_not_block_others() {
    let mut machine = Machine::new();
    let sum = |terms| with_expression(&format!("TIME_SERIES(0){}", "+1".repeat(terms)));
    machine.must_apply(alarm("huge", sum(10_000), None));
    machine.must_apply(alarm("large", sum(2_000), None));
    machine.must_apply(alarm("one", AlarmInput::Alarms("NOT ALARM(other)".to_owned()), None));
    machine.must_apply(alarm("other", AlarmInput::Alarms("ALARM(one)".to_owned()), None));
    settle(&mut machine, 0.0);
    assert_eq!(status_of(&machine, "large").state, AlarmState::Alarm);
    for (name, cause) in [("huge", "20014 characters, and the limit is 2048"), ("one", "a cycle")] {
        let AlarmStatus { state, reason, .. } = status_of(&machine, name);
        assert_eq!(*state, AlarmState::InsufficientData);
        assert!(reason.starts_with("The alarm is not evaluated.") && reason.contains(cause), "{reason}");
    }
    assert!(
        plan(&machine.state, &ConstantSource(0.0), machine.now, &mut Ids::from_seed(1)).has_no_commands()
    );
}

#[test]
fn a_panic_affects_one_alarm_until_it_can_be_evaluated_again() {
    struct Broken;
    impl Source for Broken {
        fn points(&self, _: &Metric, _: &str, _: Timestamp, _: Timestamp) -> Vec<Point> {
            panic!("a defect")
        }

        fn metrics(&self, _: Option<&str>) -> Vec<Metric> {
            Vec::new()
        }
    }
    let mut machine = Machine::new();
    machine.must_apply(alarm("broken", queue_is_long(), None));
    machine.must_apply(alarm("fine", with_expression("TIME_SERIES(60)"), None));
    for command in plan(&machine.state, &Broken, machine.now, &mut Ids::from_seed(1)).commands {
        machine.must_apply(command);
    }
    assert_eq!(states(&machine), [AlarmState::InsufficientData, AlarmState::Alarm]);
    assert!(status_of(&machine, "broken").reason.contains("Internal error"));
    settle(&mut machine, f64::NAN);
    assert!(status_of(&machine, "broken").reason.starts_with("Insufficient Data"));
}

#[test]
fn a_long_chain_of_composite_alarms_is_walked_once() {
    let mut machine = Machine::new();
    machine.must_apply(alarm("0", AlarmInput::Alarms("TRUE".to_owned()), None));
    // There are 2^150 paths from the last alarm to the first.
    for below in 0..150 {
        let rule = format!("ALARM({below}) AND NOT OK({below})");
        machine.must_apply(alarm(&(below + 1).to_string(), AlarmInput::Alarms(rule), None));
    }
    settle(&mut machine, 0.0);
    assert_eq!(states(&machine), [AlarmState::Alarm; 151]);
    let reaches = |wanted| machine.state.cloudwatch().reaches(&["150"], wanted, machine.state.scope());
    assert!(reaches("0") && !reaches("another"));
}

#[test]
fn a_url_action_is_delivered_once_and_its_result_is_recorded() {
    use berth_types::cloudwatch::Notification;
    use berth_types::events::outbox::{Attempt, DeliveryError, Origin};
    use berth_types::events::{self, AttemptResult};

    let (mut machine, url) = (Machine::new(), "https://example.com/alarm".to_owned());
    machine.must_apply(alarm("long", queue_is_long(), Some(url.clone())));
    settle(&mut machine, 1_000.0);
    let since = status_of(&machine, "long").since.unwrap();
    for token in ["first", "repeated"] {
        let (alarm, url, body) = ("long".into(), url.clone(), "{}".into());
        let notification = Notification { alarm, since, url, token: token.into(), body };
        machine.must_apply(Command::Cloudwatch(Box::new(Change::Notify(notification))));
    }
    let origin = Origin::Alarm { name: "long".into(), url: url.clone() };
    let pending = Vec::from_iter(machine.state.events().outbox.queues()[&origin].pending.clone());
    let [(slot, delivery)] = &pending[..] else { panic!("{pending:?}") };
    assert_eq!(delivery.token, "first");
    let attempt = Attempt::Failed(DeliveryError::new("NotDelivered", "it responded with 500"));
    machine.must_apply(
        events::Command::Settle(vec![AttemptResult { origin, slot: *slot, token: "first".into(), attempt }])
            .into(),
    );
    let actions = machine.state.cloudwatch().history().filter(|item| item.kind == "Action");
    let summaries = Vec::from_iter(actions.map(|item| item.summary.clone()));
    assert_eq!(summaries, [format!("Failed to execute action {url}: it responded with 500")]);
    assert!(machine.state.events().outbox.is_empty());
}
