//! Measures the memory that a running task takes in the state.
//!
//! This test is alone in its binary, because it measures the resident memory of the whole process.

use std::time::Duration;

use berth_state::command::{Command, Envelope};
use berth_state::fixture;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health, Observed, TaskStatus};

const SERVICES: usize = 20;
const TASKS_PER_SERVICE: usize = 1_000;
const INSTANCES: usize = 200;

/// The memory budget per task, in bytes. It covers only the replicated state, not the other memory that the leader uses
/// for each task.
const BYTES_PER_TASK: usize = 1_536;

/// Returns the resident memory of this process, in bytes.
fn resident_bytes() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("/proc/self/statm is readable on Linux");
    let pages = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<usize>().ok())
        .expect("the second field of statm is a page count");
    pages * 4_096
}

/// Applies a command after encoding and decoding it, so that it shares no allocations, like a command read from the
/// Raft log.
fn apply(state: &mut Installation, command: Command) {
    let envelope = Envelope { command, issued_at: fixture::START, traceparent: None };
    let bytes = envelope.encode();
    drop(envelope);
    let envelope = Envelope::decode(&bytes).expect("the envelope was just encoded");
    let revision = state.revision() + 1;
    let applied = state.apply(revision, &envelope);
    assert!(applied.reply.is_ok(), "{:?}", applied.reply);
}

fn observed(number: usize) -> Observed {
    let at = |ms| Some(Timestamp::from_unix_ms(fixture::START.unix_ms()).plus(Duration::from_millis(ms)));
    Observed {
        report_version: 3,
        last_status: TaskStatus::Running,
        containers: vec![ContainerObservation {
            name: "app".into(),
            runtime_id: format!("{number:064x}"),
            image_digest: format!("sha256:{}", "ab".repeat(32)),
            last_status: ContainerStatus::Running,
            exit_code: None,
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        }],
        pull_started_at: at(10),
        pull_stopped_at: at(20),
        started_at: at(30),
        ..Observed::default()
    }
}

#[test]
fn a_running_task_costs_little_memory() {
    let mut state = Installation::default();
    apply(&mut state, Command::CreateCluster(fixture::cluster()));
    for number in 0..INSTANCES {
        let id = u128::try_from(number).expect("the number fits in u128") + 1;
        let mut instance = fixture::instance(id, "a", 1_000_000, 1_000_000);
        instance.id = berth_types::core::id::InstanceId::new(id);
        apply(&mut state, Command::RegisterInstance(Box::new(instance)));
    }
    let definition = fixture::definition("web", 1, 10, 10);
    apply(&mut state, Command::RegisterTaskDefinition(Box::new(definition.clone())));
    let services: Vec<_> = (0..SERVICES)
        .map(|number| fixture::service(&format!("service-{number}"), 1_000, &definition.key))
        .collect();
    for service in &services {
        apply(&mut state, Command::CreateService(Box::new(service.clone())));
    }
    let before = resident_bytes();
    for (number, service) in services.iter().enumerate() {
        for place in 0..TASKS_PER_SERVICE {
            let id = number * TASKS_PER_SERVICE + place;
            let on = u128::try_from(id % INSTANCES).expect("the number fits in u128") + 1;
            let spread = u128::try_from(id)
                .expect("the number fits in u128")
                .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            let deployment = service.deployments[0].id;
            let task = fixture::service_task(spread, on, &definition, service, deployment);
            let (task_id, instance) = (task.id, task.instance);
            let key = service.key.clone();
            let generation = state.service(&key).expect("the service was created above").generation;
            let start =
                berth_types::ecs::command::StartTasks { service: Some((key, generation)), tasks: vec![task] };
            apply(&mut state, Command::StartTasks(start));
            let reports = vec![TaskReport { task: task_id, observed: observed(id) }];
            apply(&mut state, Command::ReportTasks { instance, reports });
        }
    }
    let tasks = SERVICES * TASKS_PER_SERVICE;
    assert_eq!(state.task_count(), tasks);
    let each = resident_bytes().saturating_sub(before) / tasks;
    assert!(each <= BYTES_PER_TASK, "a task costs {each} bytes, {BYTES_PER_TASK} are allowed");
    let bytes = state.encode_snapshot();
    drop(state);
    let read = Installation::decode_snapshot(&bytes).expect("the snapshot was written by this build");
    assert_eq!(read.task_count(), tasks);
}
