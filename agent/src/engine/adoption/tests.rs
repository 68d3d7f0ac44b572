//! Tests how a restarted agent adopts the containers that it finds.

use berth_types::ecs::task::step::Health;

use super::*;
use crate::definition::Interner;
use crate::runtime::Container;

fn found(task: &str, name: &str, status: Status) -> Container {
    let label = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    Container {
        runtime_id: format!("{task}-{name}"),
        labels: BTreeMap::from([label(label::TASK, task), label(label::CONTAINER_NAME, name)]),
        status,
        exit_code: (status == Status::Exited).then_some(1),
        out_of_memory: false,
        eviction: None,
        health: Health::Unknown,
        started_at_ms: Some(5),
        finished_at_ms: (status == Status::Exited).then_some(9),
        network_bindings: Vec::new(),
        pid: None,
    }
}

#[test]
fn stopped_containers_of_unknown_tasks_are_not_adopted() {
    let tasks = adopt(&DesiredSet::default(), &[], &[found("dead", "a", Status::Exited)], 10);
    assert!(tasks.is_empty());
}

#[test]
fn an_unknown_running_task_becomes_an_orphan_with_all_its_containers() {
    let containers = vec![found("t", "a", Status::Running), found("t", "b", Status::Exited)];
    let tasks = adopt(&DesiredSet::default(), &[], &containers, 10);
    let task = &tasks["t"];
    assert_eq!(task.manifest_status(), ManifestStatus::Orphan);
    let report = task.report();
    let states: Vec<_> =
        report.containers.iter().map(|one| (one.name.as_str(), one.last_status.as_str())).collect();
    assert_eq!(states, [("a", "RUNNING"), ("b", "STOPPED")]);
}

#[test]
fn containers_without_a_task_label_are_ignored() {
    let mut stranger = found("t", "a", Status::Running);
    stranger.labels.clear();
    assert!(adopt(&DesiredSet::default(), &[], &[stranger], 10).is_empty());
}

#[test]
fn a_manifest_task_without_containers_starts_from_scratch() {
    let message = wire::ManifestTask { task_id: "t".to_owned(), desired_status: 1, ..Default::default() };
    let manifest = wire::Manifest { generation: 1, tasks: vec![message], ..Default::default() };
    let set = DesiredSet::from_message(manifest, &Interner::default());
    let tasks = adopt(&set, &[], &[], 10);
    assert_eq!(tasks["t"].manifest_status(), ManifestStatus::InManifest);
    assert!(!tasks["t"].is_admitted());
}
