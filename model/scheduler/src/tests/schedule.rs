//! Tests of the job planner in simulated time, with hand-made delivery results and agent reports.

use std::time::Duration;

use berth_planners::schedules::*;
use berth_state::command::Command;
use berth_state::command::{Envelope, Rejection, Reply};
use berth_state::schedules::view;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::task::{
    ContainerObservation, ContainerStatus, DesiredStatus, Health, Observed, TaskStatus,
};
use berth_types::events::outbox::Origin;
use berth_types::schedules::JobKey;
use berth_types::schedules::limits::ENDED_RUNS;
use berth_types::schedules::limits::{ACTIVE_RUNS, DELETED_JOB_RETENTION};
use berth_types::schedules::run::{Run, Status};
use berth_types::schedules::{Attempt, DEFAULT_GROUP};
use berth_validation::{Admission, schedules as validate};
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

struct Fixture {
    world: World,
    now: Timestamp,
}

fn key() -> JobKey {
    JobKey::Schedule(DEFAULT_GROUP.to_owned(), "job".to_owned())
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::new();
        world.instance("default");
        world.web();
        let now = world.admission().now;
        Self { world, now }
    }

    /// Creates a test clock with a job that fires every minute from now.
    fn with_job(policy: Json) -> Self {
        let mut clock = Self::new();
        let request =
            json!({"name": "job", "expression": "rate(1 minute)", "task": {"taskDefinition": "web"}});
        let (request, mut admission) =
            (message(&with(&request, json!({"policy": policy}))), clock.admission());
        let (_, command) = validate::job::put(&request, &clock.world.state, &mut admission).unwrap();
        clock.apply(command.unwrap()).unwrap();
        clock
    }

    fn admission(&mut self) -> Admission {
        Admission { now: self.now, ..self.world.admission() }
    }

    fn apply(&mut self, command: Command) -> Reply {
        let (state, issued_at) = (&mut self.world.state, self.now);
        state.apply(state.revision() + 1, &Envelope { command, issued_at, traceparent: None }).reply
    }

    /// Advances the time without planning, as if there were no leader, and then plans until no commands remain.
    fn advance(&mut self, seconds: u64) {
        self.now = self.now.plus(Duration::from_secs(seconds));
        for _ in 0..1_000 {
            let commands = plan(&self.world.state, &key(), self.now).commands;
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.apply(command).unwrap();
            }
        }
        panic!("the planner does not come to rest");
    }

    fn runs(&self) -> Vec<Run> {
        self.world.state.schedules.history(&key()).unwrap().runs.values().map(|run| Run::clone(run)).collect()
    }

    fn statuses(&self) -> Vec<Status> {
        self.runs().iter().map(|run| run.status).collect()
    }

    /// Records this result for the oldest pending delivery.
    fn record_attempt(&mut self, attempt: Attempt) {
        let token = self.runs().into_iter().flat_map(|run| run.pending).next().unwrap();
        let (state, origin) =
            (&mut self.world.state, Origin::Schedule { group: DEFAULT_GROUP.into(), name: "job".into() });
        assert!(state.events.outbox.contains(&origin, &token));
        state.schedules.record_attempt(&origin, &token, attempt, self.now).unwrap();
        self.advance(0);
    }

    /// Runs the task of the oldest pending delivery.
    fn deliver(&mut self) -> berth_types::core::id::TaskId {
        let mut admission = self.admission();
        let request = message(&json!({"taskDefinition": "web"}));
        let start = crate::run_task::run(&request, &self.world.state, &mut admission).unwrap();
        self.apply(start.command.unwrap()).unwrap();
        let id = start.tasks[0];
        self.record_attempt(Attempt::Delivered { task_arns: vec![format!("task/default/{id}")] });
        id
    }

    fn exit(&mut self, task: berth_types::core::id::TaskId, code: i32) {
        let container = ContainerObservation {
            name: "web".to_owned(),
            runtime_id: String::new(),
            image_digest: String::new(),
            last_status: ContainerStatus::Stopped,
            exit_code: Some(code),
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        };
        let observed = Observed {
            report_version: 1,
            last_status: TaskStatus::Stopped,
            started_at: Some(self.now),
            containers: vec![container],
            ..Observed::default()
        };
        let instance = self.world.state.task(task).unwrap().instance;
        self.apply(Command::ReportTasks { instance, reports: vec![TaskReport { task, observed }] }).unwrap();
        self.advance(0);
    }

    fn is_stopping(&self, task: berth_types::core::id::TaskId) -> bool {
        self.world.state.task(task).unwrap().desired == DesiredStatus::Stopped
    }
}

#[test]
fn a_failed_task_is_run_again_and_the_last_exit_code_is_recorded() {
    let mut clock = Fixture::with_job(json!({"reruns": 1}));
    clock.advance(59);
    assert_eq!(clock.statuses(), []);
    clock.advance(1);
    let (first_token, task) = (clock.runs()[0].pending.clone(), clock.deliver());
    assert_eq!(clock.statuses(), [Status::Running]);
    clock.exit(task, 2);
    assert_eq!(clock.statuses(), [Status::Waiting]);
    clock.advance(1);
    assert_ne!(clock.runs()[0].pending, first_token, "ECS would return the first task");
    let task = clock.deliver();
    clock.exit(task, 3);
    let run = &clock.runs()[0];
    assert_eq!((run.status, run.exit_code, run.attempts), (Status::Failed, Some(3), 2));
    assert_eq!(run.reason, "Container web exited with code 3.");
}

#[test]
fn a_failed_delivery_sets_the_reason_of_its_run() {
    let mut clock = Fixture::with_job(json!({}));
    for code in ["RESOURCE:MEMORY", "NO_CONTAINER_INSTANCES", "AccessDeniedException", "ClientException"] {
        clock.advance(60);
        clock.record_attempt(Attempt::Retrying { code: code.into(), message: "not yet".into() });
        assert_eq!(clock.runs().pop().unwrap().reason, "Retrying: not yet");
        clock.record_attempt(Attempt::Failed { code: code.into(), message: "no".into() });
    }
    assert_eq!(clock.statuses(), [Status::NoCapacity, Status::NoCapacity, Status::Denied, Status::Failed]);
}

#[test]
fn the_overlap_policy_determines_whether_a_second_run_starts() {
    let rows = [
        ("allow", false, [Status::Running, Status::Starting], [Status::Succeeded, Status::Starting]),
        ("skip", false, [Status::Running, Status::Overlap], [Status::Succeeded, Status::Overlap]),
        ("replace", true, [Status::Running, Status::Waiting], [Status::Replaced, Status::Starting]),
    ];
    for (overlap, is_stopped, before_exit, after_exit) in rows {
        let mut clock = Fixture::with_job(json!({"overlap": overlap, "reruns": 3}));
        clock.advance(60);
        let task = clock.deliver();
        clock.advance(60);
        assert_eq!(
            (clock.is_stopping(task), clock.statuses()),
            (is_stopped, before_exit.to_vec()),
            "{overlap}"
        );
        clock.exit(task, if is_stopped { 143 } else { 0 });
        assert_eq!(clock.statuses(), after_exit, "{overlap}");
    }
}

#[test]
fn a_run_is_stopped_at_its_timeout_and_not_run_again() {
    let mut clock = Fixture::with_job(json!({"timeoutSeconds": 30, "reruns": 3}));
    clock.advance(60);
    let task = clock.deliver();
    clock.advance(29);
    assert!(!clock.is_stopping(task));
    clock.advance(1);
    assert!(clock.is_stopping(task));
    clock.exit(task, 137);
    assert_eq!(clock.statuses(), [Status::TimedOut]);
}

#[test]
fn after_an_outage_only_the_newest_fire_time_runs() {
    let mut clock = Fixture::with_job(json!({}));
    clock.advance(24 * 3_600 + 30);
    let runs: Vec<_> = clock.runs().iter().map(|run| (run.status, run.fire_times)).collect();
    assert_eq!(runs, [(Status::Missed, 24 * 60 - 1), (Status::Starting, 1)]);
}

#[test]
fn fire_times_before_a_restore_are_not_run() {
    let mut clock = Fixture::with_job(json!({}));
    clock.world.state.resume_at(1_000, clock.now.plus(Duration::from_secs(70)));
    clock.advance(120);
    assert_eq!(clock.statuses(), [Status::Missed, Status::Starting]);
}

#[test]
fn the_plan_of_an_earlier_leader_is_rejected() {
    let mut clock = Fixture::with_job(json!({}));
    let earlier =
        plan(&clock.world.state, &key(), clock.now.plus(Duration::from_secs(60))).commands.remove(0);
    clock.advance(60);
    assert!(matches!(clock.apply(earlier), Err(Rejection::Stale { .. })));
    assert_eq!(clock.statuses(), [Status::Starting]);
}

#[test]
fn a_one_time_schedule_runs_within_its_window_and_then_deletes_itself() {
    let mut clock = Fixture::new();
    let scope = clock.world.state.scope().clone();
    let request = json!({
        "Name": "job",
        "ScheduleExpression": "at(2023-11-14T23:15:00)",
        "ScheduleExpressionTimezone": "Europe/Berlin",
        "ActionAfterCompletion": "DELETE",
        "FlexibleTimeWindow": {"Mode": "FLEXIBLE", "MaximumWindowInMinutes": 10},
        "Target": {"Arn": berth_types::sns::topic_arn(&scope, "a"), "RoleArn": scope.role("/", "a")},
    });
    let (state, mut admission) = (clock.world.state.clone(), clock.admission());
    let mut create =
        |changes: Json| validate::create(&message(&with(&request, changes)), &state, &mut admission);
    let rows = [
        (json!({"ScheduleExpression": "cron(0 0 30 2 ? *)"}), "no fire time"),
        (json!({"ScheduleExpressionTimezone": "Berlin"}), "not a valid time zone"),
        (json!({"KmsKeyArn": "arn:aws:kms:us-east-1:1:key/a"}), "not supported"),
        (json!({"Name": "a/b"}), "A name must have"),
        (json!({"GroupName": "other"}), "does not exist"),
    ];
    for (changes, expected) in rows {
        assert!(verdict(create(changes)).contains(expected), "{expected}");
    }
    clock.apply(create(json!({})).unwrap().1.unwrap()).unwrap();
    clock.advance(100);
    let run = clock.runs().remove(0);
    assert_eq!((run.status, run.scheduled_at), (Status::Waiting, clock.now));
    clock.advance(600);
    clock.record_attempt(Attempt::Delivered { task_arns: Vec::new() });
    assert_eq!(clock.statuses(), [Status::Succeeded]);
    assert!(view::job(&key(), &clock.world.state).is_none());
    clock.advance(DELETED_JOB_RETENTION.as_secs());
    assert!(clock.world.state.schedules.is_empty() && clock.world.state.events.outbox.is_empty());
}

#[test]
fn the_history_is_bounded() {
    let mut clock = Fixture::with_job(json!({}));
    for _ in 0..ACTIVE_RUNS + ENDED_RUNS + 5 {
        clock.advance(60);
    }
    let runs = clock.runs();
    assert_eq!(
        (runs.len(), runs.iter().filter(|run| run.is_active()).count()),
        (ACTIVE_RUNS + ENDED_RUNS, ACTIVE_RUNS)
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_fire_time_is_recorded_once(gaps in prop::collection::vec(prop_oneof![0..130_u64, 0..9_000_u64], 1..20)) {
        let mut clock = Fixture::with_job(json!({"overlap": "skip"}));
        for gap in &gaps {
            clock.advance(*gap);
        }
        let mut expected = clock.world.admission().now.plus(Duration::from_secs(60));
        for run in clock.runs() {
            prop_assert_eq!(run.scheduled_at, expected);
            expected = expected.plus(Duration::from_secs(60 * run.fire_times));
        }
        prop_assert!(expected > clock.now && expected.since(clock.now) <= Duration::from_secs(60));
    }
}

#[test]
fn a_paused_job_starts_no_run() {
    let clock = Fixture::with_job(json!({}));
    let later = clock.now.plus(Duration::from_secs(90));
    assert!(!plan(&clock.world.state, &key(), later).commands.is_empty());
    assert!(plan_paused(&clock.world.state, &key(), later).commands.is_empty());
}
