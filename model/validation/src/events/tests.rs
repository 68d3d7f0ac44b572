//! Tests of the event pipeline: from a state change to the inbox, and from there through the outbox.

use std::sync::Arc;

use berth_proto::events::v1 as pb;
use berth_state::command;
use berth_state::events::view;
use berth_state::fixture::{self, Machine, START};
use berth_types::core::id::InstanceId;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::AdvanceService;
use berth_types::ecs::service::{Rollout, ServiceAction};
use berth_types::events::inbox::{CustomEvent, EventPayload, started_by};
use berth_types::events::limits::{CHAIN_TASKS, INBOX_BYTES, LOOP_DELIVERIES, OUTBOX_BYTES};
use berth_types::events::outbox::{Attempt, Delivery, DeliveryError, Origin, Outbox};
use berth_types::events::pattern::Pattern;
use berth_types::events::target::{Destination, Retry, Target};
use berth_types::events::{
    AttemptResult, Command, DEFAULT_BUS, RoutedEvent, RuleKey, RuleSpec, RuleTarget, Tables,
};
use berth_types::host;
use serde_json::{Value, json};

fn key() -> RuleKey {
    RuleKey::new(DEFAULT_BUS, "r")
}

fn target(destination: Destination) -> command::Command {
    let spec = Wire::new(pb::Target { arn: Some(destination.arn().to_owned()), ..Default::default() });
    let targets =
        [("t".to_owned(), RuleTarget { spec, target: Arc::new(Target::plain(destination)) })].into();
    Command::PutTargets { key: key(), targets }.into()
}

/// Returns a state machine with a cluster, one container instance, and the rule `r` with the target `t`.
fn machine_with_rule(pattern: &Value, destination: Destination) -> Machine {
    let mut machine = Machine::new();
    machine.register(fixture::instance(1, "a", 1 << 20, 1 << 20));
    machine.define(&fixture::definition("web", 1, 1, 1));
    let spec = RuleSpec {
        kinds: Pattern::parse(&pattern.to_string()).unwrap().kinds(),
        pattern: Some(pattern.to_string()),
        schedule: None,
        is_enabled: true,
        description: None,
        role_arn: None,
    };
    machine.must_apply(Command::PutRule { key: key(), spec, tags: Default::default() }.into());
    machine.must_apply(target(destination));
    machine
}

fn topic() -> Destination {
    Destination::Topic("first".into())
}

fn task(machine: &mut Machine, number: u128, started_by: Option<String>) -> berth_types::core::id::TaskId {
    let mut task = fixture::task(number, 1, &fixture::definition("web", 1, 1, 1), "g");
    task.started_by = started_by.map(Arc::from);
    let id = task.id;
    machine.start(vec![task]);
    id
}

fn names(machine: &Machine) -> Vec<String> {
    let name = |fact: &EventPayload| match fact {
        EventPayload::Task(task) => task.shown_status().as_str().to_owned(),
        EventPayload::Instance { name, .. } | EventPayload::Action { name, .. } => name.clone(),
        EventPayload::Deployment { rollout, .. } => format!("{rollout:?}"),
        other => panic!("{other:?}"),
    };
    machine.state.events.inbox.entries().values().map(|entry| name(&entry.fact)).collect()
}

/// Returns the `Route` command that would be proposed if every event waiting to be routed matched the test's
/// EventBridge rule.
fn route(machine: &Machine) -> command::Command {
    let entries = machine.state.events.inbox.entries();
    let routed = |position: &_| RoutedEvent {
        position: *position,
        text: Some("{}".into()),
        rules: vec!["r".into()],
        undecided: Vec::new(),
    };
    Command::Route { events: entries.keys().map(routed).collect(), through: entries.get_max().unwrap().0 }
        .into()
}

fn status(machine: &Machine) -> pb::DeliveryStatus {
    view::deliveries(&key(), [&"t".to_owned()], &machine.state)
}

fn custom(bytes: usize, is_forwarded: bool) -> command::Command {
    Command::PutEvents(vec![CustomEvent {
        bus: DEFAULT_BUS.into(),
        text: "x".repeat(bytes).into(),
        is_forwarded,
        hops: 0,
    }])
    .into()
}

#[test]
fn each_change_of_a_task_is_recorded_once_and_only_if_a_rule_could_match() {
    for (source, expected) in
        [("aws.ecs", &["PENDING", "RUNNING", "STOPPED"][..]), ("aws.ecr", &[]), ("shop", &[])]
    {
        let mut machine = machine_with_rule(&json!({"source": [source]}), topic());
        let id = task(&mut machine, 1, None);
        machine.run(id);
        machine.run(id);
        machine.end(id);
        assert_eq!(names(&machine), expected);
    }
}

#[test]
fn a_lost_host_differs_from_a_stopped_agent() {
    let mut machine = machine_with_rule(&json!({"source": ["aws.ecs"]}), topic());
    let id = InstanceId::new(1);
    machine.must_apply(command::Command::EndAgent(id));
    for connected in [false, false, true] {
        machine.must_apply(command::Command::SetInstanceConnected { id, connected });
    }
    machine.must_apply(command::Command::DeregisterInstance { id, force: false });
    assert_eq!(names(&machine), ["AGENT_STOPPED", "LOST", "RECONNECTED", "DEREGISTERED"]);
}

#[test]
fn deployments_and_service_actions_are_recorded() {
    let mut machine = machine_with_rule(&json!({"source": ["aws.ecs"]}), topic());
    let service = fixture::service("web", 1, &fixture::definition("web", 1, 1, 1).key);
    machine.create(&service);
    let advance = AdvanceService {
        key: service.key.clone(),
        generation: machine.state.service(&service.key).unwrap().generation,
        rollouts: vec![(service.deployments[0].id, Rollout::Failed, "breaker".into())],
        ended: Vec::new(),
        steady: false,
        retire: false,
        events: vec![
            // A service event as plain text, which is how Raft log entries store it below the feature level
            // `ACTION_LEVEL`.
            "(service web) is unable to consistently start tasks successfully.".to_owned().into(),
            "other".to_owned().into(),
            ServiceAction::SteadyState.with("any wording".to_owned()),
        ],
        desired_count: None,
        steps: Vec::new(),
    };
    let advance = command::Command::AdvanceService(advance);
    assert_eq!((advance.level(), advance.clone().at_level(17).level()), (18, 0));
    machine.must_apply(advance);
    assert_eq!(
        names(&machine),
        ["InProgress", "Failed", "SERVICE_STEADY_STATE", "SERVICE_TASK_START_IMPAIRED"]
    );
}

#[test]
fn repeated_commands_are_idempotent_and_removal_leaves_no_state() {
    let mut machine = machine_with_rule(&json!({"source": ["aws.ecs"]}), topic());
    task(&mut machine, 1, None);
    let (routing, origin) = (route(&machine), key().origin("t"));
    task(&mut machine, 2, None);
    machine.must_apply(routing.clone());
    machine.must_apply(routing);
    assert_eq!((status(&machine).pending(), names(&machine).len()), (1, 1));

    let (slot, delivery) = machine.state.events.outbox.queues()[&origin].pending.get_min().unwrap().clone();
    let attempt = Attempt::Retry(DeliveryError::new("HTTP503", "busy"), START.plus(Retry::backoff(1)));
    let settle = Command::Settle(vec![AttemptResult {
        origin: origin.clone(),
        slot,
        token: delivery.token.clone(),
        attempt,
    }]);
    machine.must_apply(settle.clone().into());
    machine.now = START.plus(std::time::Duration::from_secs(1));
    let before = machine.state.events.clone();
    let stored = berth_types::core::messagepack::to_vec(&before);
    assert_eq!(berth_types::core::messagepack::from_slice::<Tables>(&stored).unwrap(), before);
    machine.must_apply(settle.into());
    assert_eq!(machine.state.events, before);
    assert_eq!((status(&machine).last_error_code(), status(&machine).is_failing()), ("HTTP503", true));

    machine.must_apply(target(Destination::Topic("second".into())));
    assert!(machine.apply(Command::DeleteRule(key()).into()).is_err());
    machine.must_apply(Command::RemoveTargets { key: key(), ids: vec!["t".into()] }.into());
    machine.must_apply(Command::DeleteRule(key()).into());
    machine.must_apply(route(&machine));
    assert_eq!(machine.state.events, Tables::default());
    let history = machine.state.history().filter(|it| it.kind == "rule").map(|it| it.message.as_str());
    let expected = [
        "rule r failed to deliver to its target t and will retry: HTTP503: busy",
        "rule r had its target t replaced. It was first",
        "rule r had its target t removed, with 1 pending deliveries. It was second",
    ];
    assert_eq!(Vec::from_iter(history), expected);
}

#[test]
fn loops_between_rules_and_tasks_or_buses_end() {
    let run = Destination::Task { cluster: String::new(), parameters: String::new() };
    let mut machine = machine_with_rule(&json!({"source": ["aws.ecs"]}), run);
    task(&mut machine, 1, Some(started_by("other", CHAIN_TASKS - 1)));
    machine.must_apply(route(&machine));
    assert_eq!((status(&machine).dropped(), status(&machine).last_error_code()), (1, "LoopDetected"));
    for number in 0..=LOOP_DELIVERIES {
        task(&mut machine, u128::from(number) + 10, Some(started_by("r", 0)));
    }
    task(&mut machine, 2, Some(started_by("other", 0)));
    machine.must_apply(route(&machine));
    assert_eq!((status(&machine).dropped(), status(&machine).pending()), (2, i64::from(LOOP_DELIVERIES) + 1));
    assert!(machine.state.events.outbox.queues()[&key().origin("t")].pending.values().all(|it| it.hops == 1));

    let mut machine = machine_with_rule(&json!({"source": ["shop"]}), Destination::Bus(String::new()));
    machine.must_apply(custom(1, false));
    machine.must_apply(custom(1, true));
    machine.must_apply(route(&machine));
    assert_eq!((status(&machine).pending(), status(&machine).dropped()), (1, 1));
}

#[test]
fn custom_events_are_throttled_without_displacing_berths_own() {
    let mut machine = machine_with_rule(&json!({"source": ["aws.ecs"]}), topic());
    let accepted = (0..100).take_while(|_| machine.apply(custom(INBOX_BYTES / 8, false)).is_ok()).count();
    task(&mut machine, 1, None);
    assert_eq!((accepted, machine.state.events.inbox.entries().len()), (7, 8));
}

#[test]
fn stuck_targets_cannot_fill_the_outbox() {
    let (mut outbox, target) = (Outbox::default(), Arc::new(Target::plain(topic())));
    let delivery = Delivery::new(String::new(), target, "x".repeat(64 << 10).into(), START);
    let origin = |number: usize| Origin::Subscription(number.to_string());
    for number in (0..100).cycle().take(3_000) {
        drop(outbox.enqueue(&origin(number), delivery.clone(), START));
    }
    let pending: usize = (0..100).map(|number| outbox.pending(&origin(number))).sum();
    let dropped: u64 = outbox.statuses().values().map(|it| it.dropped).sum();
    assert!(
        pending * (64 << 10) < OUTBOX_BYTES && dropped > 0 && pending as u64 + dropped == 3_000,
        "{pending}"
    );
    assert_eq!(outbox.enqueue(&origin(100), delivery, START), Ok(()));
}

#[test]
fn a_key_rotation_reaches_the_credentials_of_connections() {
    let mut machine = Machine::new();
    let connection = berth_types::events::Connection {
        name: "c".into(),
        id: String::new(),
        generation: 1,
        description: None,
        authorization_type: "BASIC".into(),
        public: Wire::new(pb::ConnectionAuthParameters::default()),
        sealed: b"old".to_vec(),
        created_at: START,
        updated_at: START,
    };
    machine.must_apply(Command::PutConnection(Box::new(connection)).into());
    let record =
        berth_state::host::view::sealed_values(&machine.state, &machine.state).next().unwrap().record;
    let resealed = host::ResealedValue { record, old_prefix: b"old".to_vec(), sealed: b"new".to_vec() };
    machine.must_apply(command::Command::Host(Box::new(host::Command::Reseal(vec![resealed]))));
    assert_eq!(machine.state.events.connections["c"].sealed, b"new");
}
