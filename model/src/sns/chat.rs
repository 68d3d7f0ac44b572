//! Formats events and alarms as sentences for chat webhooks, in the JSON that Slack, Mattermost and Discord accept.

use serde_json::{Value, json};

use super::Protocol;
use super::message::Message;

/// The maximum characters of a chat message; longer text is truncated. Discord's limit is 2,000.
const LENGTH: usize = 1_800;

/// Returns the JSON request body that posts `message` to the chat webhook at `url`.
pub fn body(message: &Message, url: &str) -> String {
    let mut text = sentence(message);
    if let Some((end, _)) = text.char_indices().nth(LENGTH) {
        text.replace_range(end.., "…");
    }
    if url.contains("/api/webhooks/") && !url.contains("/slack") {
        return json!({"content": text, "allowed_mentions": {"parse": []}}).to_string();
    }
    // Escape the text, so that stop reasons and published messages cannot mention chat users or disguise a link.
    let mut text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    for everyone in ["all", "channel", "everyone", "here"] {
        text = text.replace(&format!("@{everyone}"), &format!("@\u{200b}{everyone}"));
    }
    json!({"text": text}).to_string()
}

fn sentence(message: &Message) -> String {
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
    match (kind, string(&detail["eventName"])) {
        (_, "SERVICE_DEPLOYMENT_FAILED") => {
            format!("The deployment of service {resource} in cluster {cluster} failed. {reason}")
        }
        (_, "SERVICE_TASK_START_IMPAIRED") => {
            format!("Service {resource} in cluster {cluster} is in a crash loop. {reason}")
        }
        (_, "LOST") => format!("Host {host} in cluster {cluster} is lost (container instance {resource})."),
        (_, "RECONNECTED") => format!("Host {host} in cluster {cluster} is connected again."),
        ("Scheduled Run Failed", _) => {
            let (job, status) = (string(&detail["job"]), string(&detail["status"]));
            format!("Run {} of schedule {job} ended as {status}. {reason}", detail["run"])
        }
        ("Backup State Change", _) => reason.to_owned(),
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
    use super::*;
    use crate::core::time::Timestamp;

    fn sent(text: &str, url: &str) -> Value {
        serde_json::from_str(&body(&Message::new(1, text.to_owned(), Timestamp::default()), url)).unwrap()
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

    #[test]
    fn discord_body_uses_discord_fields_and_is_truncated() {
        let body = sent(&"é".repeat(5_000), "https://chat.example.com/api/webhooks/1/a");
        assert_eq!(body["content"].as_str().unwrap().chars().count(), LENGTH + 1);
        assert_eq!(body["allowed_mentions"], json!({"parse": []}));
    }
}
