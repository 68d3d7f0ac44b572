//! The sentences for findings and coverage changes of Runtime Monitoring.

use serde_json::Value;

use super::{name, string};

/// The most bytes of quoted text. More could push the end of its code block out of the message.
const QUOTE_BYTES: usize = 1_000;

pub(super) fn sentence(finding: &Value) -> String {
    let severity = match finding["severity"].as_f64().unwrap_or_default() {
        7.0.. => "High",
        4.0.. => "Medium",
        _ => "Low",
    };
    let [id, kind, title, description] =
        ["id", "type", "title", "description"].map(|key| string(&finding[key]));
    let cluster = string(&finding["resource"]["ecsClusterDetails"]["name"]);
    let count = finding["service"]["count"].as_f64().filter(|count| *count > 1.0);
    let count = count.map(|count| format!(", {count} times")).unwrap_or_default();
    format!(
        "{severity} finding in cluster {cluster}: {title}\n{}\n{kind}{count}. Details: berth finding describe {id}",
        quoted(description)
    )
}

pub(super) fn coverage_sentence(event: &Value) -> String {
    let (detail, time) = (&event["detail"], string(&event["time"]));
    let (host, cluster) =
        (&detail["resourceDetails"]["ec2InstanceDetails"], &detail["resourceDetails"]["ecsClusterDetails"]);
    let subject = if host.is_object() {
        format!("host {} in cluster {}", string(&host["instanceId"]), name(&host["clusterArn"]))
    } else {
        format!("cluster {}", string(&cluster["clusterName"]))
    };
    if detail["currentStatus"] == "HEALTHY" {
        format!("Runtime Monitoring covers {subject} again. ({time})")
    } else {
        format!("Runtime Monitoring has a gap on {subject}. {} ({time})", string(&detail["issue"]))
    }
}

/// Puts text from a container into a code block. Mentions and URLs are broken too, because not every chat has those.
fn quoted(text: &str) -> String {
    let mut text = text.replace(char::is_control, " ").replace('`', "'");
    for (markup, broken) in [("@", "@\u{200b}"), ("://", ":\u{200b}//"), ("](", "]\u{200b}(")] {
        text = text.replace(markup, broken);
    }
    let more = if text.len() > QUOTE_BYTES { "…" } else { "" };
    format!("```\n{}{more}\n```", &text[..text.floor_char_boundary(QUOTE_BYTES)])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::Format;
    use super::*;

    #[test]
    fn names_from_a_container_cannot_leave_their_code_block() {
        let description = "```\n\u{1b}[2J @ann [a](https://example.com) 😀".repeat(100);
        let text = sentence(&json!({"id": "f1", "severity": 8, "description": description}));
        assert_eq!(text.lines().count(), 5, "{text}");
        for format in [Format::Slack, Format::Discord, Format::Teams, Format::GoogleChat] {
            let sent = format.body(&text).to_string();
            assert!(sent.contains("High finding") && sent.contains("describe f1"), "{sent}");
            assert_eq!(sent.matches('`').count(), 6, "{sent}");
            assert!(["@ann", "](", "https://", "u001b"].iter().all(|it| !sent.contains(it)), "{sent}");
        }
    }
}
