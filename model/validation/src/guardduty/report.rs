//! Turns an agent's report into a command. Neither the host nor its containers are trusted: the workload comes from the
//! state, text is made printable, and the command has a bounded size.

use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::sensor_status;
use berth_state::command::Command;
use berth_state::ecs::view::fargate::is_fargate_task;
use berth_state::guardduty::view::finding::render;
use berth_state::guardduty::view::is_monitored;
use berth_state::state::State;
use berth_types::core::id::{Ids, InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::task::Task;
use berth_types::guardduty::finding::{Finding, TaskDetails};
use berth_types::guardduty::limits::{
    CONTEXT_MEMBERS, DETECTIONS, NAME_BYTES, PARENTS, RETENTION, SANDBOXED_TASKS, TEXT_BYTES,
};
use berth_types::guardduty::{Action, SensorStatus, criteria, finding_type};

/// The text members of `runtimeDetails.context`. Any other could have a type that the SDKs cannot read.
const CONTEXT: &str = "scriptPath libraryPath socketPath mountSource mountTarget fileSystemType releaseAgentPath \
    runcBinaryPath moduleName filePath scriptVolume";

/// Returns the status to store, or `None` if the sensor is off or starting.
pub fn status(reported: &pb::SensorStatus) -> Option<SensorStatus> {
    let reason = printable(&reported.reason, TEXT_BYTES);
    let failure = match reported.state() {
        sensor_status::State::Unspecified => return None,
        sensor_status::State::Running => None,
        sensor_status::State::Failed => {
            Some(format!("The sensor has failed: {}.", reason.trim_end_matches('.')))
        }
    };
    let sandboxed = reported.sandboxed_task_ids.iter().take(SANDBOXED_TASKS).filter_map(|id| id.parse().ok());
    Some(SensorStatus { failure, lost_events: reported.lost_events, sandboxed: sandboxed.collect() })
}

/// Returns the command that records a sensor's status and detections, or `None` if they would change nothing.
pub fn command(
    instance: InstanceId,
    status: Option<SensorStatus>,
    batch: Option<&pb::Detections>,
    view: &State,
    (now, ids): (Timestamp, &mut Ids),
) -> Option<Command> {
    let (tables, host) = (&view.guardduty, view.instance(instance)?);
    let detector = tables.detector.as_deref()?;
    let batch = batch.filter(|batch| !tables.has_batch(instance, (batch.stream, batch.sequence)));
    let detections = batch.into_iter().flat_map(|batch| &batch.detections).take(DETECTIONS);
    let occurrences = detections.filter_map(|it| occurrence(it, host, view, now, ids.number()));
    let occurrences: Vec<Finding> = occurrences.map(|it| filtered(it, &detector.id, view)).collect();
    if occurrences.is_empty() && tables.sensor_status(instance) == status.as_ref() {
        return None;
    }
    let batch = batch.map(|batch| (batch.stream, batch.sequence));
    Some(Command::on_detector(detector, Action::Report { instance, status, batch, occurrences }))
}

/// Archives an occurrence if an ARCHIVE filter matches it.
pub(super) fn filtered(occurrence: Finding, detector: &str, view: &State) -> Finding {
    let document = render(&occurrence, detector, view);
    let filters = view
        .guardduty
        .filters
        .values()
        .filter(|it| it.archives && criteria::matches(&it.criteria, &document));
    let filter = filters.min_by_key(|filter| filter.rank).map(|filter| filter.name.clone());
    Finding { is_archived: filter.is_some(), filter, ..occurrence }
}

/// A task that the state no longer has cannot be verified. Its finding is attributed to the host, and to no workload.
fn occurrence(
    reported: &pb::Detection,
    host: &ContainerInstance,
    view: &State,
    now: Timestamp,
    id: u128,
) -> Option<Finding> {
    let (severity, _) = finding_type::find(&reported.finding_type)?;
    let severity = if reported.declared.is_empty() { severity } else { finding_type::LOW };
    let task = view.task(reported.task_id.parse::<TaskId>().ok()?);
    let cluster = task.map_or(&host.cluster, |task| &task.cluster);
    if task.is_some_and(|task| task.instance != host.id) || !is_monitored(view, cluster) {
        return None;
    }
    let mut detection = bounded(reported, now);
    if let Some(task) = task {
        attribute(&mut detection, task, view);
    }
    let seen = |unix_ms: i64| Timestamp::from_unix_ms(unix_ms).clamp(now.minus(RETENTION), now);
    Some(Finding {
        service: task.and_then(|task| task.service()).map(|key| key.name),
        task: task.map(|task| task.id),
        tasks: task.iter().map(|task| task.id).collect(),
        details: task.map(|task| TaskDetails {
            definition: task.definition.clone(),
            started_by: task.started_by.as_deref().map(|it| printable(it, NAME_BYTES)),
            is_fargate: is_fargate_task(task),
            created_at: task.created_at,
            started_at: task.observed.started_at.map(|at| at.min(now).max(task.created_at)),
        }),
        instance: host.id,
        host: printable(host.spec.ec2_instance_id(), NAME_BYTES),
        count: reported.count.max(1),
        first_seen_at: seen(reported.first_seen_ms.min(reported.last_seen_ms)),
        last_seen_at: seen(reported.last_seen_ms),
        ..Finding::new(id, cluster.clone(), detection, severity, now)
    })
}

/// Replaces what the agent says about a task with what the state knows.
fn attribute(detection: &mut pb::Detection, task: &Task, view: &State) {
    let definition = view.task_definition(&task.definition);
    let mut containers = definition.into_iter().flat_map(|it| &it.definition.container_definitions);
    match containers.find(|container| container.name() == detection.container) {
        Some(container) => detection.image = printable(container.image(), TEXT_BYTES),
        None => detection.container.clear(),
    }
    detection.group = printable(&task.group, TEXT_BYTES);
    detection.task_id.clear();
    detection.family.clear();
}

fn bounded(reported: &pb::Detection, now: Timestamp) -> pb::Detection {
    let (text, name) = (|it: &str| printable(it, TEXT_BYTES), |it: &str| printable(it, NAME_BYTES));
    let relative = |it: &pb::DetectedProcess| pb::DetectedProcess {
        name: name(&it.name),
        executable_path: text(&it.executable_path),
        executable_sha256: String::new(),
        pwd: String::new(),
        started_at_ms: it.started_at_ms.min(now.unix_ms()),
        ..*it
    };
    let process = |it: &pb::DetectedProcess| pb::DetectedProcess {
        executable_sha256: name(&it.executable_sha256),
        pwd: text(&it.pwd),
        ..relative(it)
    };
    let context =
        CONTEXT.split_whitespace().filter_map(|key| Some((key.to_owned(), text(reported.context.get(key)?))));
    // Only numbers can be copied from `reported`, so a new text field does not compile until it is bounded here.
    pb::Detection {
        finding_type: name(&reported.finding_type),
        task_id: name(&reported.task_id),
        container: text(&reported.container),
        runtime_id: name(&reported.runtime_id),
        family: text(&reported.family),
        group: String::new(),
        image: text(&reported.image),
        process: reported.process.as_ref().map(process),
        lineage: reported.lineage.iter().take(PARENTS).map(relative).collect(),
        principal: text(&reported.principal),
        session_id: name(&reported.session_id),
        context: context.take(CONTEXT_MEMBERS).collect(),
        modified_at_ms: reported.modified_at_ms.min(now.unix_ms()),
        target_process: reported.target_process.as_ref().map(relative),
        declared: text(&reported.declared),
        remote_address: reported
            .remote_address
            .parse()
            .map(|it: core::net::IpAddr| it.to_string())
            .unwrap_or_default(),
        ..*reported
    }
}

/// Escapes the characters that control a terminal, break a line or reorder text, and truncates the result.
fn printable(text: &str, most_bytes: usize) -> String {
    let mut result = String::new();
    for char in text.chars() {
        let is_invisible = matches!(char, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}');
        if char.is_control() || is_invisible {
            result.extend(char.escape_unicode());
        } else {
            result.push(char);
        }
        if result.len() > most_bytes {
            result.truncate(result.floor_char_boundary(most_bytes - '…'.len_utf8()));
            result.push('…');
            break;
        }
    }
    result
}
