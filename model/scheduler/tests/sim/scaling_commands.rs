//! Application Auto Scaling and CloudWatch alarm commands for the recorded Raft logs that compatibility tests replay.
//! They cover every stored field.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{START, definition, service, service_key};
use berth_types::application_autoscaling::step::{Adjustment, Aggregation, Step, StepScaling};
use berth_types::application_autoscaling::{
    self, Activity, Bounds, Cause, Firing, Metric, NotScaledReason, Policy, Rule, Scaling, ScheduledAction,
    Suspended, Target, TargetTracking,
};
use berth_types::cloudwatch::evaluate::{AlarmState, Comparison, DatapointsToAlarm, TreatMissingData};
use berth_types::cloudwatch::metric::{Metric as Figure, Statistic};
use berth_types::cloudwatch::mute::MuteRule;
use berth_types::cloudwatch::suppress::Suppressor;
use berth_types::cloudwatch::{
    self, ActionOutcome, Alarm, AlarmInput, AlarmStatus, MetricCondition, MetricInput, Transition,
};
use berth_types::core::id::ServiceKey;
use berth_types::core::wire::Wire;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::settings::{Alarms, DeploymentSettings};

const MINUTE: Duration = Duration::from_secs(60);

fn tags() -> BTreeMap<String, String> {
    BTreeMap::from([("team".to_owned(), "a".to_owned())])
}

fn key() -> ServiceKey {
    service_key("scaled")
}

fn policy(id: &str, rule: Rule) -> (String, Policy) {
    (id.to_owned(), Policy { id: id.to_owned(), created_at: START, spec: Wire::default(), rule })
}

fn tracking(metric: Metric) -> Rule {
    let (out_cooldown, in_cooldown) = (MINUTE, 5 * MINUTE);
    Rule::Track(TargetTracking { metric, target: 60.0, out_cooldown, in_cooldown, only_out: true })
}

fn target(service: ServiceKey, generation: u64) -> Target {
    let steps = StepScaling {
        adjustment: Adjustment::Percent,
        steps: vec![Step { lower: Some(0.0), upper: Some(20.0), adjustment: 10 }],
        least: 2,
        cooldown: MINUTE,
        aggregation: Aggregation::Maximum,
    };
    let group = Metric::Requests { target_group: "targetgroup/web/1".into() };
    let action = ScheduledAction {
        id: "night".into(),
        created_at: START,
        schedule: "cron(0 22 * * ? *)".into(),
        timezone: "Europe/Berlin".into(),
        start: Some(START),
        end: Some(START.plus(1_000 * MINUTE)),
        min: Some(1),
        max: Some(4),
        fired_at: Some(START),
    };
    Target {
        id: "target".into(),
        service,
        bounds: Bounds { min: 1, max: 9 },
        role_arn: "arn:aws:iam::000000000000:role/scaling".into(),
        suspended: Suspended { scaling_in: true, ..Suspended::default() },
        created_at: START,
        tags: tags(),
        policies: BTreeMap::from([
            policy("cpu", tracking(Metric::Cpu)),
            policy("own", tracking(Metric::Custom { queries: vec![Wire::default()] })),
            policy("requests", tracking(group)),
            policy("steps", Rule::Step(steps)),
        ]),
        schedules: BTreeMap::from([("night".to_owned(), action)]),
        generation,
    }
}

fn scaling(generation: u64, to: u32, cause: Cause, obstacle: Option<NotScaledReason>) -> Scaling {
    let bounds = Bounds { min: 1, max: 9 };
    let id = format!("activity-{generation}");
    let inputs = "CPU 80 % of 60".to_owned();
    let activity = Activity { id, at: START, from: 1, to, bounds, cause, inputs, obstacle };
    Scaling { service: key(), generation, activity }
}

fn alarm(name: &str, subject: AlarmInput) -> Command {
    let alarm = Alarm {
        sealed_urls: Vec::new(),
        name: name.to_owned(),
        spec: Wire::default(),
        subject,
        is_enabled: true,
        updated_at: START,
        tags: tags(),
        generation: 1,
        standing: AlarmStatus::default(),
        suppressor: Some(Suppressor { alarm: "other".into(), wait: MINUTE, extension: MINUTE }),
    };
    changed(cloudwatch::Command::PutAlarm(Box::new(alarm)))
}

fn watch(of: MetricInput) -> AlarmInput {
    AlarmInput::Figures(MetricCondition {
        of,
        period: MINUTE,
        need: DatapointsToAlarm { breaching: 2, of: 3 },
        threshold: 80.0,
        comparison: Comparison::Above,
        missing: TreatMissingData::NotBreaching,
    })
}

fn mute(name: &str) -> MuteRule {
    MuteRule {
        name: name.to_owned(),
        description: "when nobody is there".into(),
        expression: "cron(0 2 * * SUN)".into(),
        timezone: "Europe/Berlin".into(),
        duration: "PT2H".into(),
        alarms: vec!["busy".into()],
        start: Some(START),
        end: Some(START.plus(1_000 * MINUTE)),
        updated_at: START,
        tags: tags(),
    }
}

fn changed(command: cloudwatch::Command) -> Command {
    Command::Cloudwatch(Box::new(command))
}

/// Returns every kind of service scaling and alarm command, in an order in which all of them apply.
pub(crate) fn commands() -> Vec<Command> {
    let change = |command| Command::Autoscaling(Box::new(command));
    let definition = definition("scaled", 1, 64, 64);
    let alarms = Some(Alarms { names: vec!["busy".into()], rollback: true });
    let made = Service {
        settings: DeploymentSettings { alarms, ..DeploymentSettings::default() },
        ..service("scaled", 1, &definition.key)
    };
    let by_policy = Cause::Policy { name: "cpu".into(), alarm: "TargetTracking-cpu".into() };
    let by_clock = Cause::Schedule { name: "night".into() };
    let firing = Firing {
        service: key(),
        generation: 1,
        action: "night".into(),
        at: START,
        bounds: Some(Bounds { min: 1, max: 4 }),
        scaling: Some(scaling(2, 1, by_clock, None)),
    };
    let metric = Figure::new("AWS/ECS", "CPUUtilization", [("ClusterName", "default")]);
    let query = pb::MetricDataQuery { id: Some("m1".into()), ..pb::MetricDataQuery::default() };
    let standing = AlarmStatus {
        state: AlarmState::Alarm,
        reason: "2 of 3".into(),
        evidence: "{}".into(),
        since: Some(START),
        recent: vec![90.0],
        done: vec!["https://people.example/".into()],
    };
    let reported = ActionOutcome {
        alarm: "busy".into(),
        since: START,
        action: "arn:aws:sns:us-east-1:000000000000:people".into(),
        failure: "nobody".into(),
    };
    let rings = Transition { alarm: "busy".into(), generation: 1, standing };
    vec![
        Command::RegisterTaskDefinition(Box::new(definition)),
        Command::CreateService(Box::new(made)),
        change(application_autoscaling::Command::PutTarget(Box::new(target(key(), 1)))),
        change(application_autoscaling::Command::PutTarget(Box::new(target(service_key("gone"), 1)))),
        change(application_autoscaling::Command::DeleteTarget(service_key("gone"))),
        change(application_autoscaling::Command::Scale(scaling(1, 2, by_policy.clone(), None))),
        change(application_autoscaling::Command::Scale(scaling(
            2,
            2,
            by_policy,
            Some(NotScaledReason::AlreadyAtMaxCapacity),
        ))),
        change(application_autoscaling::Command::Fire(firing)),
        alarm(
            "busy",
            watch(MetricInput::Metric { metric, statistic: Statistic::Average, unit: "Percent".into() }),
        ),
        alarm("computed", watch(MetricInput::Math(vec![Wire::new(query)]))),
        alarm("any", AlarmInput::Alarms("ALARM(busy) OR ALARM(computed)".into())),
        changed(cloudwatch::Command::SetStates(vec![rings])),
        changed(cloudwatch::Command::NoteAction(reported)),
        changed(cloudwatch::Command::PutMute(Box::new(mute("night")))),
        changed(cloudwatch::Command::PutMute(Box::new(mute("gone")))),
        changed(cloudwatch::Command::DeleteMute("gone".into())),
        changed(cloudwatch::Command::DeleteAlarms(vec!["computed".into()])),
    ]
}

#[test]
fn every_scaling_and_alarm_command_applies() {
    let mut machine = berth_state::fixture::Machine::new();
    for command in commands() {
        machine.must_apply(command);
    }
    assert_eq!(machine.state.service(&key()).map(|service| service.desired_count), Some(1));
}
