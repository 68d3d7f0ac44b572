//! Renders a finding as GuardDuty's JSON, for the API, for events and for criteria.

use berth_proto::agent::v1::detection::Origin;
use berth_proto::agent::v1::{DetectedProcess, Detection};
use berth_types::core::arn::{fnv128, uuid};
use berth_types::guardduty::finding::Finding;
use berth_types::guardduty::{detector_arn, finding_type};
use serde_json::{Value, json};

use super::{seconds, time_text, without_blanks};
use crate::state::State;

/// Renders a finding of the detector with this id. Only the tags and the cluster's status are current values.
pub fn render(finding: &Finding, detector: &str, view: &State) -> Value {
    let scope = view.scope();
    let mut document = json!({
        "schemaVersion": "2.0", "accountId": scope.account, "region": scope.region, "partition": scope.partition,
        "id": finding.id, "arn": format!("{}/finding/{}", detector_arn(scope, detector), finding.id),
        "type": finding.detection.finding_type, "severity": finding.severity,
        "title": title(finding), "description": description(finding),
        "createdAt": time_text(finding.created_at), "updatedAt": time_text(finding.updated_at),
    });
    document["resource"] = resource(finding, view);
    document["service"] = json!({
        "serviceName": "guardduty", "featureName": "RuntimeMonitoring", "detectorId": detector,
        "resourceRole": "TARGET", "archived": finding.is_archived, "userFeedback": finding.feedback,
        // The SDKs have 32 bits for it.
        "count": i32::try_from(finding.count).unwrap_or(i32::MAX),
        "eventFirstSeen": time_text(finding.first_seen_at), "eventLastSeen": time_text(finding.last_seen_at),
    });
    document["service"]["additionalInfo"] = additional_info(finding);
    document["service"]["runtimeDetails"] = runtime_details(finding);
    document["service"]["action"] = action(&finding.detection);
    without_blanks(document)
}

/// The title has only names from the state, and no text that a container or a host can choose.
fn title(finding: &Finding) -> String {
    let container = match finding.detection.container.as_str() {
        "" => "A container".to_owned(),
        name => format!("Container {name}"),
    };
    let subject = match (&finding.service, &finding.details) {
        (Some(service), _) => format!("{container} of service {service}"),
        (None, Some(details)) => format!("{container} of a {} task", details.definition.family),
        (None, None) if finding.is_sample() => "[SAMPLE] A container".to_owned(),
        (None, None) => "A container of an unknown task".to_owned(),
    };
    let action = finding_type::find(&finding.detection.finding_type).map_or("behaved unusually", |it| it.1);
    format!("{subject} {action}.")
}

fn description(finding: &Finding) -> String {
    let (detection, mut sentences) = (&*finding.detection, Vec::new());
    let name = |it: &DetectedProcess| {
        if it.executable_path.is_empty() { it.name.clone() } else { it.executable_path.clone() }
    };
    sentences.extend(detection.process.as_ref().map(|process| format!("Program: {}.", name(process))));
    for (label, key) in [("Script", "scriptPath"), ("Library", "libraryPath")] {
        sentences.extend(detection.context.get(key).map(|path| format!("{label}: {path}.")));
    }
    if !detection.lineage.is_empty() {
        sentences
            .push(format!("Parents: {}.", detection.lineage.iter().map(name).collect::<Vec<_>>().join(", ")));
    }
    sentences.extend(finding.details.as_ref().map(|it| format!("Task definition: {}.", it.definition)));
    sentences.push(format!("Host: {}.", finding.host));
    if !detection.principal.is_empty() {
        sentences.push(format!("It came from an exec session of {}.", detection.principal));
    }
    if !detection.declared.is_empty() {
        sentences.push(detection.declared.clone());
    }
    if finding.is_overflow {
        sentences.push(
            "The container has many similar findings, so this one counts all further programs.".to_owned(),
        );
    }
    sentences.join(" ")
}

fn resource(finding: &Finding, view: &State) -> Value {
    let (detection, details, scope) = (&*finding.detection, finding.details.as_ref(), view.scope());
    let tag = |key: &str, value: &str| json!({"key": key, "value": value});
    let cluster = view.active_cluster(&finding.cluster);
    let cluster_tags = cluster.into_iter().flat_map(|it| &it.spec.tags).map(|it| tag(it.key(), it.value()));
    let task = finding.task.and_then(|id| view.task(id));
    let task_tags = task.into_iter().flat_map(|it| &it.tags).map(|it| tag(&it.key, &it.value));
    let container = json!({
        "name": detection.container, "id": detection.runtime_id, "image": detection.image,
        "containerRuntime": "docker", "securityContext": {"privileged": detection.privileged},
    });
    let task = json!({
        "arn": finding.task.map(|id| scope.task(&finding.cluster, id)),
        "definitionArn": details.map(|it| scope.task_definition(&it.definition)),
        "startedBy": details.and_then(|it| it.started_by.clone()),
        "launchType": details.map(|it| if it.is_fargate { "FARGATE" } else { "EC2" }),
        "createdAt": details.map(|it| seconds(it.created_at)),
        "startedAt": details.and_then(|it| it.started_at).map(seconds),
        "group": detection.group, "tags": task_tags.collect::<Value>(), "containers": [container],
    });
    let status = if cluster.is_some() { "ACTIVE" } else { "INACTIVE" };
    json!({
        "resourceType": "ECSCluster",
        "containerDetails": container,
        "ecsClusterDetails": {
            "name": finding.cluster.as_str(), "arn": scope.cluster(&finding.cluster), "status": status,
            "tags": cluster_tags.collect::<Value>(), "taskDetails": task,
        },
    })
}

/// Berth's own facts. As on AWS, they are both members, for rules and criteria, and JSON in `value`, for the SDKs.
fn additional_info(finding: &Finding) -> Value {
    let detection = &*finding.detection;
    let origin = Some(detection.origin()).filter(|origin| *origin != Origin::Unspecified);
    let reported = || format!("{}:{}", detection.family, detection.revision);
    let mut info = without_blanks(json!({
        "service": finding.service.as_ref().map(ToString::to_string),
        "taskDefinition": finding.details.as_ref().map(|it| it.definition.to_string()),
        "reportedTask": detection.task_id,
        "reportedTaskDefinition": (!detection.family.is_empty()).then(reported),
        "host": finding.host,
        "containerInstance": (!finding.is_sample()).then(|| finding.instance.to_string()),
        "origin": origin.map(|origin| origin.as_str_name().trim_start_matches("ORIGIN_")),
        "principal": detection.principal, "sessionId": detection.session_id, "declared": detection.declared,
        "affectedTasks": finding.task.map(|_| finding.tasks.len()),
        "filter": finding.filter,
        "sample": finding.is_sample().then_some(true),
    }));
    info["value"] = info.to_string().into();
    info["type"] = "default".into();
    info
}

fn runtime_details(finding: &Finding) -> Value {
    let detection = &*finding.detection;
    let time = |unix_ms: i64| (unix_ms > 0).then_some(unix_ms / 1_000);
    let id = |it: &DetectedProcess| {
        uuid(fnv128(format!("{}/{}/{}", it.pid, it.started_at_ms, finding.instance).as_bytes()))
    };
    // A container can choose a user id that does not fit the SDKs' signed numbers, and they would reject the response.
    let render = |it: &DetectedProcess, parent: Option<&DetectedProcess>| {
        json!({
            "name": it.name, "executablePath": it.executable_path, "executableSha256": it.executable_sha256,
            "pid": it.pid.cast_signed(), "namespacePid": it.namespace_pid.cast_signed(),
            "userId": it.user_id.cast_signed(), "euid": it.euid.cast_signed(),
            "pwd": it.pwd, "startTime": time(it.started_at_ms), "uuid": id(it), "parentUuid": parent.map(id),
        })
    };
    let lineage = &detection.lineage;
    let mut process = detection.process.as_ref().map(|it| render(it, lineage.first())).unwrap_or_default();
    process["lineage"] =
        lineage.iter().enumerate().map(|(index, it)| render(it, lineage.get(index + 1))).collect();
    let mut context = json!(detection.context);
    if let Some(volume) =
        context.as_object_mut().and_then(|it| it.remove(berth_types::guardduty::finding::SCRIPT_VOLUME))
    {
        context["mountTarget"] = volume;
    }
    context["modifiedAt"] = time(detection.modified_at_ms).into();
    // The sensor knows only the number that the system call named.
    context["targetProcess"] = detection
        .target_process
        .as_ref()
        .map(|it| json!({"namespacePid": it.namespace_pid.cast_signed()}))
        .unwrap_or_default();
    json!({"process": process, "context": context})
}

fn action(detection: &Detection) -> Value {
    let Ok(address) = detection.remote_address.parse::<core::net::IpAddr>() else { return Value::Null };
    let address = address.to_canonical();
    let family = if address.is_ipv4() { "ipAddressV4" } else { "ipAddressV6" };
    json!({
        "actionType": "NETWORK_CONNECTION",
        "networkConnectionAction": {
            "blocked": false, "connectionDirection": "UNKNOWN", "remoteIpDetails": {family: address.to_string()},
            "remotePortDetails": {"port": detection.remote_port.cast_signed()},
        },
    })
}
