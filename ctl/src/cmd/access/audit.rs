//! `berth audit`: shows the audit trail of changes, reads and denied calls.

use berth_proto::cloudtrail::v1::{LookupAttribute, LookupEventsRequest};
use clap::Args;
use serde_json::Value;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time_spec::{TimeSpec, parse_time_spec};

pub(crate) mod activity;
pub(crate) mod suggest;

/// The maximum number of events that one `LookupEvents` call returns.
const PAGE: usize = 50;

/// Show the audit trail, newest first
#[derive(Debug, Args)]
#[command(after_help = "\
The trail has every change, secret read, exec, console login and denial of the last 90 days.
With -o json, each event is a CloudTrail record.

Examples:
  berth audit --since 1h
  berth audit --denied --user ci
  berth audit --action GetSecretValue --resource prod/db -o json")]
pub(crate) struct Audit {
    /// Filter by user, role or session name
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Filter by access key ID
    #[arg(long, value_name = "ID")]
    key: Option<String>,
    /// Filter by operation, such as DeleteService or ecs:DeleteService
    #[arg(long, value_name = "NAME")]
    action: Option<String>,
    /// Filter by resource name or ARN
    #[arg(long, value_name = "NAME")]
    resource: Option<String>,
    /// Only denied calls and failed authentication
    #[arg(long)]
    denied: bool,
    /// Only events after this: an age such as 2h, or a time such as 2026-01-31T12:00:00Z
    #[arg(long, value_parser = parse_time_spec, value_name = "TIME")]
    since: Option<TimeSpec>,
    /// Only events before this, in the same format
    #[arg(long, value_parser = parse_time_spec, value_name = "TIME")]
    until: Option<TimeSpec>,
    /// Maximum number of events; 0 for all
    #[arg(short = 'n', long, default_value_t = 50, value_name = "COUNT")]
    limit: usize,
}

// === impl Audit ===

impl Audit {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        let limit = if self.limit == 0 { usize::MAX } else { self.limit };
        let mut request = self.request(context.now_unix_ms());
        let mut records: Vec<Value> = Vec::new();
        loop {
            request.max_results = i32::try_from((limit - records.len()).min(PAGE)).ok();
            let page = client.call(request.clone()).await?;
            let parse = |event: &berth_proto::cloudtrail::v1::Event| {
                serde_json::from_str::<Value>(event.cloud_trail_event()).ok()
            };
            records.extend(page.events.iter().filter_map(parse));
            request.next_token = page.next_token;
            if request.next_token.is_none() || records.len() >= limit {
                break;
            }
        }
        context.output.document(
            &records,
            || records.iter().map(|record| text(&record["eventID"])).collect(),
            || context.output.table(&table(&records), "No events found."),
        )?;
        if request.next_token.is_some() && context.output.is_human_readable() {
            context.output.note("There may be older events: raise --limit, or use --until.");
        }
        Ok(Exit::Success)
    }

    fn request(self, now_unix_ms: i64) -> LookupEventsRequest {
        let (service, name) = match self.action.as_deref().and_then(|action| action.split_once(':')) {
            Some((service, name)) => (Some(event_source(service)), Some(name.to_owned())),
            None => (None, self.action),
        };
        let attributes = [
            ("Username", self.user),
            ("AccessKeyId", self.key),
            ("EventSource", service),
            ("EventName", name),
            ("ResourceName", self.resource),
        ];
        let attribute = |(key, value): (&str, Option<String>)| {
            Some(LookupAttribute { attribute_key: Some(key.to_owned()), attribute_value: Some(value?) })
        };
        let time = |moment: TimeSpec| moment.at(now_unix_ms / 1_000 * 1_000);
        LookupEventsRequest {
            lookup_attributes: attributes.into_iter().filter_map(attribute).collect(),
            start_time: self.since.map(time),
            end_time: self.until.map(time),
            denied_only: Some(self.denied),
            ..Default::default()
        }
    }
}

/// Returns the CloudTrail event source for the service prefix of an action, such as `ecs`.
fn event_source(service: &str) -> String {
    match service {
        "berth" => service.to_owned(),
        "cloudwatch" => "monitoring.amazonaws.com".to_owned(),
        _ => format!("{service}.amazonaws.com"),
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn table(records: &[Value]) -> Table {
    let mut table = Table::new(&[
        ("TIME", Visibility::Always),
        ("USER", Visibility::Always),
        ("ACTION", Visibility::Always),
        ("RESOURCE", Visibility::Wrapped(1)),
        ("RESULT", Visibility::Always),
        ("ADDRESS", Visibility::IfRoom(2)),
        ("MESSAGE", Visibility::Wide),
        ("EVENT ID", Visibility::Wide),
    ]);
    for record in records {
        let identity = &record["userIdentity"];
        let user =
            [&identity["principalId"], &identity["accessKeyId"]].into_iter().find(|name| name.is_string());
        let source = text(&record["eventSource"]).replace("monitoring", "cloudwatch");
        let action = format!("{}:{}", source.trim_end_matches(".amazonaws.com"), text(&record["eventName"]));
        let result = match record["errorCode"].as_str() {
            Some(code) => Cell::with_tone(code, Tone::Bad),
            None => "OK".into(),
        };
        table.row([
            text(&record["eventTime"]).into(),
            user.map_or_else(|| "-".to_owned(), text).into(),
            action.into(),
            resources(record).into(),
            result,
            text(&record["sourceIPAddress"]).into(),
            text(&record["errorMessage"]).into(),
            text(&record["eventID"]).into(),
        ]);
    }
    table
}

/// Formats a record's resources: the first one without its ARN prefix, and the number of others.
fn resources(record: &Value) -> String {
    let first = text(&record["resources"][0]["ARN"]);
    let short = first.splitn(6, ':').last().unwrap_or_default();
    match record["resources"].as_array().map_or(0, Vec::len) {
        0 | 1 => short.to_owned(),
        count => format!("{short} +{}", count - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn a_callers_text_cannot_control_the_terminal() {
        let resource = serde_json::json!({ "ARN": "arn:aws:ecs:r:1:cluster/a\u{1b}[2J\nb" });
        let shown = table(&[serde_json::json!({ "resources": [resource] })]).render(RenderOptions::default());
        assert!(shown.contains("cluster/a\u{fffd}[2J b"), "{shown}");
    }
}
