//! Tests of findings and coverage, from an agent's report to the events.

use berth_planners::guardduty as plan;
use berth_proto::agent::v1::{DetectedProcess, Detection, Detections};
use berth_proto::ecs::v1 as ecs;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine};
use berth_state::guardduty::view;
use berth_types::core::id::{Ids, InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::events::inbox::EventPayload;
use berth_types::events::target::{Destination, Target};
use berth_types::events::{self, DEFAULT_BUS, RuleKey, RuleSpec, RuleTarget};
use berth_types::guardduty::detector::{AGENT_MANAGEMENT, Detector, Feature, RUNTIME_MONITORING, Settings};
use berth_types::guardduty::{Action, SensorStatus};
use serde_json::{Value, json};

use crate::guardduty::report;

mod coverage;
mod findings;

const HOST: InstanceId = InstanceId::new(1);
const NEW_BINARY: &str = "Execution:Runtime/NewBinaryExecuted";

/// Returns a monitored region with a rule, and a host that runs task 1 of the service `shop`.
fn monitored() -> Machine {
    let mut machine = Machine::new();
    machine.register(fixture::instance(1, "a", 1 << 20, 1 << 20));
    let web = define(&mut machine, "web");
    let service = fixture::service("shop", 1, &web.key);
    machine.create(&service);
    machine.start(vec![fixture::service_task(1, 1, &web, &service, service.deployments[0].id)]);
    act(
        &mut machine,
        Action::CreateDetector(Detector { is_enabled: true, frequency_minutes: 15, ..Detector::default() }),
    );
    configure(&mut machine, true, true);
    let (key, pattern) =
        (RuleKey::new(DEFAULT_BUS, "r"), Some(json!({"source": ["aws.guardduty"]}).to_string()));
    let spec =
        RuleSpec { kinds: 0, pattern, schedule: None, is_enabled: true, description: None, role_arn: None };
    machine.must_apply(events::Command::PutRule { key: key.clone(), spec, tags: Default::default() }.into());
    let target =
        RuleTarget { spec: Wire::default(), target: Target::plain(Destination::Topic("t".into())).into() };
    machine
        .must_apply(events::Command::PutTargets { key, targets: [("t".to_owned(), target)].into() }.into());
    machine
}

fn define(machine: &mut Machine, family: &str) -> TaskDefinition {
    let app = ecs::ContainerDefinition {
        name: Some("app".into()),
        image: Some(format!("{family}:7")),
        ..Default::default()
    };
    let definition =
        Wire::new(ecs::TaskDefinition { container_definitions: vec![app], ..Default::default() });
    let definition = TaskDefinition { definition, ..fixture::definition(family, 1, 1, 1) };
    machine.define(&definition);
    definition
}

fn act(machine: &mut Machine, action: Action) {
    machine.must_apply(Command::on_detector(&Detector::default(), action));
}

fn configure(machine: &mut Machine, is_enabled: bool, is_managed: bool) {
    let feature =
        Feature { is_enabled, parts: vec![(AGENT_MANAGEMENT[0].into(), is_managed)], ..Feature::default() };
    let features = [(RUNTIME_MONITORING.to_owned(), feature)].into();
    act(machine, Action::UpdateDetector(Settings { is_enabled: None, frequency_minutes: None, features }));
}

fn process(path: &str) -> DetectedProcess {
    DetectedProcess { executable_path: path.to_owned(), ..Default::default() }
}

fn ran(task: u128, path: &str) -> Detection {
    Detection {
        finding_type: NEW_BINARY.to_owned(),
        task_id: TaskId::new(task).to_string(),
        container: "app".to_owned(),
        count: 1,
        process: Some(process(path)),
        ..Default::default()
    }
}

/// Returns the command for the next batch of a host whose sensor is running.
fn batch(machine: &Machine, host: InstanceId, detections: Vec<Detection>) -> Option<Command> {
    let batch = Detections { stream: 1, sequence: machine.revision, detections };
    let mut ids = Ids::from_seed(machine.revision.into());
    report::command(
        host,
        Some(SensorStatus::default()),
        Some(&batch),
        &machine.state,
        (machine.now, &mut ids),
    )
}

fn detect(machine: &mut Machine, detection: Detection) {
    if let Some(command) = batch(machine, HOST, vec![detection]) {
        machine.must_apply(command);
    }
}

fn rendered(machine: &Machine) -> Vec<Value> {
    machine.state.guardduty.findings().map(|it| view::finding::render(it, "d", &machine.state)).collect()
}

/// Lets time pass, runs the planner, and takes the events: a finding's count, or a coverage status with its issue.
fn events_after(machine: &mut Machine, seconds: u64) -> Vec<String> {
    machine.now = machine.now.plus(std::time::Duration::from_secs(seconds));
    let mut due = plan::plan(&machine.state, machine.now);
    due.merge(plan::expire(&machine.state, machine.now));
    for command in due.commands {
        machine.must_apply(command);
    }
    assert!(plan::plan(&machine.state, machine.now).has_no_commands());
    let summary = |fact: &EventPayload| match fact {
        EventPayload::Finding { finding, .. } => finding.count.to_string(),
        EventPayload::Coverage { detail, .. } => {
            let detail: Value = serde_json::from_str(detail).unwrap();
            ["currentStatus", "issue"].map(|name| detail[name].as_str().unwrap()).join(" ").trim().to_owned()
        }
        other => panic!("{other:?}"),
    };
    let inbox = std::mem::take(&mut machine.state.events.inbox);
    inbox.entries().values().map(|entry| summary(&entry.fact)).collect()
}
