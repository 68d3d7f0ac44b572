//! Findings, coverage and quarantined tasks. Names and paths come from containers, so every value passes through
//! [`text`].

use berth_proto::admin::v1::QuarantinedTask;
use serde_json::Value;

use crate::details::Details;
use crate::table::Visibility::{Always, IfRoom};
use crate::table::{Cell, Table, Tone};
use crate::{terminal, time};

/// Returns a value as one line without control characters.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => terminal::one_line(text),
        other => terminal::one_line(&other.to_string()),
    }
}

pub(crate) fn table(findings: &[Value], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("ID", Always),
        ("SEVERITY", Always),
        ("TYPE", Always),
        ("CLUSTER", IfRoom(2)),
        ("GROUP", Always),
        ("COUNT", IfRoom(3)),
        ("LAST SEEN", IfRoom(1)),
        ("PROGRAM", Always),
    ]);
    for finding in findings {
        let (cluster, service) = (&finding["resource"]["ecsClusterDetails"], &finding["service"]);
        let (severity, tone) = severity(finding);
        let seen = text(&service["eventLastSeen"]).parse::<prost_types::Timestamp>().ok();
        table.row([
            text(&finding["id"]).chars().take(12).collect::<String>().into(),
            Cell::with_tone(severity, tone),
            last_part(&finding["type"]).into(),
            text(&cluster["name"]).into(),
            text(&cluster["taskDetails"]["group"]).into(),
            text(&service["count"]).into(),
            time::age(seen.as_ref(), now_unix_ms).into(),
            text(
                service
                    .pointer("/runtimeDetails/context/scriptPath")
                    .unwrap_or_else(|| &service["runtimeDetails"]["process"]["executablePath"]),
            )
            .into(),
        ]);
    }
    table
}

pub(crate) fn details(finding: &Value) -> Details {
    let (cluster, service) = (&finding["resource"]["ecsClusterDetails"], &finding["service"]);
    let (container, process) =
        (&finding["resource"]["containerDetails"], &service["runtimeDetails"]["process"]);
    let more: Value = serde_json::from_str(service["additionalInfo"]["value"].as_str().unwrap_or_default())
        .unwrap_or_default();
    let connection = &service["action"]["networkConnectionAction"];
    let mut details = Details::new();
    details.field("ID", text(&finding["id"])).field("Severity", severity(finding).0);
    for (label, value) in [
        ("Type", &finding["type"]),
        ("Title", &finding["title"]),
        ("Description", &finding["description"]),
        ("Count", &service["count"]),
        ("First seen", &service["eventFirstSeen"]),
        ("Last seen", &service["eventLastSeen"]),
        ("Archived", &service["archived"]),
        ("Filter", &more["filter"]),
        ("Cluster", &cluster["name"]),
        ("Service", &more["service"]),
        ("Task definition", &more["taskDefinition"]),
        ("Affected tasks", &more["affectedTasks"]),
        ("Latest task", &Value::from(last_part(&cluster["taskDetails"]["arn"]))),
        ("Host", &more["host"]),
        ("Container", &container["name"]),
        ("Container ID", &container["id"]),
        ("Image", &container["image"]),
        ("Origin", &more["origin"]),
        ("Principal", &more["principal"]),
        ("Session", &more["sessionId"]),
        ("SHA-256", &process["executableSha256"]),
        ("Remote address", &connection["remoteIpDetails"]["ipAddressV4"]),
        ("Remote address", &connection["remoteIpDetails"]["ipAddressV6"]),
        ("Remote port", &connection["remotePortDetails"]["port"]),
        ("Target PID", &service["runtimeDetails"]["context"]["targetProcess"]["namespacePid"]),
    ] {
        details.field(label, text(value));
    }
    let mut processes =
        Table::new(&[("PID", Always), ("USER", Always), ("NAME", Always), ("PROGRAM", Always)]);
    for one in std::iter::once(process).chain(process["lineage"].as_array().into_iter().flatten()) {
        processes
            .row(["namespacePid", "euid", "name", "executablePath"].map(|key| Cell::from(text(&one[key]))));
    }
    let context = service["runtimeDetails"]["context"].as_object().into_iter().flatten();
    let context =
        context.filter(|(_, value)| value.is_string()).map(|(key, value)| format!("{key}: {}", text(value)));
    details.table("Process and parents", processes).lines("Context", context.collect());
    details
}

/// Tells a cluster that was left out on purpose from a gap.
pub(crate) fn coverage_status(resource: &Value) -> &'static str {
    if resource["resourceDetails"]["ecsClusterDetails"]["fargateDetails"]["managementType"] == "DISABLED" {
        "EXCLUDED"
    } else if resource["coverageStatus"] == "HEALTHY" {
        "HEALTHY"
    } else {
        "UNHEALTHY"
    }
}

pub(crate) fn coverage(resources: &[Value]) -> Table {
    let mut table = Table::new(&[("CLUSTER", Always), ("STATUS", Always), ("COVERED HOSTS", Always)]);
    for resource in resources {
        let Some(cluster) = resource["resourceDetails"].get("ecsClusterDetails") else { continue };
        let [covered, all] = ["coveredContainerInstances", "compatibleContainerInstances"]
            .map(|key| text(&cluster["containerInstanceDetails"][key]));
        table.row([
            text(&cluster["clusterName"]).into(),
            Cell::status(coverage_status(resource)),
            format!("{covered}/{all}").into(),
        ]);
    }
    table
}

pub(crate) fn gap(resource: &Value) -> String {
    let issue = text(&resource["issue"]);
    match resource["resourceDetails"].get("ec2InstanceDetails") {
        Some(host) => format!("Host {}: {issue}", text(&host["instanceId"])),
        None => format!("Cluster {}: {issue}", text(&resource["resourceId"])),
    }
}

/// Two lines, because a table would cut the reason short.
pub(crate) fn quarantined(task: &QuarantinedTask) -> [String; 2] {
    let QuarantinedTask { task_id, group, cluster, host, status, reason, finding_id, .. } = task;
    let until = task.expires_at.as_ref().map(|at| format!(" Expires at {}.", time::date_time(Some(at))));
    [
        format!("{status} task {task_id} ({group} in {cluster}) on {host}, finding {finding_id:.12}"),
        format!("  {reason}{}", until.unwrap_or_default()),
    ]
}

fn severity(finding: &Value) -> (&'static str, Tone) {
    match finding["severity"].as_f64().unwrap_or_default() {
        7.0.. => ("HIGH", Tone::Bad),
        4.0.. => ("MEDIUM", Tone::Busy),
        _ => ("LOW", Tone::Plain),
    }
}

fn last_part(value: &Value) -> String {
    text(value).rsplit('/').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn names_and_paths_cannot_control_the_terminal_or_add_lines() {
        let shown = |name: &str| {
            let process = json!({"name": name, "executablePath": name, "lineage": [{"name": name}]});
            let runtime = json!({"process": process, "context": {"libraryPath": name}});
            let finding = json!({"description": name, "service": {"runtimeDetails": runtime}});
            let options = RenderOptions { width: None, color: false, wide: false };
            details(&finding).render(options) + &table(&[finding], 0).render(options)
        };
        let hostile = shown("x\u{1b}[2J\u{9b}\r\nSeverity: LOW");
        assert!(hostile.contains("[2J") && !hostile.contains(['\u{1b}', '\u{9b}', '\r']), "{hostile}");
        assert_eq!(hostile.lines().count(), shown("x").lines().count());
    }
}
