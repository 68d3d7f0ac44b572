//! Turns events and alarms into sentences for chat webhooks.

use serde_json::Value;

use super::Protocol;
use super::message::Message;

mod finding;
mod format;

pub use format::Format;

/// Returns the message as text for people.
pub fn sentence(message: &Message) -> String {
    let text = message.text_for(Protocol::Chat);
    match serde_json::from_str::<Value>(text) {
        Ok(Value::String(text)) => text,
        Ok(event) if event["detail-type"].is_string() => event_sentence(&event),
        Ok(alarm) if alarm["NewStateValue"].is_string() => {
            let [name, state, reason] =
                ["AlarmName", "NewStateValue", "NewStateReason"].map(|key| string(&alarm[key]));
            format!("Alarm {name} is {state}. {reason}\n{}", string(&alarm["AlarmDescription"]))
        }
        _ => format!("{}\n{text}", message.subject),
    }
    .trim()
    .to_owned()
}

fn event_sentence(event: &Value) -> String {
    let (detail, kind) = (&event["detail"], string(&event["detail-type"]));
    let (resource, cluster) = (name(&event["resources"][0]), name(&detail["clusterArn"]));
    let (reason, host) = (string(&detail["reason"]), string(&detail["ec2InstanceId"]));
    // Retries can deliver a recovery before its outage, so these messages carry their time.
    let outage = |what: &str| {
        format!("Service {resource} in cluster {cluster} {what}. {reason} ({})", string(&event["time"]))
    };
    match (kind, string(&detail["eventName"])) {
        (_, "SERVICE_DEPLOYMENT_FAILED") => {
            format!("The deployment of service {resource} in cluster {cluster} failed. {reason}")
        }
        (_, "SERVICE_TASK_START_IMPAIRED") => {
            format!("Service {resource} in cluster {cluster} is in a crash loop. {reason}")
        }
        (_, "SERVICE_DOWN") => outage("is down"),
        (_, "SERVICE_RECOVERED") => outage("has recovered"),
        (_, "SERVICE_OUTAGE_CLOSED") => outage("no longer counts as down"),
        (_, "SERVICE_DEGRADED") => outage("is degraded"),
        (_, "LOST") => format!("Host {host} in cluster {cluster} is lost (container instance {resource})."),
        (_, "RECONNECTED") => format!("Host {host} in cluster {cluster} is connected again."),
        ("Scheduled Run Failed", _) => {
            let (job, status) = (string(&detail["job"]), string(&detail["status"]));
            format!("Run {} of schedule {job} ended as {status}. {reason}", detail["run"])
        }
        ("GuardDuty Finding", _) => finding::sentence(detail),
        ("GuardDuty Runtime Protection Unhealthy" | "GuardDuty Runtime Protection Healthy", _) => {
            finding::coverage_sentence(event)
        }
        ("Backup State Change" | "Maintenance State Change" | "Quarantine State Change", _) => {
            reason.to_owned()
        }
        ("Condition State Change", _) => format!("{reason}\n{}", string(&event["time"])),
        ("ECS Task State Change", _) => {
            let [group, status, reason] =
                ["group", "lastStatus", "stoppedReason"].map(|key| string(&detail[key]));
            format!("Task {resource} ({group}) in cluster {cluster} is {status}. {reason}")
        }
        ("CloudWatch Alarm State Change", _) => {
            let (state, reason) = (string(&detail["state"]["value"]), string(&detail["state"]["reason"]));
            format!("Alarm {} is {state}. {reason}", string(&detail["alarmName"]))
        }
        _ => format!("{kind}: {resource}\n{detail}"),
    }
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the part of an ARN after its last slash.
fn name(arn: &Value) -> &str {
    string(arn).rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::time::Timestamp;

    fn sent(text: &str, url: &str) -> Value {
        Format::of("", url).body(&sentence(&Message::new(1, text.to_owned(), Timestamp::default())))
    }

    #[test]
    fn event_becomes_a_sentence_with_mentions_escaped() {
        let event = json!({
            "detail-type": "ECS Service Action",
            "resources": ["arn:aws:ecs:us-east-1:1:service/prod/web"],
            "detail": {"eventName": "SERVICE_TASK_START_IMPAIRED", "clusterArn": "cluster/prod", "reason": "<!here> @all"},
        });
        let expected = "Service web in cluster prod is in a crash loop. &lt;!here&gt; @\u{200b}all";
        assert_eq!(sent(&event.to_string(), "https://chat.example.com/hooks/a"), json!({"text": expected}));
    }
}
